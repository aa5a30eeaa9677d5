// Reads the series of a chart that is split by a dimension, or shows a statistic of a numeric field.
import { changeOf, notable, SERIES, sum } from "./change-detection.js";
import { isAmount, parseMeasure, quantitySteps, unitInName } from "./values-with-units.js";
import { distinctTerm, groupTerm, urlOf, withTerm } from "../search/query-builder.js";
import { precisionOf } from "../format.js";
import { iso } from "./default-range.js";

const STEP_GROUPS = 200; // requested for each step, so that the groups of the series are mostly among them

/** All steps of a count. A step without statistics may come in several parts. */
export async function allSteps(get, view, parameters) {
  const steps = [];
  for (let after = ""; after !== null; ) {
    const { counts, next } = await get(urlOf("counts", view, { ...parameters, after }));
    steps.push(...counts);
    after = next;
  }
  return steps;
}

const valueIn = (groups, name) => (groups && Object.hasOwn(groups, name) ? groups[name] : undefined);

/** The class of a series. When the colours repeat, every other round is dashed. */
export const kindAt = (at) => `series${at % SERIES}${Math.floor(at / SERIES) % 2 ? " alternate" : ""}`;

/**
 * Returns `series`, each with `name`, `kind` (its class), `total`, `points` by the begin of their step, and the `term`
 * that finds its messages; those of a `measure` have their `change`. Of all `groups`, some are `drawn` and more are
 * `available`; `hasMore` if there are groups beyond those counted, and `approximate`. A measure has a `precision`, and
 * may have a `unit` and `skipped` values.
 */
export async function loadSeries(get, { view, scale }, { by, of, stat, allSeries }) {
  const range = { ...view, from: iso(scale.from) };
  const percentiles = of && [...new Set([50, stat.match(/^p(\d+)/)?.[1] ?? 50].map(Number))].join();
  const measured = parseMeasure(of);
  const unit = measured.unit || unitInName(measured.name);
  const precision = precisionOf(stat);
  const read = (part, parameters) =>
    measured.unit || isAmount(of, view.search)
      ? quantitySteps(get, part, parameters, stat)
      : allSteps(get, part, parameters);
  const stepsOf = (search) =>
    read({ ...range, search }, { step: scale.step, tz: scale.tz, by, of, percentiles, top: by && STEP_GROUPS });
  function pointsOf(steps, valueAt) {
    const points = new Map();
    for (const step of steps) {
      const [begin, value] = [scale.beginOf(Date.parse(step.time)), valueAt(step)];
      if (value !== undefined) points.set(begin, (points.get(begin) ?? 0) + value);
    }
    return points;
  }
  const whole = await read(range, {
    step: "all",
    by,
    of,
    percentiles,
    top: by && STEP_GROUPS,
    sort: by && of && stat,
  });
  const frequent = await stepsOf(view.search);
  if (!by) {
    const names = whole[0]?.stats ? [...new Set([stat, ...(stat.startsWith("p") ? ["p50"] : [])])] : [];
    const series = names.map((name, at) => {
      const points = pointsOf(frequent, (step) => step.stats?.[name]);
      return { name, kind: kindAt(at), total: whole[0].stats[name], points, change: changeOf(points) };
    });
    const approximate = [...whole, ...frequent].some((step) => step.approximate);
    return { series, measure: of, unit, precision, skipped: whole[0]?.skipped, approximate };
  }

  const valueAt = (step, name) => (of ? valueIn(step.stats_by, name)?.[stat] : valueIn(step.by, name));
  const totalOf = (name) => sum(whole.map((part) => valueAt(part, name) ?? 0));
  const known = [...new Set(whole.flatMap((part) => Object.keys((of ? part.stats_by : part.by) ?? {})))];
  const highestFirst = (a, b) => totalOf(b) - totalOf(a);
  function lineIn(steps, name) {
    const points = pointsOf(steps, (step) => valueAt(step, name));
    return {
      name,
      points,
      change: of ? changeOf(points) : null,
      total: of ? totalOf(name) : sum([...points.values()]),
    };
  }
  const candidates = known
    .sort(highestFirst)
    .slice(0, STEP_GROUPS)
    .map((name) => lineIn(frequent, name));
  const chosen = allSeries ? candidates : notable(candidates);
  const names = chosen.map(({ name }) => name);
  const terms = names.map((value) => groupTerm(by, value));
  const hasMore = whole.some((part) => part.more_values);
  const isShort = (step) => step.more_values && names.some((name) => valueAt(step, name) === undefined);
  // A group may not be among the most frequent ones of each step. Asking for the groups by name is exact, but slower,
  // and a query has room for only a few.
  const steps =
    !allSeries && frequent.some(isShort) && terms.every(Boolean)
      ? await stepsOf(withTerm(view.outline.places.search, `(${terms.join(" OR ")})`))
      : frequent;
  const series = names.map((name, at) => ({
    ...lineIn(steps, name),
    term: distinctTerm(terms[at], name, known),
    kind: by === "@level" ? name : kindAt(at),
  }));
  const drawnAt = (time) => sum(series.map(({ points }) => points.get(time) ?? 0));
  const rest = new Map(
    [...pointsOf(of ? [] : frequent, (step) => step.messages)].map(([time, all]) => [
      time,
      Math.max(all - drawnAt(time), 0),
    ]),
  );
  const total = sum([...rest.values()]);
  if (total)
    series.push({
      name: hasMore || names.length < known.length ? "all others" : "no value",
      kind: "other",
      total,
      points: rest,
    });
  return {
    series,
    measure: of,
    unit,
    precision,
    skipped: whole[0]?.skipped,
    drawn: names.length,
    available: candidates.length,
    groups: known.length,
    hasMore,
    approximate: [...whole, ...steps].some((step) => step.approximate) || steps.some(isShort),
  };
}
