// Chooses the time range.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { html } from "./elements.js";
import { between, zone } from "./format.js";
import { RANGES } from "./view.js";

/** A time as the value of an input of the type datetime-local, which has no time zone. */
function localValue(time) {
  return time && new Date(time).toLocaleString("sv-SE").replace(" ", "T");
}

export function Range({ view, onRange }) {
  const [editing, setEditing] = useState(false);
  const first = useRef(null);
  const own = view.id ? "Around one message" : !view.range && (view.from || view.to) && between(view);
  useLayoutEffect(() => setEditing(false), [view]); // at once: later it could close a form that was opened since
  useEffect(() => first.current?.focus(), [editing]);
  function choose({ target }) {
    if (target.value === "edit") {
      target.value = own ? "own" : view.range;
      setEditing(true);
    } else {
      onRange({ range: target.value });
    }
  }
  function submit(event) {
    event.preventDefault();
    const given = new FormData(event.target);
    const [from, to] = ["from", "to"].map((name) => given.get(name) && new Date(given.get(name)).toISOString());
    onRange(from || to ? { from, to } : { range: "" });
  }
  return html`<select aria-label="Range" value=${own ? "own" : view.range} onChange=${choose}>
      ${own && html`<option value="own">${own}</option>`}
      <option value="">Any time</option>
      ${Object.entries(RANGES).map(([key, [text]]) => html`<option key=${key} value=${key}>${text}</option>`)}
      <option value="edit">From … to …</option>
    </select>
    ${
      editing &&
      html`<form class="own" aria-label="Range" onSubmit=${submit}>
      <label>From <input type="datetime-local" step="1" name="from" defaultValue=${localValue(view.from)} ref=${first} /></label>
      <label>To <input type="datetime-local" step="1" name="to" defaultValue=${localValue(view.to)} /></label>
      <span>${zone()}</span>
      <button>Show</button>
      <button type="button" onClick=${() => setEditing(false)}>Cancel</button>
    </form>`
    }`;
}
