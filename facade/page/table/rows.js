// Reads the rows of a table. What its columns mean comes from the outline of the query.
import { moment, number, zone } from "../format.js";
import { useAnswer } from "../log/refresh.js";
import { dimensionTerm, quoted, tableUrl, valueTerm } from "../search/query-builder.js";
import { iso } from "../chart/default-range.js";

const ROWS = 1000; // that the page reads of a table

/** The `answer` of `loadRows`, or an `error`; neither while it loads. Null if the query is not a table. */
export function useTable(counts) {
  const { table } = counts.view.outline;
  const loaded = useAnswer(counts, table?.query ?? "", (get) => loadRows(get, counts));
  if (!table) return null;
  return loaded.stale ? {} : loaded;
}

/**
 * The response of /v1/table with its first rows, `hasMore`, the `outline` of the table, and `since` if the page has
 * chosen its start. The server applies `order` and `further` stages, so they also cover the rows that are not read.
 */
export async function loadRows(get, counts, order, further = "") {
  const response = await get(rowsUrl(counts, order, `${further} | limit ${ROWS + 1}`));
  return {
    ...response,
    rows: response.rows.slice(0, ROWS),
    hasMore: response.rows.length > ROWS,
    outline: counts.view.outline.table,
    since: chosenStart(counts),
  };
}

/** The URL of a view's table with further stages. An `order` by a column that it lacks is ignored. */
export function rowsUrl(counts, order, further = "") {
  const { query, columns } = counts.view.outline.table;
  const isSorted = columns.some(({ name }) => name === order?.column);
  const sort = isSorted ? ` | sort ${quoted(order.column)} ${order.isDescending ? "desc" : "asc"}` : "";
  return tableUrl(counts.view, query + sort + further, timeParameters(counts));
}

/** The start, the step and the zone of a view's table. One that needs a step has the chosen one, or the chart's. */
export function timeParameters(counts) {
  const { view, scale } = counts;
  const step = view.outline.table.needs_step ? view.step || scale?.step : "";
  return { from: view.from || chosenStart(counts), step, tz: zone() };
}

/** The start of a table that needs one, in a view without one: that of the chart, unless a match is older. */
function chosenStart({ view, scale, oldest }) {
  if (view.from || !view.outline.table.needs_start || !scale) return "";
  return iso(Math.min(scale.from, oldest ?? scale.from));
}

/** The term that finds the messages with a value of an outlined column; "" if the column is computed. */
export function cellTerm({ source }, value) {
  if (!source || typeof value !== "string") return "";
  return source === "@pattern" ? `${source}=${valueTerm({ value })}` : dimensionTerm(source, { value });
}

/** The caveats of a table as sentences. `unmatched` has a notice of its own, which the list of messages shares. */
export function caveatsOf({ hint, skipped = {}, approximate, since }, shownHint = (text) => text) {
  return [
    shownHint(hint),
    ...Object.entries(skipped).map(
      ([column, count]) => `${column} skipped values that are not numbers: ${number(count)}.`,
    ),
    approximate && `Approximate: ${approximate.join(", ")}.`,
    since && `Computed for the time since ${moment(since)}. Choose a range to change that.`,
  ].filter(Boolean);
}
