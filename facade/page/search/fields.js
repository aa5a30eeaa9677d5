// The field list: the fields of a view's messages, each with its most frequent values or its distribution.
import { useState } from "preact/hooks";
import { rememberNames } from "./completion.js";
import { Distribution } from "./distribution.js";
import { html } from "./elements.js";
import { number, visible } from "./format.js";
import { isAmount, measureName, unitOf } from "./quantities.js";
import { useAnswer } from "./refresh.js";
import { fieldTerm, isDimension, urlOf } from "./search.js";
import { Value } from "./text.js";

export const NUMBER = /^-?\d+(\.\d+)?(e[-+]?\d+)?$/i;
const TOP = 10; // values of a field
const OPEN = 3; // fields that are expanded at first: the most frequent ones that have only a few values
const CODES = 0.9; // if the top values are whole numbers and have this share, they are codes such as HTTP statuses

/** The response of /v1/fields, as `useAnswer` returns it. */
export function useFields(counts) {
  return useAnswer(counts, "fields", async (get) => {
    const response = await get(urlOf("fields", counts.view, { top: TOP }));
    rememberNames(response);
    return response;
  });
}

/** True if a field has numbers. One other value is allowed, such as the dash that stands for none in an access log. */
export function isNumeric({ values }) {
  const numbers = values.filter(({ value }) => NUMBER.test(value)).length;
  return numbers > 0 && numbers >= values.length - 1;
}

/** The `of` that charts a field of a search; "" if it has no numbers, sizes or durations. */
export function chartable(field, search) {
  const { name, values } = field;
  const unit = unitOf(values.map(({ value }) => value));
  return unit || isNumeric(field) || isAmount(name, search) ? measureName({ name, unit }) : "";
}

/** The number of messages whose value is not among the top values. */
function restOf({ messages, values }) {
  return values.reduce((rest, top) => rest - top.messages, messages);
}

function TopValues({ field, onTerm }) {
  const { name, messages, values, approximate } = field;
  const count = (value) => `${approximate ? "≈" : ""}${number(value)}`;
  return html`<ul>
    ${values.map(
      (top) => html`<li key=${top.value}>
      <button type="button" class="top" title=${visible(top.value)} style=${{ "--share": `${(100 * top.messages) / messages}%` }}
        onClick=${(event) => onTerm(fieldTerm({ name, ...top }), event.shiftKey)}>
        <${Value} ...${top} /> <span>${count(top.messages)}</span>
      </button>
      <button type="button" aria-label=${`Exclude ${name}=${top.value}`} title="Exclude messages with this value" onClick=${() => onTerm(fieldTerm({ name, ...top }), true)}>≠</button>
    </li>`,
    )}
    ${restOf(field) > 0 && html`<li class="rest">${count(restOf(field))} with other values</li>`}
  </ul>`;
}

/** An expanded field: its values, and what else can be done with it. */
function Expanded({ field, counts, display, go, actions }) {
  const { name, messages, values } = field;
  const [isSwitched, setSwitched] = useState(false); // between the values and the distribution
  const hasRanges = isNumeric(field) && restOf(field) > 0;
  const isCode = restOf(field) < (1 - CODES) * messages && values.every(({ value }) => !value.includes("."));
  const showsRanges = hasRanges && isCode === isSwitched;
  const canChart = !counts.view.outline.table; // otherwise the query decides what is charted
  const of = chartable(field, counts.view.search);
  const toggle = (text, label, isPressed, onClick) =>
    html`<button type="button" aria-label=${label} aria-pressed=${isPressed} onClick=${onClick}>${text}</button>`;
  return html`
    ${showsRanges ? html`<${Distribution} counts=${counts} name=${name} onTerm=${actions.onTerm} />` : html`<${TopValues} field=${field} onTerm=${actions.onTerm} />`}
    <p class="uses">
      ${toggle("Column", `Column ${name}`, display.columns.includes(name), () => actions.onColumn(name))}
      ${canChart && !showsRanges && isDimension(name) && toggle("Split", `Split the chart by ${name}`, display.by === name, () => go({ by: display.by === name ? "" : name }))}
      ${canChart && of && toggle("Chart", `Chart ${name}`, display.of === of, () => go({ of: display.of === of ? "" : of }))}
      ${hasRanges && html`<button type="button" onClick=${() => setSwitched(!isSwitched)}>${showsRanges ? "Values" : "Ranges"}</button>`}
    </p>`;
}

/** `summary` is the result of `useFields`. */
export function FieldList({ summary: { answer, error, stale }, counts, display, go, actions }) {
  const { fields = [], messages, approximate } = answer ?? {};
  const [filter, setFilter] = useState("");
  const shown = fields.filter(({ name }) => name.toLowerCase().includes(filter.toLowerCase()));
  const suggested = shown
    .filter((field) => filter || (field.name !== "level" && field.values.length > 1 && !restOf(field)))
    .slice(0, OPEN);
  const [isChosen, setChosen] = useState(true); // false from a change of the filter until the next click
  const expanded = ((isChosen || !filter) && display.expanded) || suggested.map(({ name }) => name);
  function toggle(name) {
    setChosen(true);
    go({ expanded: expanded.includes(name) ? expanded.filter((other) => other !== name) : [...expanded, name] });
  }
  function type({ target }) {
    setFilter(target.value);
    setChosen(false);
  }
  return html`<aside aria-label="Fields" aria-busy=${stale}>
    <input aria-label="Filter fields" placeholder="Filter fields" value=${filter} onInput=${type} />
    ${approximate && html`<p>Approximate: the most frequent fields of the newest ${number(messages)} messages.</p>`}
    ${!shown.length && html`<p>${error || (answer ? "No fields." : "Loading …")}</p>`}
    ${shown.map(
      (field) => html`<div key=${field.name} role="group" aria-label=${`Field ${field.name}`}>
      <button type="button" title=${field.name} aria-expanded=${expanded.includes(field.name)} onClick=${() => toggle(field.name)}>
        <bdi>${visible(field.name)}</bdi> <span>${number(field.messages)}</span>
      </button>
      ${expanded.includes(field.name) && html`<${Expanded} field=${field} counts=${counts} display=${display} go=${go} actions=${actions} />`}
    </div>`,
    )}
  </aside>`;
}
