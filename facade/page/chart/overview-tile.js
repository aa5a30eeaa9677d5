// A tile of the overview page: a compact chart of a saved search, with its total, its numbers or its first rows.
import { useLayoutEffect, useMemo, useState } from "preact/hooks";
import { Counts } from "./counts.js";
import { html, useRedraw } from "../elements.js";
import { useFields } from "../search/field-list.js";
import { visible } from "../format.js";
import { Graph, Unmatched } from "./plot-with-legend.js";
import { useTable } from "../table/rows.js";
import { Numbers, TableView } from "../table/table.js";
import { chartedStep, measureOf } from "../table/timeline.js";
import { errorsSearch, errorsUrl } from "../errors/errors.js";
import { useAnswer } from "../log/refresh.js";
import { outlined, plainOutline } from "../search/query-outline.js";
import { Stale } from "../stale.js";

const ROWS = 5;

/** The counts of a view. A new `view` must be the same search at a later time. */
function useCounts(view) {
  const redraw = useRedraw();
  const counts = useMemo(() => new Counts(view, redraw), []);
  useLayoutEffect(() => {
    counts.start();
    return () => counts.stop();
  }, [counts]);
  useLayoutEffect(() => {
    counts.advance(view);
  }, [view]);
  return counts;
}

/** The chart of a view with its failed requests, on which `changes` are marked. */
export function MarkedChart({ view, display, changes, onRange }) {
  const counts = useCounts(view);
  const { answer } = useFields(counts);
  return html`<${Stale} reason=${counts.outage} />
    <${Graph} counts=${counts} fields=${answer?.fields} changes=${changes} display=${display} onRange=${onRange} />`;
}

/** The view of the errors that the Errors view groups, without any table of its query. */
function errorsOf(view, environment) {
  return outlined(view, plainOutline(errorsSearch(view, environment)));
}

/** The sum of the rows of the Errors view, which leaves out ignored and resolved kinds. */
function OpenErrors({ counts }) {
  const { answer, error } = useAnswer(counts, "open errors", (get) => get(errorsUrl(counts.view, { top: 1 })));
  if (error) return html`<p class="wrong" role="alert">${visible(error)}</p>`;
  const name = answer?.approximate ? "open errors, at least" : "open errors";
  return html`<${Numbers} columns=${[{ name }]} values=${[answer?.occurrences ?? null]} />`;
}

/** `view` has its outline. `onRange` gets a range that was dragged over. */
export function Tile({ view, display: saved, onRange }) {
  const [changes, setChanges] = useState({});
  const display = { ...saved, ...changes };
  const go = (more) => setChanges({ ...changes, ...more });
  const counts = useCounts(useMemo(() => (saved.errors ? errorsOf(view, saved.environment) : view), [view]));
  const table = useTable(counts);
  return html`<div class="tile-result">
    <${Stale} reason=${counts.outage} />
    ${table && html`<${TableView} counts=${counts} table=${table} display=${display} go=${go} limit=${ROWS} />`}
    ${display.errors && html`<${OpenErrors} counts=${counts} />`}
    ${!table && !display.errors && !display.of && html`<${Numbers} columns=${[{ name: "messages" }]} values=${[counts.done ? counts.total() : null]} />`}
    <p class="charted">${visible(subjectOf(table, display))}${counts.scale && ` per ${chartedStep(counts, table)}`}</p>
    <${Graph} counts=${counts} table=${table} display=${display} go=${go} onRange=${onRange} />
    <${Unmatched} counts=${counts} table=${table} />
  </div>`;
}

/** Return the caption of a tile's chart, such as "p95 of took_ms by host". */
function subjectOf(table, display) {
  if (table) return (table.answer && measureOf(table.answer, display)) ?? "Messages";
  const counted = display.errors ? "All errors" : "Messages";
  const subject = display.of ? `${display.stat} of ${display.of}` : counted;
  return display.by ? `${subject} by ${display.by}` : subject;
}
