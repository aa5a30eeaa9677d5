// Charts values such as "1,202.0 MiB" or "250ms". /v1/counts reads only plain numbers, so /v1/table computes these.
import { amount, precise } from "../format.js";
import { quoted, tableUrl } from "../search/query-builder.js";

export const AMOUNT = String.raw`-?\d+(?:[,.]\d+)*`;
export const SIZE_UNIT = "[kmgtp]?bytes?|[kmgtp]i?b?|b";
export const TIME_UNIT = "(?:milli|micro|nano)?seconds?|[mun]?secs?|min(?:ute)?s?|hours?|days?|[muµn]?s|[mhd]";
export const POINTS = 200000; // of all series together
const IS_SIZE = new RegExp(`^${AMOUNT} ?(?:${SIZE_UNIT})$`, "i");
const IS_DURATION = new RegExp(`^(?:${AMOUNT} ?(?:${TIME_UNIT}) ?)+$`);
const SCALES = {
  bytes: { B: 1, kB: 1e3, MB: 1e6, GB: 1e9, TB: 1e12, PB: 1e15 },
  seconds: { ns: 1e-9, µs: 1e-6, ms: 1e-3, s: 1, min: 60, h: 3600, d: 86400 },
};
// Each unit in which numbers may be: its scale, its `size` on that scale, and the `names` of fields that state it.
// nginx logs its times in seconds, and the Elastic Common Schema has event.duration in nanoseconds.
const UNITS = {
  nanoseconds: { scale: "seconds", size: 1e-9, names: / ns$|\bnano(?:s|seconds)$|^event duration$/ },
  microseconds: { scale: "seconds", size: 1e-6, names: / us$|\b(?:usecs?|micros|microseconds)$/ },
  milliseconds: { scale: "seconds", size: 1e-3, names: /\b(?:ms|msecs?|millis|milliseconds)$/ },
  seconds: { scale: "seconds", size: 1, names: / s$|\b(?:secs?|seconds)$|^(?:request|upstream \w+) time$/ },
  kilobytes: { scale: "bytes", size: 1e3, names: /\bkb$/ },
  megabytes: { scale: "bytes", size: 1e6, names: /\bmb$/ },
  gigabytes: { scale: "bytes", size: 1e9, names: /\bgb$/ },
  bytes: { scale: "bytes", size: 1, names: /\bbytes\b|\b(?:content length|body size)$/ },
};

/** "bytes" or "seconds" if most of some texts are sizes or durations, else "". */
export function unitOf(texts) {
  const [sizes, durations] = [IS_SIZE, IS_DURATION].map((form) => texts.filter((text) => form.test(text)).length);
  if (Math.max(sizes, durations) <= texts.length / 2) return "";
  return sizes > durations ? "bytes" : "seconds"; // 900m is minutes, unless it stands beside 1.2g
}

/** What `of` is for a field, such as `bytes(rss)`. */
export const measureName = ({ name, unit }) => (unit ? `${unit}(${name})` : name);

/** The inverse of `measureName`. */
export function parseMeasure(of) {
  const [, unit = "", name = of] = of.match(/^(bytes|seconds)\((.+)\)$/) ?? [];
  return { name, unit };
}

/** True if "Chart numbers" has made a field, whose numbers may have commas between their thousands. */
export const isAmount = (name, search) => search.includes(`(?P<${name}>${AMOUNT})`);

/** The words of a field's name in lower case: "http status code" for http.statusCode. */
export function wordsOf(name) {
  const separated = name.replace(/([a-z\d])([A-Z])/g, "$1 $2");
  return separated
    .toLowerCase()
    .replace(/[\s._@/-]+/g, " ")
    .trim();
}

/** The unit that the name of a numeric field states, such as "milliseconds" for took_ms; "" if it states none. */
export function unitInName(name) {
  const words = wordsOf(name);
  if (/\bper\b/.test(words)) return ""; // requests_per_s is a rate, not a duration
  return Object.keys(UNITS).find((unit) => UNITS[unit].names.test(words)) ?? "";
}

/** The `scale` of a unit, "bytes" or "seconds", and its `size` on that scale. Plain numbers have no scale. */
export const scaleOf = (unit) => (Object.hasOwn(UNITS, unit) ? UNITS[unit] : { scale: "", size: 1 });

/**
 * A size or a duration with the symbol that suits it, such as "1.5 s" for 1,500 milliseconds; else the number alone,
 * which is rounded unless it has another `precision`.
 */
export function withUnit(value, unit, precision) {
  const { scale, size } = scaleOf(unit);
  if (!scale || !value) return precise(value, precision);
  const scaled = value * size;
  const symbols = Object.entries(SCALES[scale]);
  const [symbol, symbolSize] = symbols.findLast(([, least]) => Math.abs(scaled) >= least) ?? symbols[0];
  return `${amount(scaled / symbolSize)} ${symbol}`;
}

/** The same, followed by all digits of a sum or a stored value if that hides some: "1.23 s (1,234.56 ms)". */
export function withUnitInFull(value, unit, precision) {
  const short = withUnit(value, unit, precision);
  const { scale, size } = scaleOf(unit);
  if (!scale || !["exact", "float"].includes(precision)) return short;
  const digits = precise(value, precision);
  const significant = (text) => text.replace(/\D/g, "").replace(/^0+|0+$/g, "");
  if (significant(short) === significant(digits)) return short;
  const [symbol] = Object.entries(SCALES[scale]).find(([, symbolSize]) => symbolSize === size);
  return `${short} (${digits} ${symbol})`;
}

/** The response of /v1/table with all rows that a chart needs. */
export async function allPoints(get, view, query, parameters) {
  const table = await get(tableUrl(view, `${query} | limit ${POINTS + 1}`, parameters));
  if (table.rows.length > POINTS)
    throw new Error("Too many points to chart. Choose a longer step, or narrow the search.");
  return table;
}

/** The statistic `stat` and the median, as steps of /v1/counts. Each has the total of `skipped` values. */
export async function quantitySteps(get, view, { step, tz, by, of }, stat) {
  const { name, unit } = parseMeasure(of);
  const value = `${unit || "bytes"}(${quoted(name)})`; // bytes() also reads 1,024
  const dimension = by.startsWith("@") ? by.replace(/^@level$/, "level") : quoted(by);
  const query = `${view.search} | stats ${stat}(${value}), p50(${value}) as median${by && ` by ${dimension}`}`;
  const { rows, skipped, approximate } = await allPoints(get, view, query, step === "all" ? {} : { step, tz });
  const steps = new Map();
  for (const row of rows.filter((cells) => !cells.includes(null))) {
    const time = step === "all" ? view.from : row[0];
    const stats = { [stat]: row.at(-2), p50: row.at(-1) };
    const caveats = { skipped: skipped?.median, approximate: Boolean(approximate) };
    if (!steps.has(time)) steps.set(time, { time, stats, stats_by: Object.create(null), ...caveats });
    if (by) steps.get(time).stats_by[row.at(-3)] = stats;
  }
  return [...steps.values()];
}
