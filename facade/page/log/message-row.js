// One message of the list: a line, which opens to show all that the message has.
import { Component } from "preact";
import { useState } from "preact/hooks";
import { isBookkeeping } from "./bookkeeping-fields.js";
import { html } from "../elements.js";
import { idsIn } from "../search/find-everywhere.js";
import { foldedNames } from "./folded-fields.js";
import { full, number, stamp, visible } from "../format.js";
import { NO_LEVEL } from "../chart/level-legend.js";
import { isKeyRank, isOpaqueId, RANK } from "./field-ranking.js";
import { failedStatusOf } from "../record-values.js";
import { fieldTerm } from "../search/query-builder.js";
import { closedLine, dividedAtMatch, isRepeat, lineOfMembers, membersOf, withoutRepeats } from "./row-summary.js";
import { Text, Value, isEscapedTrace, linesOf } from "./highlighted-text.js";
import { DEFAULT_TOPIC } from "../search/topic-picker.js";

const LINE_FIELDS = 12; // more do not fit into a closed line
const WRAPPED_CHARACTERS = 10000; // A wrapped line shows this much of its text, so that scrolling stays fast.
const REPEAT_CHARACTERS = 3; // A shorter value may occur in the text by chance.
const NAME_CHARACTERS = 16; // A key field with a longer name shows only the part after its last dot.
const CHARACTER_PX = 20; // of the window, for each character of a closed line's text that is certainly in sight
const QUIET_LEVELS = ["info", "debug", "trace"]; // A failed request of a higher level stands out already.
const HOST_NAME = /host(?:name)?$/i;
const EXCESS_DECIMALS = /(\.0*[1-9]\d\d)\d{3,}/; // A duration such as 0.10531876358002037 needs only three of them.
const PART = "threefold.part";
const PART_NUMBER = /^([1-9]\d*)\/(\d+|\?)$/; // such as 2/3, or 2/? if the entry's end was stored later
const DOUBLE_CLICK_MS = 450; // from the first release to the second press; systems allow 500 ms between the presses

/** Select a whole value on a double click. The browser would select only a word, such as "web" of web-1.example.com. */
function selectValue({ target }) {
  const value = target.closest(".value, .member");
  if (value && !value.closest(".multiline"))
    getSelection().selectAllChildren(value.querySelector(":scope > bdi") ?? value);
}

/** The fields of a message, each with `name`, `value` and the positions of its `matches`. */
export function fieldsOf(message) {
  const matches = new Map(Object.entries(message.matches?.fields ?? {}));
  return Object.entries(message.fields ?? {}).map(([name, value]) => ({
    name,
    value: String(value),
    matches: matches.get(name),
  }));
}

function includes(fields, { name, value }) {
  return fields.some((field) => field.name === name && field.value === value);
}

function Field({ field, isColumn, actions: { onTerm, onEverywhere, onColumn } }) {
  const [label, term] = [`${field.name}=${field.value.slice(0, 60)}`, fieldTerm(field)];
  const { lines } = field;
  return html`<div class=${lines.length > 1 ? "multiline" : ""}>
    <dt><bdi>${visible(field.name)}</bdi></dt>
    <dd>
      <bdi class="value"><${Text} lines=${lines} /></bdi>
      <span class="uses">
        <button type="button" aria-label=${`Only ${label}`} title="Only messages with this value" onClick=${() => onTerm(term, false)}>Only</button>
        <button type="button" aria-label=${`Without ${label}`} title="Exclude messages with this value" onClick=${() => onTerm(term, true)}>Without</button>
        ${field.value.trim() && html`<button type="button" aria-label=${`Find everywhere: ${label}`} title="This value in any field or text, oldest first" onClick=${() => onEverywhere(field)}>Find everywhere</button>`}
        ${onColumn && html`<button type="button" aria-label=${`Column ${field.name}`} aria-pressed=${isColumn} onClick=${() => onColumn(field.name)}>Column</button>`}
      </span>
    </dd>
  </div>`;
}

function CopyText({ text }) {
  const [result, setResult] = useState("");
  const copy = () =>
    navigator.clipboard.writeText(text).then(
      () => setResult("Copied"),
      () => setResult("Not copied"),
    );
  return html`<button type="button" aria-live="polite" onClick=${copy} onBlur=${() => setResult("")}>${result || "Copy text"}</button>`;
}

/** The fields of an open line, each with its `lines`. Traces are `shown` first, and then the application's fields. */
function detailedFields(message, asked) {
  const fields = fieldsOf(message).map((field) => ({
    ...field,
    lines: linesOf(field.value, field.matches, isEscapedTrace(field.value, message)),
  }));
  const names = foldedNames(message, fields, asked);
  names.delete(fields.find(({ name }) => HOST_NAME.test(name))?.name); // Nothing else says where it happened.
  function placeOf(field) {
    if (isBookkeeping(field)) return 2;
    return message.error && field.lines.length > 1 ? 0 : 1;
  }
  return {
    shown: fields.filter(({ name }) => !names.has(name)).sort((a, b) => placeOf(a) - placeOf(b)),
    folded: fields.filter(({ name }) => names.has(name)),
  };
}

function Fields({ fields, columns, actions }) {
  return html`<dl class="fields">
    ${fields.map((field) => html`<${Field} key=${field.name} field=${field} isColumn=${columns.includes(field.name)} actions=${actions} />`)}
  </dl>`;
}

function Details({ message, showsStored, asked, columns, actions }) {
  const { onContext, onEverywhere } = actions;
  const { shown, folded } = detailedFields(message, asked);
  const ids = idsIn(message.text ?? message.msg).filter((id) => !shown.some(({ value }) => value === id));
  const facts = {
    id: message.id,
    time: message.time,
    "local time": full(message.time),
    node: message.node || "unknown",
    ...(message.topic && { topic: message.topic }),
  };
  return html`<div class="details">
    <p class="actions">
      ${onContext && html`<button type="button" aria-keyshortcuts="c" onClick=${() => onContext(message)}>Show context</button>`}
      ${ids.map((value) => html`<button key=${value} type="button" onClick=${() => onEverywhere({ value })}>Find everywhere: <code>${value}</code></button>`)}
      ${navigator.clipboard && html`<${CopyText} text=${message.msg} />`}
      <a href=${`?id=${message.id}`}>Link to this message</a>
    </p>
    ${shown.length > 0 && html`<${Fields} fields=${shown} columns=${columns} actions=${actions} />`}
    ${
      folded.length > 0 &&
      html`<details class="bookkeeping">
      <summary>Bookkeeping fields (${folded.length})</summary>
      <${Fields} fields=${folded} columns=${columns} actions=${actions} />
    </details>`
    }
    ${
      showsStored &&
      html`<details class="stored" open=${hasMoreInWrapper(message)}>
      <summary>Stored text</summary>
      <bdi><${Text} lines=${linesOf(message.msg, message.matches?.msg)} /></bdi>
    </details>`
    }
    <dl class="facts">${Object.entries(facts).map(([name, value]) => html`<div key=${name}><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>
  </div>`;
}

/** The values of the chosen columns. Their widths are variables of the list. */
function Cells({ message, columns }) {
  const fields = fieldsOf(message);
  return columns.map((name, at) => {
    const field = fields.find((candidate) => candidate.name === name);
    return html`<span key=${name} class="cell" style=${{ width: `var(--column-${at})` }}>
      ${field && html`<span class="value" title=${visible(field.value.slice(0, 500))}><${Value} ...${field} /></span>`}
    </span>`;
  });
}

/** The fields of a message, and the members of its JSON text that were not stored as fields, which have `isMember`. */
export function fieldsAndMembersOf(message) {
  const { msg, text, fields = {} } = message;
  const isWrappedText = ({ value }) => text !== undefined && value.includes(text);
  const members = membersOf(msg, message).filter(
    (member) => !isWrappedText(member) && !Object.hasOwn(fields, member.name),
  );
  return [...fieldsOf(message), ...members.map((member) => ({ ...member, isMember: true }))];
}

/** True if a text has a field as a pair, or its value as a word of its own. */
function isInText({ name, value }, text) {
  const wanted = value.length < REPEAT_CHARACTERS ? `${name}=${value}` : value;
  for (let at = text.indexOf(wanted); at >= 0; at = text.indexOf(wanted, at + 1)) {
    const continues = /^(?:[\w/-]|\.\w)/.test(text.slice(at + wanted.length));
    if (!continues && !/[\w./-]/.test(text.charAt(at - 1))) return true;
  }
  return false;
}

/**
 * The fields of a closed line, without those that the line already shows. The `leading` ones get the room after the
 * text: the columns (which only a phone shows here), the key fields and the matches. The `trailing` ones fill the rest.
 */
function arrangedFields(message, { members, line, ranks, columns, extracted, asked }) {
  const text = line.parts.map((part) => part.text).join("");
  const highlighted = line.parts.filter(({ isMatch }) => isMatch).map((part) => part.text);
  function isShown(field) {
    if (isRepeat(field, message) || field.value === message.service) return true;
    if (field.isMember && members.length) return true;
    if (extracted.includes(field.name) || isBookkeeping(field)) return false; // The user has asked for these.
    if (field.matches?.length && !highlighted.includes(field.value)) return false;
    return members.length ? includes(members, field) : isInText(field, text);
  }
  const all = fieldsAndMembersOf(message).map((field) => {
    const rank = ranks.get(field.name);
    const repeatsCause =
      rank === RANK.error && message.error && (field.value.includes("\n") || message.error.line.includes(field.value));
    return { ...field, rank: repeatsCause ? RANK.constant : rank };
  });
  const inColumns = columns.flatMap((name) => all.filter((field) => field.name === name && !field.isMember));
  const folded = foldedNames(message, all, asked);
  const others = all
    .filter((field) => !inColumns.includes(field) && !folded.has(field.name) && !isShown(field))
    .sort((a, b) => a.rank - b.rank);
  const keys = others.filter(({ rank }) => isKeyRank(rank));
  const matching = others.filter((field) => !isKeyRank(field.rank) && (field.matches?.length || isBookkeeping(field)));
  const leading = [...inColumns.map((field) => ({ ...field, isColumn: true })), ...keys, ...matching];
  const trailing = others.filter((field) => !leading.includes(field));
  return { leading: leading.slice(0, LINE_FIELDS + columns.length), trailing: trailing.slice(0, LINE_FIELDS) };
}

/** One field of a closed line. */
function Pair({ field }) {
  const { name, value, rank, isMember, isColumn } = field;
  const isShortened = isKeyRank(rank) && name.length > NAME_CHARACTERS && name.includes(".");
  const label = isShortened ? `…${name.split(".").at(-1)}` : name;
  const hasInnerMatch = field.matches?.some(([begin]) => begin > 0); // a shortened id would hide it
  const shownValue = rank === RANK.duration && !field.matches ? value.replace(EXCESS_DECIMALS, "$1…") : value;
  const classes = [
    isMember ? "member" : "value",
    isColumn && "in-column",
    isOpaqueId(value) && !hasInnerMatch && "opaque",
    (rank === RANK.status || rank === RANK.duration) && "whole",
    rank === RANK.path && "path",
    !isKeyRank(rank) && "minor",
    rank >= RANK.origin && "dim",
  ];
  return html`<span class=${classes.filter(Boolean).join(" ")} title=${visible(`${name}=${value.slice(0, 500)}`)}>
    <i><bdi>${visible(label)}</bdi>=</i><${Value} ...${field} value=${shownValue} />
  </span>`;
}

/** The topic and the fields of a closed line, directly after its text. */
function Values({ message, members, lines, ranks, columns, extracted, asked }) {
  const { leading, trailing } = arrangedFields(message, { members, line: lines[0], ranks, columns, extracted, asked });
  const pairs = (fields) => fields.map((field) => html`<${Pair} key=${field.name} field=${field} />`);
  const hasTopic = (message.topic ?? DEFAULT_TOPIC) !== DEFAULT_TOPIC;
  return html`
    ${leading.length > 0 && html`<span class="values leading">${pairs(leading)}</span>`}
    <span class="values trailing">
      ${hasTopic && html`<span class="value"><i>@topic=</i><${Value} value=${message.topic} /></span>`}
      ${pairs(trailing)}
    </span>`;
}

/** The service of a message. It has the highlights of the field that names it, which the line leaves out. */
function Service({ message }) {
  const { service } = message;
  if (!service) return html`<span class="service"></span>`;
  const matched = fieldsOf(message).find(({ value, matches }) => value === service && matches);
  return html`<span class="service" title=${visible(service.slice(0, 500))}><${Value} value=${service} matches=${matched?.matches} /></span>`;
}

/** Labels each part of a long entry but the first, because it would pass for an entry of its own. */
function LaterPart({ message }) {
  const [, part, total] = PART_NUMBER.exec(message.fields?.[PART]) ?? [];
  if (!(part > 1)) return null;
  const label = total === "?" ? `part ${part}` : `part ${part} of ${total}`;
  return html`<span class="later-part" title="This continues a long entry, which counts once">${label}</span>`;
}

function matchesOnlyWrapper({ text, matches = {} }) {
  if (text === undefined || !matches.msg?.length) return false;
  return !matches.text?.length && !Object.keys(matches.fields ?? {}).length;
}

/** True if the wrapper around a text has a match or a member that an open line shows nowhere else. */
function hasMoreInWrapper(message) {
  if (message.text === undefined) return false;
  return (
    matchesOnlyWrapper(message) || fieldsAndMembersOf(message).some((field) => field.isMember && !isBookkeeping(field))
  );
}

/** The text of a closed line. If it does not fit, it is cut before a late match, so that both are in sight. */
function ClosedText({ line }) {
  const divided = dividedAtMatch(line, innerWidth / CHARACTER_PX);
  if (!divided) return html`<bdi class="text"><${Text} lines=${[line]} /></bdi>`;
  return html`<bdi class="text divided">
    <span><${Text} lines=${[divided.start]} /></span>
    <span style=${{ minWidth: `${divided.reserved}ch` }}><${Text} lines=${[divided.rest]} /></span>
  </bdi>`;
}

/** The `lines` that a row shows, how many `more` it has, and the `members` if its text is JSON. */
function contentOf(message, { open, wraps, ranks }) {
  const text = message.text ?? message.msg;
  const matches = message.text === undefined ? message.matches?.msg : message.matches?.text;
  const wrapper = matchesOnlyWrapper(message) ? linesOf(message.msg, message.matches.msg) : [];
  const members = membersOf(text, message, matches);
  if (members.length) {
    const fields = fieldsOf(message); // the details show these in full
    const rankOf = ({ name }) => ranks.get(name) ?? RANK.varying;
    const ranked = members.toSorted((a, b) => b.matches.length - a.matches.length || rankOf(a) - rankOf(b));
    const shown = open || wraps ? ranked : ranked.slice(0, LINE_FIELDS);
    shown.sort((a, b) => isOpaqueId(a.value) - isOpaqueId(b.value)); // Even a matched id says nothing.
    const line = lineOfMembers(shown, (member) => open && !includes(fields, member));
    return { members: shown, lines: [open ? line : closedLine([line], wrapper, message, Infinity)] };
  }
  const isEscaped = isEscapedTrace(text, message);
  const lines = linesOf(text, matches, isEscaped);
  if (open) return { members, lines, isEscaped };
  lines[0] = withoutRepeats(lines[0], message);
  const line = closedLine(lines, wrapper, message, wraps ? WRAPPED_CHARACTERS : undefined);
  return { members, lines: [line], more: lines.length - 1 };
}

/**
 * `current` is the line that the keyboard is on, and `target` the one whose neighbours are shown. `ranking` is the
 * FieldRanking of the list, and `extracted` names the fields that its `search` makes. For `actions`, see List.
 */
export class Line extends Component {
  shouldComponentUpdate(next) {
    return ["message", "open", "wraps", "current", "target", "columns"].some((name) => next[name] !== this.props[name]);
  }

  render({ message, open, wraps, current, target, columns, extracted = [], search = "", ranking, actions }) {
    const ranks = ranking.ranksOf(message);
    const { lines, members, more = 0, isEscaped } = contentOf(message, { open, wraps, ranks });
    const asked = [search, ...columns].join(" ");
    const status = failedStatusOf(message);
    const failure = status && html`<span class="failed-status" title="The status of a failed request">${status}</span>`;
    const toggle = () => getSelection().isCollapsed && this.props.onToggle(message.id);
    function click({ target: clicked }) {
      // Toggling would take this text away, so wait whether a double click selects it.
      if (clicked.closest(open ? ".text, .value" : ".value, .member")) setTimeout(toggle, DOUBLE_CLICK_MS);
      else toggle();
    }
    return html`<li class="row ${message.level ?? NO_LEVEL} ${status.startsWith("5") ? "server-error" : ""} ${open ? "open" : ""} ${target ? "target" : ""}" aria-current=${current ? "true" : undefined} onDblClick=${selectValue}>
      <div class="line" onClick=${click}>
        <div data-id=${message.id} class="what" role="button" tabindex=${current ? 0 : -1} aria-expanded=${open}>
          <span class="head">
            <time datetime=${message.time}>${stamp(message.time)}</time>
            <span class="level">${message.level?.toUpperCase() ?? failure}</span>
            <${Cells} message=${message} columns=${columns} />
            <${Service} message=${message} />
          </span>
          ${QUIET_LEVELS.includes(message.level) && failure}
          <${LaterPart} message=${message} />
          ${open ? html`<bdi class="text ${lines.length > 1 ? "multiline" : ""}"><${Text} lines=${lines} /></bdi>` : html`<${ClosedText} line=${lines[0]} />`}
          ${more > 0 && html`<span class="more">+${number(more)} ${more === 1 ? "line" : "lines"}</span>`}
          ${message.matches?.incomplete && html`<span class="more" title="Finding the matches of this query took too long">not fully highlighted</span>`}
        </div>
        ${!open && html`<${Values} message=${message} members=${members} lines=${lines} ranks=${ranks} columns=${columns} extracted=${extracted} asked=${asked} />`}
      </div>
      ${open && html`<${Details} message=${message} showsStored=${message.text !== undefined || members.length > 0 || isEscaped} asked=${asked} columns=${columns} actions=${actions} />`}
    </li>`;
  }
}
