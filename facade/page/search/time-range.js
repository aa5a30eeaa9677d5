// The menu and the form that choose the time range.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { html } from "../elements.js";
import { between, fromWallTime, isUtc, toggleUtc, wallTime, zone } from "../format.js";
import { upToDate } from "../log/url-state.js";

const RANGES = { "15m": "Last 15 minutes", "1h": "Last hour", "1d": "Last day", "7d": "Last 7 days" };

/** A time as the value of an input of the type datetime-local, which has no time zone. */
function localValue(time) {
  return time && wallTime(time).slice(0, 19);
}

/** The name of a range that the menu does not offer, else "". */
function customLabel(view) {
  if (view.error) return "Invalid link";
  if (view.id) return "Around one message";
  if (view.range) return view.range in RANGES ? "" : `Last ${view.range}`;
  return view.from || view.to ? between(view) : "";
}

function RangeForm({ view, onRange, onCancel }) {
  const [initial] = useState(() => upToDate(view));
  const [isReversed, setReversed] = useState(false);
  const first = useRef(null);
  useEffect(() => first.current.focus(), []);
  function submit(event) {
    event.preventDefault();
    const given = new FormData(event.target);
    const [from, to] = ["from", "to"].map((name) => given.get(name) && fromWallTime(given.get(name), initial[name]));
    if (from && to && from >= to) setReversed(true);
    else onRange(from || to ? { from, to } : { range: "" });
  }
  return html`<form class="own" aria-label="Range" onSubmit=${submit} onInput=${() => setReversed(false)}>
    <label>From <input type="datetime-local" step="1" name="from" defaultValue=${localValue(initial.from)} ref=${first} /></label>
    <label>To <input type="datetime-local" step="1" name="to" defaultValue=${localValue(initial.to)} /></label>
    <span>${zone()}</span>
    ${isReversed && html`<span class="wrong" role="alert">From must be before To.</span>`}
    <button>Show</button>
    <button type="button" onClick=${onCancel}>Cancel</button>
  </form>`;
}

export function Range({ view, onRange }) {
  const [editing, setEditing] = useState(false);
  const own = customLabel(view);
  useLayoutEffect(() => setEditing(false), [view]); // at once: later it could close a form that was opened since
  function choose({ target }) {
    if (target.value === "edit") {
      target.value = own ? "own" : view.range;
      setEditing(true);
    } else {
      onRange({ range: target.value });
    }
  }
  return html`<select aria-label="Range" value=${own ? "own" : view.range} onChange=${choose}>
      ${own && html`<option value="own">${own}</option>`}
      <option value="">Any time</option>
      ${Object.entries(RANGES).map(([key, text]) => html`<option key=${key} value=${key}>${text}</option>`)}
      <option value="edit">From … to …</option>
    </select>
    <button type="button" class="utc" aria-pressed=${isUtc} title=${`Times are in ${zone()}`} onClick=${toggleUtc}>UTC</button>
    ${editing && html`<${RangeForm} view=${view} onRange=${onRange} onCancel=${() => setEditing(false)} />`}`;
}
