// One message of the list: a line, which opens to show all that the message has.
import { Component } from "preact";
import { html } from "./elements.js";
import { full, number, stamp, visible } from "./format.js";
import { NO_LEVEL } from "./levels.js";
import { Text, Value, linesOf, summaryOf } from "./text.js";

const LINE_FIELDS = 12; // more do not fit into a closed line
const CHARACTER_PX = 20; // of the window, for each character of a closed line's text that is certainly in sight

/** The fields of a message, each with `name`, `value` and the positions of its `matches`. */
export function fieldsOf(message) {
  const matches = new Map(Object.entries(message.matches?.fields ?? {}));
  return Object.entries(message.fields ?? {}).map(([name, value]) => ({ name, value: String(value), matches: matches.get(name) }));
}

function Field({ field, onNarrow }) {
  const label = `${field.name}=${field.value.slice(0, 60)}`;
  const click = (event) => (event.shiftKey || getSelection().isCollapsed) && onNarrow(field, event.shiftKey);
  return html`<div>
    <dt><bdi>${visible(field.name)}</bdi></dt>
    <dd>
      <button type="button" aria-label=${`Only ${label}`} title="Only messages with this value" onClick=${() => onNarrow(field, false)}>=</button>
      <button type="button" aria-label=${`Without ${label}`} title="Exclude messages with this value" onClick=${() => onNarrow(field, true)}>≠</button>
      <bdi class="value" onClick=${click}><${Text} lines=${linesOf(field.value, field.matches)} /></bdi>
    </dd>
  </div>`;
}

function Details({ message, onNarrow, onContext }) {
  const fields = fieldsOf(message);
  const facts = { id: message.id, time: message.time, "local time": full(message.time), node: message.node || "unknown" };
  return html`<div class="details">
    <p class="actions">
      ${onContext && html`<button type="button" aria-keyshortcuts="c" onClick=${() => onContext(message)}>Show context</button>`}
      <a href=${`?id=${message.id}`}>Link to this message</a>
    </p>
    ${fields.length > 0 && html`<dl class="fields">${fields.map((field) => html`<${Field} key=${field.name} field=${field} onNarrow=${onNarrow} />`)}</dl>`}
    <dl class="facts">${Object.entries(facts).map(([name, value]) => html`<div key=${name}><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>
  </div>`;
}

/** The fields of a closed line: those that match first, and none that only repeats the level. */
function Values({ message, onNarrow }) {
  const isLevel = ({ name, value }) => /level|severity/i.test(name) && value.toLowerCase() === message.level;
  const fields = fieldsOf(message).filter((field) => !isLevel(field)).sort((one, other) => !one.matches - !other.matches);
  return fields.length > 0 && html`<span class="values" title="Click: only this value. Shift and click: exclude it">
    ${fields.slice(0, LINE_FIELDS).map((field) => html`<span key=${field.name} class="value" onClick=${(event) => onNarrow(field, event.shiftKey)}>
      <i><bdi>${visible(field.name)}</bdi>=</i><${Value} ...${field} />
    </span>`)}
  </span>`;
}

/** `current` is the line that the keyboard is on, and `target` the one whose neighbours are shown. */
export class Line extends Component {
  shouldComponentUpdate(next) {
    return ["message", "open", "current", "target"].some((name) => next[name] !== this.props[name]);
  }

  render({ message, open, current, target, onToggle, onNarrow, onContext }) {
    const lines = linesOf(message.msg, message.matches?.msg);
    const more = open ? 0 : lines.length - 1;
    const click = (event) => !event.target.closest(".value") && getSelection().isCollapsed && onToggle(message.id);
    return html`<li class="row ${message.level ?? NO_LEVEL} ${open ? "open" : ""} ${target ? "target" : ""}" aria-current=${current ? "true" : undefined}>
      <div class="line" onClick=${click}>
        <div data-id=${message.id} class="what" role="button" tabindex=${current ? 0 : -1} aria-expanded=${open}>
          <time datetime=${message.time}>${stamp(message.time)}</time>
          <span class="level">${message.level?.toUpperCase()}</span>
          <bdi class="text"><${Text} lines=${open ? lines : summaryOf(lines, innerWidth / CHARACTER_PX)} /></bdi>
          ${more > 0 && html`<span class="more">+${number(more)} ${more === 1 ? "line" : "lines"}</span>`}
          ${message.matches?.incomplete && html`<span class="more" title="Finding the matches of this query took too long">not fully highlighted</span>`}
        </div>
        ${!open && html`<${Values} message=${message} onNarrow=${onNarrow} />`}
      </div>
      ${open && html`<${Details} message=${message} onNarrow=${onNarrow} onContext=${onContext} />`}
    </li>`;
  }
}
