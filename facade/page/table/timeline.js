// Reads one column of a table over time, with a series for each of the table's highest groups.
import { changeOf, notable, SERIES } from "../chart/change-detection.js";
import { allPoints, POINTS, scaleOf, unitInName } from "../chart/values-with-units.js";
import { caveatsOf, cellTerm, loadRows, timeParameters } from "./rows.js";
import { distinctTerm, quoted } from "../search/query-builder.js";
import { narrowedTo } from "./group-filter.js";
import { kindAt } from "../chart/series.js";
import { iso } from "../chart/default-range.js";
import { lengthOf } from "../chart/steps.js";

const MOST_STEPS = 50000; // of a table with steps of its own: a month in minutes fits
const GROUPS = 50; // The chart of a large table reads only this many of its highest groups.
const ALL_GROUPS = 200; // A table with up to this many groups is read whole, so that a change in a low one is noticed.
// A function whose result has the unit of its field, such as `p95(took_ms) as slow`.
const SAME_UNIT = /\b(?:p[\d.]+|avg|mean|min|max|sum|first|last)\((?<field>[\w.]+)\)(?: +as +(?<alias>\w+))?/g;

/** The names of the columns that can be charted. */
export function measuresOf({ outline: { columns, series }, rows, hasMore }) {
  if (!series) return [];
  const mayHaveNumber = ({ kind }, at) =>
    (hasMore && kind === "number") || rows.some((row) => typeof row[at] === "number");
  return columns.filter((column, at) => !column.is_dimension && mayHaveNumber(column, at)).map(({ name }) => name);
}

/** The column that is charted: the chosen one, or else the last. */
export function measureOf(table, { measure }) {
  const measures = measuresOf(table);
  return measures.includes(measure) ? measure : measures.at(-1);
}

/**
 * The step of the chart, once it is known. `table` is the result of `useTable`. A table with steps is charted with
 * these, because values such as a percentile or a rate cannot be merged into longer steps, or split into shorter ones.
 */
export function chartedStep(counts, table) {
  const isCharted = table?.answer && measuresOf(table.answer).length > 0;
  return (isCharted && (table.answer.outline.step || timeParameters(counts).step)) || counts.scale?.step;
}

/** Returns the same as `loadSeries`, with `caveats`. The table's rows choose the groups, and not their steps. */
export async function loadTimeline(get, counts, table, display) {
  const { view, scale } = counts;
  const step = chartedStep(counts, { answer: table });
  if ((scale.to - scale.from) / lengthOf(step) > MOST_STEPS)
    throw new Error(`Too many steps of ${step} to chart. Choose a longer step, or a shorter range.`);
  const { times } = counts.steps(step);
  const measure = measureOf(table, display);
  const { columns, series: overTime } = table.outline;
  const charted = columns.find(({ name }) => name === measure);
  const whenQuiet = charted.when_quiet;
  const grouping = columns.filter((column) => column.is_dimension && !column.is_step);
  const dimensions = grouping.map(({ name }) => name);
  const hasSteps = Boolean(table.outline.step) || table.outline.needs_step;
  const { peaks, hasMore } = await loadPeaks(get, counts, table, measure, dimensions);
  const groups = new Map();
  for (const [peak, ...values] of peaks) {
    groups.set(JSON.stringify(values), {
      values,
      name: values.length ? values.map((value) => value ?? "no value").join(" · ") : measure,
      term: values.length === 1 ? cellTerm(grouping[0], values[0]) : "",
      total: hasSteps ? null : peak,
      points: new Map(),
    });
  }
  const fitting = Math.max(Math.floor(POINTS / times.length), SERIES);
  const highest = [...groups.values()].slice(0, Math.min(groups.size <= ALL_GROUPS ? ALL_GROUPS : GROUPS, fitting));
  // A step without messages has no row, but a count or a sum is 0 there.
  for (const time of whenQuiet === null ? [] : times) {
    for (const { points } of highest) points.set(time, whenQuiet);
  }
  const query = narrowedTo(overTime.query, grouping, highest);
  const parameters = hasSteps ? timeParameters(counts) : { from: iso(scale.from), step, tz: scale.tz };
  const steps = await allPoints(get, view, query, parameters);
  for (const row of steps.rows) {
    const [time, value, ...values] = cellsOf(steps, row, [overTime.time, measure, ...dimensions]);
    const begin = Date.parse(time); // It may lie before a long gap, which the chart leaves out.
    if (value !== null && begin >= times[0]) groups.get(JSON.stringify(values))?.points.set(begin, value);
  }
  const all = highest.map((group) => ({ ...group, change: changeOf(group.points) }));
  const chosen = display.allSeries ? all : notable(all);
  const listed = [...groups.values()].map(({ values }) => values[0]);
  const series = chosen.map((line, at) => ({
    ...line,
    kind: kindAt(at),
    term: distinctTerm(line.term, line.values[0], listed),
  }));
  return {
    series,
    measure,
    unit: unitOfColumn(charted, table.outline.query),
    precision: charted.precision,
    drawn: series.length,
    available: all.length,
    groups: groups.size,
    hasMore,
    caveats: caveatsOf({ skipped: steps.skipped, approximate: steps.approximate }),
  };
}

/**
 * Rank a table's groups. Each of the `peaks` is an array of a group's highest `measure` and its `dimensions`, the
 * highest first. `hasMore` says that lower groups are left out. If the page lacks some rows, the server ranks them.
 */
async function loadPeaks(get, counts, table, measure, dimensions) {
  const isPartial = table.hasMore && dimensions.length > 0;
  const firstOfEach = ` | limit 1 by ${dimensions.map(quoted).join(", ")}`;
  const answer = isPartial ? await loadRows(get, counts, { column: measure, isDescending: true }, firstOfEach) : table;
  const rows = answer.rows.map((row) => cellsOf(answer, row, [measure, ...dimensions]));
  const heightOf = ([value]) => value ?? -Number.MAX_VALUE;
  const peaks = new Map();
  for (const row of rows.sort((a, b) => heightOf(b) - heightOf(a))) {
    const group = JSON.stringify(row.slice(1));
    if (!peaks.has(group)) peaks.set(group, row);
  }
  return { peaks: [...peaks.values()], hasMore: isPartial && answer.hasMore };
}

const cellsOf = (answer, row, names) => names.map((name) => row[answer.columns.indexOf(name)]);

/** The unit of a column: the one that the server knows, or else the one that its name or its field's name states. */
function unitOfColumn({ name, kind, unit }, query) {
  if (kind === "time") return "";
  if (scaleOf(unit).scale) return unit;
  const call = [...query.matchAll(SAME_UNIT)].find((match) => (match.groups.alias ?? match[0]) === name);
  if (call) return unitInName(call.groups.field);
  return name.includes("(") ? "" : unitInName(name); // count(bytes) is not a size
}
