// Reads the series of a chart that is split by a dimension, or shows a statistic of a numeric field.
import { dimensionTerm, urlOf, withTerm } from "./search.js";
import { iso } from "./span.js";

const SERIES = 8; // as many as style.css has colours
const STEP_GROUPS = 200; // requested for each step, so that the groups of the series are mostly among them
const VALUE_CHARACTERS = 100; // of a field's value, by which the server groups
const CHANGE = { points: 3, ratio: 2, explained: 0.8 }; // least points on each side, factor, and share of the variance
const CHANGED = { series: 4, points: 12 }; // most groups that are drawn for their change, and least points: few may be chance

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
const sum = (numbers) => numbers.reduce((total, part) => total + part, 0);

/**
 * Returns `series`, each with `name`, `kind` (its class), `total`, `points` by the begin of their step, and the `term`
 * that finds its messages; `hasMore` if other groups are not drawn, and `approximate`.
 */
export async function loadSeries(get, { view, scale }, { by, of, stat }) {
  const range = { ...view, from: iso(scale.from) };
  const percentiles = of && [...new Set([50, stat.match(/^p(\d+)/)?.[1] ?? 50].map(Number))].join();
  const stepsOf = (search) =>
    allSteps(
      get,
      { ...range, search },
      { step: scale.step, tz: scale.tz, by, of, percentiles, top: by && STEP_GROUPS },
    );
  function pointsOf(steps, valueAt) {
    const points = new Map();
    for (const step of steps) {
      const [begin, value] = [scale.beginOf(Date.parse(step.time)), valueAt(step)];
      if (value !== undefined) points.set(begin, (points.get(begin) ?? 0) + value);
    }
    return points;
  }
  const whole = await allSteps(get, range, {
    step: "all",
    by,
    of,
    percentiles,
    top: by && (of ? STEP_GROUPS : SERIES),
    sort: by && of && stat,
  });
  const frequent = await stepsOf(view.search);
  if (!by) {
    const names = whole[0]?.stats ? [...new Set([stat, ...(stat.startsWith("p") ? ["p50"] : [])])] : [];
    return {
      series: names.map((name, at) => ({
        name,
        kind: `series${at}`,
        total: whole[0].stats[name],
        points: pointsOf(frequent, (step) => step.stats?.[name]),
      })),
    };
  }

  const valueAt = (step, name) => (of ? valueIn(step.stats_by, name)?.[stat] : valueIn(step.by, name));
  const totalOf = (name) => sum(whole.map((part) => valueAt(part, name) ?? 0));
  const known = [...new Set(whole.flatMap((part) => Object.keys((of ? part.stats_by : part.by) ?? {})))];
  const highestFirst = (a, b) => totalOf(b) - totalOf(a);
  const pointsIn = (steps, name) => pointsOf(steps, (step) => valueAt(step, name));
  const changed = of ? mostChanged(known, (name) => pointsIn(frequent, name)) : [];
  const names = [...new Set([...changed, ...known.sort(highestFirst)])].slice(0, SERIES).sort(highestFirst);
  const terms = names.map((value) => dimensionTerm(by, { value, truncated: [...value].length === VALUE_CHARACTERS }));
  const hasMore = known.length > SERIES || whole.some((part) => part.more_values);
  const isShort = (step) => step.more_values && names.some((name) => valueAt(step, name) === undefined);
  // A group may not be among the most frequent ones of each step. Asking for the groups by name is exact, but slower.
  const steps =
    frequent.some(isShort) && terms.every(Boolean)
      ? await stepsOf(withTerm(view.search, `(${terms.join(" OR ")})`))
      : frequent;
  const series = names.map((name, at) => {
    const points = pointsIn(steps, name);
    return {
      name,
      term: terms[at],
      kind: by === "@level" ? name : `series${at}`,
      total: of ? totalOf(name) : sum([...points.values()]),
      points,
    };
  });
  const drawnAt = (time) => sum(series.map(({ points }) => points.get(time) ?? 0));
  const rest = new Map(
    [...pointsOf(of ? [] : frequent, (step) => step.messages)].map(([time, all]) => [
      time,
      Math.max(all - drawnAt(time), 0),
    ]),
  );
  const total = sum([...rest.values()]);
  if (total) series.push({ name: hasMore ? "all others" : "no value", kind: "other", total, points: rest });
  return { series, hasMore, approximate: [...whole, ...steps].some((step) => step.approximate) || steps.some(isShort) };
}

/** The groups whose statistic changed by the largest factors. One that became slow need not be among the slowest. */
function mostChanged(names, pointsBy) {
  const factorOf = (points) => Math.abs(Math.log((points.size >= CHANGED.points && changeOf(points)?.ratio) || 1));
  const factors = names.map((name) => ({ name, factor: factorOf(pointsBy(name)) })).filter(({ factor }) => factor > 0);
  return factors
    .sort((a, b) => b.factor - a.factor)
    .slice(0, CHANGED.series)
    .map(({ name }) => name);
}

/** The `time` from which a series stays higher or lower by a `ratio`; null unless one such change explains its course. */
export function changeOf(points) {
  const times = [...points.keys()].sort((a, b) => a - b);
  const logs = times.map((time) => Math.log(points.get(time)));
  const mean = (numbers) => sum(numbers) / numbers.length;
  const variation = (numbers, middle = mean(numbers)) => sum(numbers.map((value) => (value - middle) ** 2));
  let [best, least] = [null, (1 - CHANGE.explained) * variation(logs)]; // NaN if a value is not positive
  for (let at = CHANGE.points; at <= logs.length - CHANGE.points; at += 1) {
    const [before, after] = [logs.slice(0, at), logs.slice(at)];
    const left = variation(before) + variation(after);
    if (left < least) [best, least] = [{ time: times[at], ratio: Math.exp(mean(after) - mean(before)) }, left];
  }
  return best && Math.max(best.ratio, 1 / best.ratio) >= CHANGE.ratio ? best : null;
}
