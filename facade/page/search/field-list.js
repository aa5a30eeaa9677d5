// The field list: the service, host and level of a view's messages, and then their stored fields. Each has its most
// frequent values or its distribution.
import { useState } from "preact/hooks";
import { rememberNames } from "./completion.js";
import { Distribution } from "./field-distribution.js";
import { html } from "../elements.js";
import { isFoldedSummary } from "../log/folded-fields.js";
import { number, visible } from "../format.js";
import { isAmount, measureName, unitOf } from "../chart/values-with-units.js";
import { RANK, rankByLook } from "../log/field-ranking.js";
import { useAnswer } from "../log/refresh.js";
import { distinctTerm, fieldTerm, groupTerm, isDimension, urlOf } from "./query-builder.js";
import { useSources } from "./service-host-level.js";
import { Value } from "../log/highlighted-text.js";

const NUMBER = /^-?\d+(\.\d+)?(e[-+]?\d+)?$/i;
const TOP = 10; // values of a field
const OPEN = 3; // stored fields that are expanded at first: the first ones that have only a few values
const FEW = 4; // values of a service or a host that are shown at first, so that all three headings stay in sight
const CODES = 0.9; // if the top values are whole numbers and have this share, they are codes such as HTTP statuses

/** The response of /v1/fields, as `useAnswer` returns it. */
export function useFields(counts) {
  return useAnswer(counts, "fields", async (get) => {
    const response = await get(urlOf("fields", counts.view, { top: TOP, with: "record" }));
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

/** `termOf` returns the term that finds one of the values. `limit` is optional. */
function TopValues({ field, limit, termOf, onTerm }) {
  const { name, messages, values, approximate } = field;
  const count = (value) => `${approximate ? "≈" : ""}${number(value)}`;
  const listed = values.map(({ value }) => value);
  const choose = (top, exclude) => onTerm(distinctTerm(termOf(top), top.value, listed), exclude);
  return html`<ul>
    ${values.slice(0, limit).map(
      (top) => html`<li key=${top.value}>
      <button type="button" class="top" title=${visible(top.value)} style=${{ "--share": `${(100 * top.messages) / messages}%` }}
        onClick=${(event) => choose(top, event.shiftKey)}>
        <${Value} ...${top} /> <span>${count(top.messages)}</span>
      </button>
      <button type="button" aria-label=${`Exclude ${name}=${top.value}`} title="Exclude messages with this value" onClick=${() => choose(top, true)}>≠</button>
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
    ${showsRanges ? html`<${Distribution} counts=${counts} name=${name} onTerm=${actions.onTerm} />` : html`<${TopValues} field=${field} termOf=${(top) => fieldTerm({ name, ...top })} onTerm=${actions.onTerm} />`}
    <p class="uses">
      ${toggle("Column", `Column ${name}`, display.columns.includes(name), () => actions.onColumn(name))}
      ${canChart && !showsRanges && isDimension(name) && toggle("Split", `Split the chart by ${name}`, display.by === name, () => go({ by: display.by === name ? "" : name }))}
      ${canChart && of && toggle("Chart", `Chart ${name}`, display.of === of, () => go({ of: display.of === of ? "" : of }))}
      ${hasRanges && html`<button type="button" onClick=${() => setSwitched(!isSwitched)}>${showsRanges ? "Values" : "Ranges"}</button>`}
    </p>`;
}

/** The expanded service, host or level. */
function ExpandedSource({ source, counts, display, go, onTerm }) {
  const { name, label, values, hasMore, notice } = source;
  const [showsAll, setShowsAll] = useState(false);
  if (!values.length) return html`<p>${notice ?? "No values found."}</p>`;
  const isLevel = name === "@level";
  const canSplit = !isLevel && !counts.view.outline.table; // the chart shows the levels anyway
  const isSplit = display.by === name;
  return html`
    <${TopValues} field=${source} limit=${showsAll || isLevel ? undefined : FEW} termOf=${(top) => groupTerm(name, top.value)} onTerm=${onTerm} />
    ${showsAll && hasMore && html`<p>Narrow the search to see the others.</p>`}
    <p class="uses">
      ${canSplit && html`<button type="button" aria-label=${`Split the chart by ${label}`} aria-pressed=${isSplit} onClick=${() => go({ by: isSplit ? "" : name })}>Split</button>`}
      ${!isLevel && values.length > FEW && html`<button type="button" onClick=${() => setShowsAll(!showsAll)}>${showsAll ? "Fewer" : `${values.length - FEW} more`}</button>`}
    </p>`;
}

/** The fields in the order of a row. Those that all `messages` share, or that repeat a source, come last. */
function ranked(fields, sources, messages) {
  const sourceValues = new Set(sources.flatMap(({ values }) => values.map(({ value }) => value.toLowerCase())));
  function rankOf(field) {
    const { name, values } = field;
    const repeatsSource =
      name === "level" || values.every(({ value }) => sourceValues.has(String(value).toLowerCase()));
    const isConstant = values.length < 2 && field.messages === messages;
    const rank = rankByLook({ name, value: String(values[0]?.value) });
    return isConstant || repeatsSource ? Math.max(rank, RANK.constant) : rank;
  }
  return fields.map((field) => ({ ...field, rank: rankOf(field) })).sort((a, b) => a.rank - b.rank);
}

/** The names that are expanded until the user chooses. */
function suggestedNames(sources, fields, isFiltered) {
  if (isFiltered) return fields.slice(0, OPEN).map(({ name }) => name);
  const hasFewValues = (field) => field.rank < RANK.bulky && field.values.length > 1 && !restOf(field);
  const suggested = [
    ...sources.filter(({ values }) => values.length > 1),
    ...fields.filter(hasFewValues).slice(0, OPEN),
  ];
  return suggested.map(({ name }) => name);
}

/** `summary` is the result of `useFields`. */
export function FieldList({ summary: { answer, error, stale }, counts, display, go, actions }) {
  const { fields = [], messages, approximate } = answer ?? {};
  const sources = useSources(counts);
  const [filter, setFilter] = useState("");
  const [isChosen, setChosen] = useState(true); // false from a change of the filter until the next click
  const listed = ranked(fields, sources, messages).filter(({ name }) =>
    name.toLowerCase().includes(filter.toLowerCase()),
  );
  const queryParts = Object.values(counts.view.outline.places.query);
  const asked = [...queryParts, display.by, display.of, ...display.columns].join(" ");
  const folded = filter ? [] : listed.filter((field) => isFoldedSummary(field, asked));
  const shown = listed.filter((field) => !folded.includes(field));
  const [isUnfolded, setUnfolded] = useState(false);
  const expanded = ((isChosen || !filter) && display.expanded) || suggestedNames(sources, shown, Boolean(filter));
  function toggle(name) {
    setChosen(true);
    go({ expanded: expanded.includes(name) ? expanded.filter((other) => other !== name) : [...expanded, name] });
  }
  function type({ target }) {
    setFilter(target.value);
    setChosen(false);
  }
  const group = (
    field,
    content,
  ) => html`<div key=${field.label ?? `field ${field.name}`} role="group" aria-label=${field.label ?? `Field ${field.name}`}>
      <button type="button" title=${field.name} aria-expanded=${expanded.includes(field.name)} onClick=${() => toggle(field.name)}>
        <bdi>${visible(field.label ?? field.name)}</bdi> <span>${!field.notice && number(field.messages)}</span>
      </button>
      ${expanded.includes(field.name) && content}
    </div>`;
  const fieldGroup = (field) =>
    group(field, html`<${Expanded} field=${field} counts=${counts} display=${display} go=${go} actions=${actions} />`);
  return html`<aside class=${stale && answer ? "outdated" : ""} aria-label="Fields" aria-busy=${stale}>
    <input aria-label="Filter fields" placeholder="Filter fields" value=${filter} onInput=${type} />
    ${!filter && sources.map((source) => group(source, html`<${ExpandedSource} source=${source} counts=${counts} display=${display} go=${go} onTerm=${actions.onTerm} />`))}
    ${!filter && html`<hr />`}
    ${approximate && html`<p>Approximate: the most frequent fields of the newest ${number(messages)} messages.</p>`}
    ${!listed.length && html`<p>${error || (answer ? "No fields." : "Loading …")}</p>`}
    ${shown.map(fieldGroup)}
    ${
      folded.length > 0 &&
      html`<details class="bookkeeping" open=${isUnfolded || folded.some(({ name }) => expanded.includes(name))} onToggle=${({ target }) => setUnfolded(target.open)}>
      <summary>Bookkeeping fields (${folded.length})</summary>
      ${folded.map(fieldGroup)}
    </details>`
    }
  </aside>`;
}
