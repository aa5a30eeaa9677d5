// The field list: the fields of a view's messages, each with its most frequent values.
import { useEffect, useState } from "preact/hooks";
import { jsonOf } from "./access.js";
import { rememberNames } from "./completion.js";
import { html } from "./elements.js";
import { number, visible } from "./format.js";
import { urlOf } from "./search.js";
import { Value } from "./text.js";

const TOP = 10; // values of a field
const OPEN = 3; // fields that are expanded at first: the most frequent ones that have only a few values
const REFRESH_MS = 2000; // shortest pause before new messages are included
const REST = 20; // the pause is at least so many times as long as the request took

/** The response of /v1/fields, or `error`. It is requested after the bars, and again when the number of matches changes. */
function useFields(counts) {
  const [summary, setSummary] = useState({ fields: [] });
  const isReady = counts.done || Boolean(counts.error);
  useEffect(() => {
    if (!isReady) return undefined;
    const stopped = new AbortController();
    let [timer, total] = [0, null];
    async function refresh() {
      const began = performance.now();
      if (total !== counts.total()) {
        total = counts.total();
        const request = jsonOf(urlOf("fields", counts.view, { top: TOP }), { signal: stopped.signal });
        const response = await request.catch((error) => ({ fields: [], error: error.message }));
        if (stopped.signal.aborted) return;
        if (response.error) total = null;
        rememberNames(response);
        setSummary({ ...response, view: counts.view });
      }
      timer = setTimeout(refresh, Math.max(REFRESH_MS, REST * (performance.now() - began)));
    }
    refresh();
    return () => {
      stopped.abort();
      clearTimeout(timer);
    };
  }, [counts, isReady]);
  return summary;
}

/** The number of messages whose value is not among the top values. */
function restOf({ messages, values }) {
  return values.reduce((rest, top) => rest - top.messages, messages);
}

function TopValues({ field, onNarrow }) {
  const { name, messages, values, approximate } = field;
  const count = (value) => `${approximate ? "≈" : ""}${number(value)}`;
  return html`<ul>
    ${values.map((top) => html`<li key=${top.value}>
      <button type="button" class="top" title=${visible(top.value)} style=${{ "--share": `${(100 * top.messages) / messages}%` }}
        onClick=${(event) => onNarrow({ name, ...top }, event.shiftKey)}>
        <${Value} ...${top} /> <span>${count(top.messages)}</span>
      </button>
      <button type="button" aria-label=${`Exclude ${name}=${top.value}`} title="Exclude messages with this value" onClick=${() => onNarrow({ name, ...top }, true)}>≠</button>
    </li>`)}
    ${restOf(field) > 0 && html`<li class="rest">${count(restOf(field))} with other values</li>`}
  </ul>`;
}

export function FieldList({ counts, onNarrow }) {
  const { fields, messages, approximate, error, view } = useFields(counts);
  const [filter, setFilter] = useState("");
  const [toggled, setToggled] = useState(new Map()); // whether a field is expanded, if the user has said so
  const shown = fields.filter(({ name }) => name.toLowerCase().includes(filter.toLowerCase()));
  const suggested = shown.filter((field) => filter || (field.name !== "level" && field.values.length > 1 && !restOf(field))).slice(0, OPEN);
  return html`<aside aria-label="Fields" aria-busy=${view !== counts.view}>
    <input aria-label="Filter fields" placeholder="Filter fields" value=${filter} onInput=${(event) => setFilter(event.target.value)} />
    ${approximate && html`<p>Approximate: the most frequent fields of the newest ${number(messages)} messages.</p>`}
    ${!shown.length && html`<p>${error || (view ? "No fields." : "Loading …")}</p>`}
    ${shown.map((field) => {
      const isOpen = toggled.get(field.name) ?? suggested.includes(field);
      return html`<div key=${field.name} role="group" aria-label=${`Field ${field.name}`}>
        <button type="button" title=${field.name} aria-expanded=${isOpen} onClick=${() => setToggled(new Map(toggled).set(field.name, !isOpen))}>
          <bdi>${visible(field.name)}</bdi> <span>${number(field.messages)}</span>
        </button>
        ${isOpen && html`<${TopValues} field=${field} onNarrow=${onNarrow} />`}
      </div>`;
    })}
  </aside>`;
}
