// Shows the result of a table query: a sortable table, or large numbers if all messages are one group.
import { useMemo, useRef } from "preact/hooks";
import { html } from "../elements.js";
import { moment, number, precise, unrounded, visible } from "../format.js";
import { useAnswer } from "../log/refresh.js";
import { caveatsOf, cellTerm, loadRows } from "./rows.js";
import { distinctTerm } from "../search/query-builder.js";
import { Value } from "../log/highlighted-text.js";

/** `table` is the result of `useTable`. `limit` and `onChoose`, which gets the term of a clicked value, are optional. */
export function TableView({ counts, table, display: { sort }, go, limit, shownHint, onChoose }) {
  const order = table.answer?.columns.includes(sort?.column) ? sort : null;
  const sorted = useAnswer(counts, order ? JSON.stringify(order) : "", (get) => loadRows(get, counts, order));
  const { answer, error } = order && sorted.counts === counts ? sorted : table;
  if (error) return html`<div class="result"><p class="end wrong" role="alert">${error}</p></div>`;
  if (!answer) return html`<div class="result"><p class="end" role="status">Computing …</p></div>`;
  const rows = answer.rows.slice(0, limit);
  const { columns, is_grouped: isGrouped } = answer.outline;
  const isOneGroup = isGrouped && rows.length === 1 && !columns.some((column) => column.is_dimension);
  return html`<div class="result" role="group" aria-label="Result" tabindex="0" aria-busy=${Boolean(order) && sorted.stale}>
    ${caveatsOf(answer, shownHint).map((text) => html`<p class="notice hint">${visible(text)}</p>`)}
    ${
      isOneGroup
        ? html`<${Numbers} columns=${columns} values=${rows[0]} />`
        : html`<${Grid} table=${answer} rows=${rows} order=${order} onOrder=${(next) => go({ sort: next })} onChoose=${onChoose} />`
    }
  </div>`;
}

/** Large numbers. Each of the `columns` has at least a `name`. */
export function Numbers({ columns, values }) {
  return html`<dl class="numbers">
    ${columns.map(
      (column, at) => html`<div key=${column.name}><dt>${visible(column.name)}</dt>
        <dd title=${tooltipOf(column, values[at])}><${Cell} column=${column} value=${values[at]} /></dd></div>`,
    )}
  </dl>`;
}

function Grid({ table, rows, order, onOrder, onChoose }) {
  const latest = useRef(null);
  latest.current = { onOrder, onChoose };
  // The page is drawn again for each answer and each new message, but a thousand rows take long, and rarely change.
  return useMemo(
    () =>
      gridOf({
        table,
        rows,
        order,
        onOrder: (next) => latest.current.onOrder(next),
        onChoose: onChoose && ((term) => latest.current.onChoose(term)),
      }),
    [table, rows.length, order?.column, order?.isDescending],
  );
}

function gridOf({ table, rows, order, onOrder, onChoose }) {
  const columns = table.outline.columns.map((column, at) => {
    const numbers = rows.map((row) => row[at]).filter((value) => typeof value === "number");
    return { ...column, isMeasure: numbers.length > 0 && !column.is_dimension, highest: Math.max(...numbers, 0) };
  });
  function heading({ name, isMeasure }) {
    const isSorted = order?.column === name;
    const direction = order?.isDescending ? "descending" : "ascending";
    const sort = () => onOrder({ column: name, isDescending: isSorted ? !order.isDescending : isMeasure });
    return html`<th scope="col" class=${isMeasure ? "measure" : ""} aria-sort=${isSorted ? direction : "none"}>
      <button type="button" onClick=${sort}>${visible(name)}</button></th>`;
  }
  const valuesAt = (at) => table.rows.map((row) => row[at]);
  function cell(value, at) {
    const { isMeasure, highest } = columns[at];
    const content = html`<${Cell} column=${columns[at]} value=${value} />`;
    if (isMeasure)
      return html`<td class="measure" title=${tooltipOf(columns[at], value)} style=${{ "--share": `${(100 * value) / (highest || 1)}%` }}>${content}</td>`;
    const term = onChoose && cellTerm(columns[at], value);
    const choose = () => onChoose(distinctTerm(term, value, valuesAt(at)));
    return html`<td>${term ? html`<button type="button" title="Show these messages" onClick=${choose}>${content}</button>` : content}</td>`;
  }
  const isCut = table.hasMore || rows.length < table.rows.length;
  return html`<table class="grid">
    <caption>${isCut && `The first ${number(rows.length)} of `}${table.hasMore && "over "}${number(table.rows.length)} ${table.rows.length === 1 ? "row" : "rows"}</caption>
    <thead><tr>${columns.map(heading)}</tr></thead>
    <tbody>${rows.map((row) => html`<tr>${row.map(cell)}</tr>`)}</tbody>
  </table>`;
}

const tooltipOf = ({ precision }, value) => (typeof value === "number" ? unrounded(value, precision) : null);

function Cell({ column: { kind, precision }, value }) {
  if (value === null) return html`<span title="No value">–</span>`;
  if (typeof value === "number") return precise(value, precision, 4);
  return html`<${Value} value=${kind === "time" ? moment(value) : value} />`;
}
