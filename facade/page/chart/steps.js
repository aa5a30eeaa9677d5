// Finds the bounds of time steps in the page's zone. A step is a duration such as "5m", or "week" or "month".
// This is a copy of `step_at` in common/query/grouping/time_buckets.py. A test compares the charts with the
// server's tables.
import { durationMs } from "../durations.js";
import { fromWallTime, zoneOffset } from "../format.js";

const HOUR_MS = 36e5;
const WEEK_MS = durationMs("1w");
const FIRST_MONDAY = Date.UTC(1970, 0, 5);
const FIXED_DATE = Date.UTC(2025, 0, 1); // whose offset aligns the steps of up to an hour

/** The usual length of a step in milliseconds; 0 if the text is none. */
export function lengthOf(step) {
  if (step === "week") return durationMs("1w");
  return durationMs(step === "month" ? "30d" : step);
}

/** The time at which the page's clock shows `wall`, which is written as if it were in UTC. */
const timeAt = (wall) => Date.parse(fromWallTime(new Date(wall).toISOString().slice(0, -1)));

/** Return a function that gives the begin of a step from its number. Number 0 is about the start of 1970. */
function numbered(step) {
  if (step === "month") return (number) => timeAt(Date.UTC(1970, number));
  if (step === "week") return (number) => timeAt(FIRST_MONDAY + number * WEEK_MS);
  const length = lengthOf(step);
  if (length > HOUR_MS) return (number) => timeAt(number * length); // so a day may have 23 or 25 hours
  // Short steps ignore daylight saving time, so that the repeated hour has steps of its own.
  const offset = zoneOffset(FIXED_DATE) % length;
  return (number) => number * length - offset;
}

/** The `times` at which the steps from `first` to `last` begin, and the `end` of the last step. */
export function stepsBetween(first, last, step) {
  const beginOf = numbered(step);
  let number = Math.floor(first / lengthOf(step)); // a guess, which the zone and the calendar may move either way
  while (beginOf(number) > first) number -= 1;
  while (beginOf(number + 1) <= first) number += 1;
  const times = [];
  let time = Math.max(beginOf(number), 0);
  do {
    times.push(time);
    number += 1;
    time = beginOf(number);
  } while (time <= last);
  return { times, end: time };
}
