// Formats numbers, times, texts and commands for display.

const HIDDEN = /[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]/g; // not joiners and marks, which many scripts need
const DATE = {
  year: "numeric",
  month: "2-digit",
  day: "2-digit",
  hour: "2-digit",
  minute: "2-digit",
  second: "2-digit",
};

const ALL_DIGITS = 17; // No float needs more significant digits.
const NOISE = { floatDigits: 15, trustedDigits: 13, fewestDigits: 6, tiny: 1e-9 };

const LOCAL_ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;
const UTC_KEY = "threefold-utc"; // in the local storage

/** Whether times are shown in UTC instead of the browser's time zone. */
export const isUtc = Boolean(localStorage.getItem(UTC_KEY));
const timeZone = isUtc ? "UTC" : undefined;

/** Switch between UTC and local time. The page reloads, because days and the steps of charts begin at other times. */
export function toggleUtc() {
  localStorage.setItem(UTC_KEY, isUtc ? "" : "1");
  location.reload();
}

/** The milliseconds by which the chosen time zone is ahead of UTC at a time. */
export function zoneOffset(time) {
  return isUtc ? 0 : -Math.round(new Date(time).getTimezoneOffset()) * 60000;
}

/** Date and time in the chosen time zone, such as "2026-12-22T06:45:00.000". */
export function wallTime(time) {
  return new Date(new Date(time).getTime() + zoneOffset(time)).toISOString().slice(0, -1);
}

/** A time in RFC 3339 as the chosen zone has it, with its offset at that time: "2027-01-06T00:00:00.000+05:30". */
export function zonedTime(time) {
  const offset = zoneOffset(time);
  const distance = new Date(Math.abs(offset)).toISOString().slice(11, 16);
  return wallTime(time) + (offset ? `${offset < 0 ? "-" : "+"}${distance}` : "Z");
}

/**
 * The inverse of `wallTime`, in RFC 3339. When the clocks go back, an hour occurs twice. The result is then in the
 * first one, unless the time `near` has the offset of the second.
 */
export function fromWallTime(text, near) {
  if (near) {
    const time = Date.parse(`${text}Z`) - zoneOffset(near);
    if (zoneOffset(time) === zoneOffset(near)) return new Date(time).toISOString();
  }
  return new Date(isUtc ? `${text}Z` : text).toISOString();
}

export function number(value) {
  return value.toLocaleString("en");
}

const amountFormats = []; // by significant digits; `toLocaleString` with options would make one for each cell of a table

/** A measured number with about three significant digits; whole digits stay, unless it needs an exponent. */
export function amount(value, digits = 3) {
  if (value && (Math.abs(value) >= 1e21 || Math.abs(value) < 1e-6))
    return value.toLocaleString("en", { notation: "scientific", maximumSignificantDigits: digits });
  const significant = Math.max(digits, Math.abs(value).toFixed().length);
  amountFormats[significant] ??= new Intl.NumberFormat("en", { maximumSignificantDigits: significant });
  return amountFormats[significant].format(value);
}

/**
 * Format a number for the `precision` that a query's outline gives its column: "exact", "float" or "rounded". Only a
 * rounded one is cut to about `digits` significant digits.
 */
export function precise(value, precision, digits) {
  if (precision === "exact") return amount(value, ALL_DIGITS);
  return precision === "float" ? amount(withoutNoise(value), ALL_DIGITS) : amount(value, digits);
}

/** A number with all its digits, for the tooltip of one that `precise` has written. */
export const unrounded = (value, precision) => precise(value, precision === "float" ? precision : "exact");

/** The precision of a statistic of /v1/counts, such as "max" or "p95". */
export const precisionOf = (statistic) => (["sum", "min", "max"].includes(statistic) ? "exact" : "rounded");

/** This is a copy of the rule in scripts/shared/shown_numbers.py, which explains it; a test compares both. */
function withoutNoise(value) {
  const rounded = (digits) => Number(value.toPrecision(digits));
  if (Number.isInteger(value) || rounded(NOISE.trustedDigits) === value) return value;
  for (let digits = NOISE.floatDigits; digits >= NOISE.fewestDigits; digits -= 1) {
    const hasRun = rounded(digits) === rounded(digits - 3);
    if (hasRun && Math.abs(value) < 10 ** (digits - 3)) return rounded(digits);
  }
  return Math.abs(value) < NOISE.tiny ? 0 : rounded(NOISE.floatDigits);
}

export function milliseconds(value) {
  return value === null ? "none" : `${value < 10 ? value.toFixed(1) : Math.round(value)} ms`;
}

export function bytes(value) {
  const units = ["B", "kB", "MB", "GB", "TB"];
  let at = 0;
  for (; value >= 1000 && at < units.length - 1; at += 1) value /= 1000;
  return `${at ? value.toFixed(1) : value} ${units[at]}`;
}

/** The time of day in the chosen time zone. */
export function clock(time) {
  return new Date(time).toLocaleTimeString("en-GB", { timeZone });
}

/** The time of day with milliseconds. */
export function stamp(time) {
  return wallTime(time).split("T")[1];
}

const known = { begin: "", end: "", day: "" }; // the last day that was asked for: making one takes longer than a comparison

/** The day of a time in RFC 3339, such as "Tuesday, 22 December 2026". */
export function dayOf(time) {
  if (time >= known.begin && time < known.end) return known.day;
  const [date] = wallTime(time).split("T");
  known.begin = fromWallTime(`${date}T00:00`);
  known.end = fromWallTime(`${date}T24:00`);
  known.day = new Date(time).toLocaleDateString("en-GB", {
    timeZone,
    weekday: "long",
    day: "numeric",
    month: "long",
    year: "numeric",
  });
  return known.day;
}

const momentFormats = {}; // by their optional parts; `toLocaleString` would make one for each cell of a table

/** Date and time without seconds, such as "22 Dec, 06:45"; with the year and the seconds if they matter. */
export function moment(time, seconds = new Date(time).getSeconds() > 0) {
  const date = new Date(time);
  if (Number.isNaN(date.getTime())) return String(date); // A format would throw.
  const year = date.getFullYear() === new Date().getFullYear() ? undefined : "numeric";
  const parts = `${year} ${Boolean(seconds)}`;
  momentFormats[parts] ??= new Intl.DateTimeFormat("en-GB", {
    timeZone,
    year,
    day: "numeric",
    month: "short",
    hour: "2-digit",
    minute: "2-digit",
    ...(seconds && { second: "2-digit" }),
  });
  return momentFormats[parts].format(date);
}

/** A range in words; the day stands once if both ends have the same. */
export function between({ from, to }) {
  const [begin, end] = [from ? moment(from) : "The start", to ? moment(to) : "now"];
  return `${begin} to ${end.split(",")[0] === begin.split(",")[0] ? end.split(", ")[1] : end}`;
}

/** Date and time in the browser's time zone, with its name. */
export function full(time) {
  if (Number.isNaN(Date.parse(time))) return time;
  return `${new Date(time).toLocaleString("sv-SE", { timeZoneName: "longOffset", fractionalSecondDigits: 3, ...DATE })} (${LOCAL_ZONE})`;
}

/** The name of the chosen time zone, such as Europe/Kyiv. */
export function zone() {
  return timeZone ?? LOCAL_ZONE;
}

/** The time in which a UUIDv7 was made, in the form of RFC 3339. */
export function timeOf(id) {
  return new Date(parseInt(id.replace("-", "").slice(0, 12), 16)).toISOString();
}

/** A text in which control characters, and those that override the direction, are written as escapes. */
export function visible(text) {
  return text.replace(HIDDEN, (found) => {
    const code = found.charCodeAt(0);
    return code < 256 ? `\\x${code.toString(16).padStart(2, "0")}` : `\\u${code.toString(16).padStart(4, "0")}`;
  });
}

/** The time between `time` and `now`, both of the facade's clock. */
export function ago(time, now) {
  const seconds = Math.max(0, Math.round((Date.parse(now) - Date.parse(time)) / 1000));
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} d`;
}

/** A text as one argument of a shell command. */
export function shellWord(text) {
  return /^[\w:/.,-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

/** The curl command that sends a message; the user has to set FACADE_TOKEN if a token is needed. */
export function curl(url, text, withToken) {
  const body = shellWord(JSON.stringify({ msg: text }));
  const token = withToken ? ` -H "Authorization: Bearer $FACADE_TOKEN"` : "";
  return `curl -X POST ${shellWord(url)}${token} -H 'Content-Type: application/json' -d ${body}`;
}
