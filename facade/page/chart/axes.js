// Chooses round values and times for the axes and the grid of a chart. A tick's `place` is from 0 to 1.
import { amount, moment, zoneOffset } from "../format.js";
import { stepsBetween } from "./steps.js";
import { scaleOf, withUnit } from "./values-with-units.js";

const INTERVALS = 4; // of the value axis; rounding may add one
const TICK_PX = 110; // between two times
const DAY_MS = 864e5;
const TICKS = [
  1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200, 86400, 172800, 604800, 1209600,
  2592000, 7776000,
]; // s

/** An axis that includes 0 and all values: its `ticks`, the `highest` value, and `placeOf` a value. */
export function valueAxis(values, unit) {
  const [lowest, highest] = [Math.min, Math.max].map((pick) => values.reduce((a, b) => pick(a, b), 0));
  const rough = Math.max(highest / INTERVALS - lowest / INTERVALS, values.every(Number.isInteger) ? 1 : 1e-300);
  const interval = roundInterval(rough, unit);
  const first = Math.floor(lowest / interval);
  const count = Math.max(Math.ceil(highest / interval) - first, 1);
  const ticks = Array.from({ length: count + 1 }, (_, at) => ({
    text: short((first + at) * interval, unit),
    place: at / count,
  }));
  return { ticks, highest, placeOf: (value) => (value / interval - first) / count };
}

/** Round times between two others, in the page's time zone, for a width in pixels. */
export function timeTicks(begin, end, width) {
  const rough = (end - begin) / 1000 / Math.max(Math.floor(width / TICK_PX), 4);
  const length = 1000 * (TICKS.find((seconds) => seconds >= rough) ?? Math.ceil(rough / TICKS.at(-1)) * TICKS.at(-1));
  const ticks = stepsBetween(begin, end, `${length}ms`).times.map((time) => {
    const local = time + zoneOffset(time);
    const text =
      local % DAY_MS === 0 || length >= DAY_MS
        ? moment(time, false).split(",")[0]
        : new Date(local).toISOString().slice(11, length < 60000 ? 19 : 16);
    return { text, place: (time - begin) / (end - begin) };
  });
  return ticks.filter(({ place }) => place > 0.02 && place < 0.95);
}

/** The first round distance between ticks from `rough` on. A long duration is round on the clock, as 2 minutes are. */
function roundInterval(rough, unit) {
  const { scale, size } = scaleOf(unit);
  const isLongDuration = scale === "seconds" && rough * size > 10;
  const seconds = isLongDuration && TICKS.find((tick) => tick >= rough * size);
  if (seconds) return seconds / size;
  const power = 10 ** Math.floor(Math.log10(rough));
  return power * ([1, 2, 5].find((factor) => factor * power >= rough) ?? 10);
}

function short(value, unit) {
  if (unit) return withUnit(value, unit);
  const size = Math.abs(value);
  return size >= 1e3 && size < 1e15 ? value.toLocaleString("en", { notation: "compact" }) : amount(value);
}
