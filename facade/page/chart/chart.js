// The chart above the messages, with the menus that choose what it shows.
import { useState } from "preact/hooks";
import { html } from "../elements.js";
import { chartable } from "../search/field-list.js";
import { isFoldedSummary } from "../log/folded-fields.js";
import { RANK, rankByLook } from "../log/field-ranking.js";
import { moment, number, visible } from "../format.js";
import { Graph } from "./plot-with-legend.js";
import { KIND_GROUPS, isDimension, RECORD_GROUPS, SOURCES } from "../search/query-builder.js";
import { iso } from "./default-range.js";
import { chartedStep, measureOf, measuresOf } from "../table/timeline.js";
import { hasQuery, LIST, STATISTICS, showsChanges } from "../log/url-state.js";

const MORE = ","; // the value of the option that shows the others; a field with a comma cannot split the chart
// The derived groups, such as @service and @error(type), cover these fields, or they only describe an SDK.
const COVERED = /^(?:level|service|environment|release|exception\..*|sentry\.(?!tags\.).*)$/;
const TOP_SHARE = 0.5; // If a field's top values have less than this share, a split shows mostly "all others".

/** A menu of pairs of a value and a label; it also has a value that only the URL knows. */
function Menu({ label, value, options, onChoose }) {
  const all = options.some(([known]) => known === value) ? options : [...options, [value, value]];
  return html`<select aria-label=${label} value=${value} onChange=${({ target }) => onChoose(target.value, target)}>
    ${all.map(([key, text]) => html`<option key=${key} value=${key}>${visible(text)}</option>`)}
  </select>`;
}

/** The ways to split the chart by a field, each with its `value` and `label`, and whether it `helps` most users. */
function splitsOf(field, search) {
  const { name, values, messages } = field;
  const rank = rankByLook({ name, value: String(values[0]?.value) });
  const isTelling = values.length > 1 && !COVERED.test(name);
  const inTop = values.reduce((sum, top) => sum + top.messages, 0);
  const isCategory = rank <= RANK.varying && rank !== RANK.duration && inTop >= TOP_SHARE * messages;
  const plain = { value: name, label: name === "level" ? "level as stored" : name, helps: isTelling && isCategory };
  const hasShapes =
    !chartable(field, search) && !/[()]|^msg$/.test(name) && values.some(({ value }) => /[\d/]/.test(value));
  const shape = { value: `@shape(${name})`, label: `shape of ${name}`, helps: isTelling && rank === RANK.path };
  return hasShapes ? [plain, shape] : [plain];
}

function reopen(menu) {
  try {
    menu.showPicker();
  } catch {
    // Not every browser lets a script open a menu. Then the user opens it again.
  }
}

/** The menu that splits the chart. It offers the fields that help, until the user asks for more. */
function SplitMenu({ fields, search, hasTopics, display: { by, of }, go }) {
  const [showsAll, setShowsAll] = useState(false);
  const derived = [...(hasTopics ? ["@topic"] : []), ...SOURCES, ...RECORD_GROUPS, ...KIND_GROUPS];
  const splits = fields
    .filter(({ name }) => isDimension(name) && !SOURCES.includes(name))
    .flatMap((field) => splitsOf(field, search));
  const offered = splits.filter(({ value, helps }) => showsAll || helps || value === by);
  const options = [
    ...(of ? [["", "nothing"]] : []),
    [of ? "@level" : "", "level"],
    ...derived.map((name) => [name, name]),
    ...offered.map(({ value, label }) => [value, label]),
    ...(offered.length < splits.length ? [[MORE, "More fields …"]] : []),
  ];
  function choose(value, menu) {
    if (value !== MORE) return go({ by: value });
    menu.value = by;
    setShowsAll(true);
    return requestAnimationFrame(() => reopen(menu));
  }
  return html`<${Menu} label="Split by" value=${by} options=${options} onChoose=${choose} />`;
}

function FieldMenus({ fields, search, hasTopics, display, go }) {
  const { by, of, stat } = display;
  const offered = fields.filter((field) => !isFoldedSummary(field, `${search} ${by} ${of}`));
  const sorted = offered.sort((a, b) => a.name.localeCompare(b.name));
  // An SDK describes its device with many numbers. Those can still be charted from the field list.
  const measures = sorted
    .filter(({ name }) => !name.startsWith("sentry.contexts."))
    .map((field) => [chartable(field, search), field.name])
    .filter(([measure]) => measure);
  return html`
    ${of && html`<${Menu} label="Statistic" value=${stat} options=${STATISTICS.map((name) => [name, name])} onChoose=${(name) => go({ stat: name })} /> of`}
    <${Menu} label="Chart" value=${of} options=${[["", "Messages"], ...measures]}
      onChoose=${(name) => go({ of: name, by: by === "@level" ? "" : by })} />
    by
    <${SplitMenu} fields=${sorted} search=${search} hasTopics=${hasTopics} display=${display} go=${go} />`;
}

/** Says which messages are before the chart, and so not in the patterns either. `isAlone`: no chart is shown. */
export function Omitted({ counts, display: { patterns, errors }, isAlone, go }) {
  const count = counts.omitted();
  const places = [!isAlone && "the chart", patterns && "the patterns", errors && "the counts of errors"];
  return (
    counts.done &&
    count > 0 &&
    html`<p class="omitted">
    Not in ${places.filter(Boolean).join(" or ")}: ${number(count)} older ${count === 1 ? "message" : "messages"}, from ${moment(counts.oldest, false).split(",")[0]}.
    <button type="button" onClick=${() => go({ chartsAll: true })}>Include</button>
    <button type="button" onClick=${() => go({ to: iso(counts.scale.from) })}>Show only these</button>
  </p>`
  );
}

function ColumnMenu({ table: { answer }, display, go }) {
  const options = answer ? measuresOf(answer).map((name) => [name, name]) : [];
  if (!options.length) return html`<span>Messages</span>`;
  return html`<${Menu} label="Chart" value=${measureOf(answer, display)} options=${options} onChoose=${(measure) => go({ measure })} />`;
}

/** The range with its length added on both sides, but not into the future. */
function zoomedOut(view) {
  const [from, to] = [Date.parse(view.from), Date.parse(view.to)];
  return { from: iso(2 * from - to), to: iso(Math.max(to, Math.min(2 * to - from, Date.now()))) };
}

function StepMenu({ counts, table, go }) {
  const { view, scale } = counts;
  const step = chartedStep(counts, table);
  if (step && step === table?.answer?.outline.step)
    return html`<span title="The query's bin sets the step">per ${step}</span>`;
  const options = scale
    ? [["", `${scale.automatic} (auto)`], ...scale.choices().map((step) => [step, step])]
    : [["", "auto"]];
  if (scale && view.step && view.step !== step) options.push([view.step, `${step} (${view.step} does not fit)`]);
  return html`<span>per <${Menu} label="Step" value=${view.step} options=${options} onChoose=${(step) => go({ step })} /></span>`;
}

/**
 * `fields` are those of the field list, and `table` is the result of `useTable`. `onTerm` adds a term to the query, or
 * excludes it. `changes` are marked, and `children` go beside the menus.
 */
export function Chart({ counts, table, fields, changes, hasTopics, display, go, onTerm, children }) {
  const { view } = counts;
  const isZoomed = view.from && !view.range;
  const offersChanges = isZoomed && !showsChanges(view, display);
  const offersComparison = isZoomed && hasQuery(view) && !display.compare;
  return html`<section class="chart" aria-label="Over time">
    <div class="above">
      <div class="menus">
        ${
          table
            ? html`<${ColumnMenu} table=${table} display=${display} go=${go} />`
            : html`<${FieldMenus} fields=${fields} search=${counts.view.search} hasTopics=${hasTopics} display=${display} go=${go} />`
        }
        <${StepMenu} counts=${counts} table=${table} go=${go} />
      </div>
      ${counts.view.from && counts.view.to && html`<button type="button" class="zoom" data-repeats onClick=${() => go(zoomedOut(counts.view))}>Zoom out</button>`}
      ${offersChanges && html`<button type="button" class="offer" onClick=${() => go({ ...LIST, changes: true })}>What changed?</button>`}
      ${offersComparison && html`<button type="button" class="second-offer" onClick=${() => go({ compare: true })}>What is different here?</button>`}
      <${Omitted} counts=${counts} display=${display} go=${go} />
      ${children}
    </div>
    <${Graph} counts=${counts} table=${table} fields=${fields} changes=${changes} display=${display} go=${go} onRange=${go} onTerm=${onTerm} />
  </section>`;
}
