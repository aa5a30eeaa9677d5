// Finds the one change that explains a series, a jump or a steady drift, and chooses the series to draw.
import { amount, between, moment } from "./format.js";

export const SERIES = 8; // drawn at first; as many as there are colours
// Up to 7 series are drawn because they changed, if they have 12 points. So the highest one always stays.
const CHANGED = { series: SERIES - 1, points: 12 };
// The minimum for a shift: factor, standard errors between its level and the usual one, and messages more or fewer.
const SHIFT = { factor: 2, errors: 5, messages: 10 };
// The minimum for a change: points on each side of a jump or within a drift, factor, and share of the variance explained.
const JUMP = { points: 3, factor: 2, explained: 0.8 };
const DRIFT = { points: 10, factor: 1.1, explained: 0.7 };

export const sum = (numbers) => numbers.reduce((total, part) => total + part, 0);
const factorOf = ({ ratio }) => Math.max(ratio, 1 / ratio);

/**
 * The `time` from which a series has changed, the `ratio` of its end to its start, and whether that `isDrift` or a jump.
 * Null unless one such change explains its course, and all values are positive.
 */
export function changeOf(points) {
  const times = [...points.keys()].sort((a, b) => a - b);
  const values = times.map((time) => points.get(time));
  if (values.some((value) => value <= 0)) return null;
  const [jump, drift] = [bestJump(times, values), bestDrift(times, values)];
  const [change, least] = drift.explained > jump.explained ? [drift, DRIFT] : [jump, JUMP];
  return change.explained >= least.explained && factorOf(change) >= least.factor ? change : null;
}

export function changeText(change) {
  const [isUp, since] = [change.ratio > 1, `since about ${moment(change.time)}`];
  if (!change.isDrift)
    return `${isUp ? "↑" : "↓"} ${amount(factorOf(change), 2)}× ${isUp ? "higher" : "lower"} ${since}`;
  return `${isUp ? "↗ rising" : "↘ falling"} ${since}, by ${amount(100 * Math.abs(change.ratio - 1), 2)} %`;
}

export function shiftText({ from, to, isUp }) {
  const period = to ? `about ${between({ from, to })}` : `since about ${moment(from)}`;
  return `${isUp ? "↑ higher" : "↓ lower"} ${period}`;
}

/**
 * The series to draw, in their order: those that changed most, and the first ones. One that became slow need not be
 * among the slowest, nor a new error among the most frequent. If some are left out, a series without a `change` may get
 * a `shift`, which says why it is drawn.
 */
export function notable(series, { areCounts }) {
  if (series.length <= SERIES) return series;
  const timesOf = (points) => [...points.keys()].sort((a, b) => a - b);
  // A count is 0 where only other series have messages. The range cuts the outer steps short, so they are ignored.
  const hasMessages = ([, count]) => count > 0;
  const countedTimes = areCounts && timesOf(new Map(series.flatMap(({ points }) => [...points].filter(hasMessages))));
  const judged = series.map((line) => {
    const times = areCounts ? countedTimes.slice(1, -1) : timesOf(line.points);
    if (times.length < CHANGED.points) return { line, factor: 0 };
    if (line.change) return { line, factor: factorOf(line.change) };
    const values = times.map((time) => line.points.get(time) ?? 0);
    const shift = shiftOf(times, values, 1, areCounts) ?? shiftOf(times, values, -1, areCounts);
    return { line: { ...line, shift }, factor: shift?.factor ?? 0 };
  });
  const weightOf = ({ line }) => (line.change ? 1 : 0); // A slow leak matters more than a high spike.
  const changed = judged
    .filter(({ factor }) => factor > 0)
    .sort((a, b) => weightOf(b) - weightOf(a) || b.factor - a.factor)
    .slice(0, CHANGED.series);
  const chosen = [...new Set([...changed, ...judged])].slice(0, SERIES);
  return judged.filter((candidate) => chosen.includes(candidate)).map(({ line }) => line);
}

/**
 * The period in which values are clearly higher (`sign` 1) or lower (-1) than elsewhere, or null. Unlike `changeOf`, it
 * notices a spike, and a series that appears or stops. The result has `from`, `to` unless it lasts, `isUp` and `factor`.
 */
function shiftOf(times, values, sign, areCounts) {
  const { mean, deviations } = centred(values);
  const { begin, end, excess } = highestSum(deviations.map((deviation) => sign * deviation));
  if (end - begin === values.length || excess <= (areCounts ? SHIFT.messages : 0)) return null;
  const inside = centred(values.slice(begin, end));
  const outside = centred(values.toSpliced(begin, end - begin));
  // A count is measured against its usual noise, because a spike would inflate the variance and so hide itself.
  // Random events have a variance of at least their mean, however even the sample happens to be.
  const variance = areCounts
    ? Math.max(outside.variation / outside.deviations.length, mean)
    : (inside.variation + outside.variation) / (values.length - 2);
  const standardError = Math.sqrt(variance / inside.deviations.length + variance / outside.deviations.length);
  const floor = Math.abs(mean) / 20; // keeps the factor finite if one level is 0
  const factor = factorOf({ ratio: (inside.mean + floor) / (outside.mean + floor) });
  const isClear = factor >= SHIFT.factor && Math.abs(inside.mean - outside.mean) >= SHIFT.errors * standardError;
  if (!isClear) return null;
  // A percentile of a few requests has single outliers, so several steps must agree.
  const halfway = (inside.mean + outside.mean) / 2;
  const agreeing = values.slice(begin, end).filter((value) => sign * (value - halfway) > 0);
  if (!areCounts && agreeing.length < JUMP.points) return null;
  // A period at the very start is the usual level, and what follows it is the shift.
  if (begin === 0) return { from: times[end], isUp: sign < 0, factor };
  return { from: times[begin], to: times[end], isUp: sign > 0, factor };
}

/** The consecutive numbers with the highest sum, by Kadane's algorithm: their `begin`, `end` and sum as `excess`. */
function highestSum(numbers) {
  let best = { begin: 0, end: 0, excess: 0 };
  let run = best;
  numbers.forEach((number, at) => {
    if (run.excess <= 0) run = { begin: at, excess: 0 };
    run = { begin: run.begin, end: at + 1, excess: run.excess + number };
    if (run.excess > best.excess) best = run;
  });
  return best;
}

function centred(values) {
  const mean = sum(values) / values.length;
  const deviations = values.map((value) => value - mean);
  return { mean, deviations, variation: sum(deviations.map((deviation) => deviation ** 2)) };
}

/** The least-squares fit of two constant levels to the logarithms. */
function bestJump(times, values) {
  const { deviations, variation } = centred(values.map(Math.log));
  let best = { explained: 0 };
  let before = sum(deviations.slice(0, JUMP.points));
  for (let at = JUMP.points; at <= values.length - JUMP.points; at += 1) {
    const height = -before / (values.length - at) - before / at;
    const explained = (-height * before) / variation;
    if (explained > best.explained) best = { time: times[at], ratio: Math.exp(height), explained, isDrift: false };
    before += deviations[at];
  }
  return best;
}

/** The least-squares fit of a constant level followed by a slope. x is the time since the slope's start, or 0 before it. */
function bestDrift(times, values) {
  const { mean, deviations, variation } = centred(values);
  let best = { explained: 0 };
  let [sumX, sumXX, sumXY, sumY] = [0, 0, 0, 0]; // over the points after the start, which moves back in time
  for (let at = values.length - 2; at >= 0; at -= 1) {
    const [points, shift] = [values.length - 1 - at, times[at + 1] - times[at]];
    sumY += deviations[at + 1];
    sumXX += 2 * shift * sumX + points * shift ** 2;
    sumX += points * shift;
    sumXY += shift * sumY;
    const slope = sumXY / (sumXX - sumX ** 2 / values.length);
    const [explained, level] = [(slope * sumXY) / variation, mean - (slope * sumX) / values.length];
    const ends = [level, level + slope * (times.at(-1) - times[at])];
    const [first, last] = Math.min(...ends) > 0 ? ends : [values[0], values.at(-1)]; // a line through a curve may cross 0
    if (points >= DRIFT.points && explained > best.explained)
      best = { time: times[at], ratio: last / first, explained, isDrift: true };
  }
  return best;
}
