// Reads the series of a chart that is split by a dimension, or shows a statistic of a numeric field.
import { dimensionTerm, urlOf, withTerm } from "./search.js";
import { iso } from "./span.js";

const SERIES = 8; // as many as style.css has colours
const STEP_GROUPS = 200; // requested for each step, so that the groups of the series are nearly always among them
const VALUE_CHARACTERS = 100; // of a field's value, by which the server groups
const CHANGE = { points: 3, ratio: 2, explained: 0.8 }; // least points on each side, factor, and share of the variance

/** All steps of a count. A step without statistics may come in several parts. */
export async function allSteps(get, view, parameters) {
  const steps = [];
  for (let after = ""; after !== null;) {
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
  const stepsOf = (search) => allSteps(get, { ...range, search }, { step: scale.step, tz: scale.tz, by, of, percentiles, top: by && STEP_GROUPS });
  function pointsOf(steps, valueOf) {
    const points = new Map();
    for (const step of steps) {
      const [begin, value] = [scale.beginOf(Date.parse(step.time)), valueOf(step)];
      if (value !== undefined) points.set(begin, (points.get(begin) ?? 0) + value);
    }
    return points;
  }
  const whole = await allSteps(get, range, { step: "all", by, of, percentiles, top: by && SERIES, sort: by && of && stat });
  if (!by) {
    const steps = await stepsOf(view.search);
    const names = whole[0]?.stats ? [...new Set([stat, ...(stat.startsWith("p") ? ["p50"] : [])])] : [];
    return { series: names.map((name, at) => ({ name, kind: `series${at}`, total: whole[0].stats[name], points: pointsOf(steps, (step) => step.stats?.[name]) })) };
  }

  const valueOf = (step, name) => (of ? valueIn(step.stats_by, name)?.[stat] : valueIn(step.by, name));
  const totalOf = (name) => sum(whole.map((part) => valueOf(part, name) ?? 0));
  const known = [...new Set(whole.flatMap((part) => Object.keys((of ? part.stats_by : part.by) ?? {})))];
  const names = known.sort((one, other) => totalOf(other) - totalOf(one)).slice(0, SERIES);
  const terms = names.map((value) => dimensionTerm(by, { value, truncated: [...value].length === VALUE_CHARACTERS }));
  const hasMore = known.length > SERIES || whole.some((part) => part.more_values);
  // The slowest groups may be rare, and so not among the most frequent ones of a step.
  const steps = await stepsOf(of && hasMore && names.length ? withTerm(view.search, `(${terms.join(" OR ")})`) : view.search);
  const series = names.map((name, at) => {
    const points = pointsOf(steps, (step) => valueOf(step, name));
    return { name, term: terms[at], kind: by === "@level" ? name : `series${at}`, total: of ? totalOf(name) : sum([...points.values()]), points };
  });
  const rest = pointsOf(of ? [] : steps, (step) => step.messages - sum(names.map((name) => valueOf(step, name) ?? 0)));
  const total = sum([...rest.values()]);
  if (total) series.push({ name: hasMore ? "all others" : "no value", kind: "other", total, points: rest });
  const isShort = (step) => step.more_values && names.some((name) => valueOf(step, name) === undefined);
  return { series, hasMore, approximate: [...whole, ...steps].some((step) => step.approximate) || steps.some(isShort) };
}

/** The `time` from which a series stays higher or lower by a `ratio`; null unless one such change explains its course. */
export function changeOf(points) {
  const times = [...points.keys()].sort((one, other) => one - other);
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
