// Writes queries and the URLs that carry them. Only the server parses and evaluates a query.
import { NO_LEVEL } from "../chart/level-legend.js";
import { BROWSER, ENVIRONMENT, RELEASE, ROUTE, STATUS, TRACE, USER } from "../record-values.js";

export const SOURCES = ["@service", "@host"]; // the server derives them from the fields of each shipper
export const KIND_GROUPS = ["@record(kind)", "@error(type)", "@error(frame)", "@error(kind)"]; // these have few values
export const RECORD_GROUPS = [ENVIRONMENT, RELEASE, STATUS]; // the server derives them from fields; they have few values
export const RECORD_VALUES = [...RECORD_GROUPS, USER, TRACE, ROUTE, BROWSER];
export const KIND_PARTS = [...KIND_GROUPS, "@error(message)"];
export const SPACED_NAMES = [...KIND_PARTS, ...RECORD_VALUES]; // the page writes blanks around their operator
const VALUE_CHARACTERS = 500; // a longer value is searched for by its start
const COUNTED_CHARACTERS = 100; // Counts and alerts group by this much of a value.
const WORD = /(?:"(?:[^"\\]|\\.)*"|\S)+/.source;
const TOKEN = new RegExp(`${WORD}(?: (?:[=!<>]=|!~|[=~<>]) ${WORD})?`, "g"); // a term, with or without spaces
const ESCAPES = { '"': '\\"', "\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t" };

/** The filter for any of some levels; "" for none. */
export function levelFilter(levels) {
  return levels.map((level) => (level === NO_LEVEL ? "-level=*" : `level=${level}`)).join(" OR ");
}

/** The URL of a request about the messages of a view. The list, bars, fields and downloads all use it. */
export function urlOf(resource, view, more = {}) {
  return requestUrl(resource, [view.search, levelFilter(view.levels ?? [])], view, more);
}

/** The URL of a table query, within the topic, levels and time of a view. */
export function tableUrl(view, query, more = {}) {
  return requestUrl("table", [levelFilter(view.levels ?? []), query], view, more);
}

function requestUrl(resource, queries, { topic, from, to }, more) {
  const parameters = [...queries.map((query) => ["q", query]), ...Object.entries({ topic, from, to, ...more })];
  return `v1/${resource}?${new URLSearchParams(parameters.filter(([, value]) => value))}`;
}

export function quoted(text) {
  const escaped = (character) => ESCAPES[character] ?? `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return `"${text.replace(/["\\\p{Cc}\u202a-\u202e]/gu, escaped)}"`;
}

/** The name of a stored field in a query. Without quotes, `level` is the normalised level and `msg` the text. */
export function nameTerm(name) {
  return /^[A-Za-z_][\w.]*$/.test(name) && !/^(level|msg|and|or|not)$/i.test(name) ? name : quoted(name);
}

/** A value in a query; `truncated` says that only its start is known. */
export function valueTerm({ value, truncated }) {
  const characters = [...String(value)];
  const text = characters.slice(0, VALUE_CHARACTERS).join("");
  if (truncated || characters.length > VALUE_CHARACTERS) return `${quoted(text)}*`;
  return /^[\w.:/@-]+$/.test(text) && !/^(AND|OR|NOT)$/.test(text) ? text : quoted(text);
}

/** The term for the value of a field. */
export function fieldTerm(field) {
  return `${nameTerm(field.name)}=${valueTerm(field)}`;
}

/**
 * The `term` for a value, so that it finds none of the other `values`. Counts keep `ACME` and `acme` apart, but `=`
 * finds both, so it then gives way to a regular expression that minds the case.
 */
export function distinctTerm(term, value, values) {
  const isTwin = (other) => other !== value && String(other).toLowerCase() === String(value).toLowerCase();
  const written = [valueTerm({ value }), quoted(String(value))].find((text) => term.endsWith(text));
  if (!written || /^@(pattern=|shape\()/.test(term) || !values.some(isTwin)) return term;
  const name = term.slice(0, -written.length).replace(/ ?= ?$/, "");
  return `${name}~"(?-i)^${literalPattern(String(value))}$"`;
}

/** The regular expression that matches a text, as it stands between the quotes of a query. */
export function literalPattern(text) {
  return text
    .replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")
    .replace(/["\p{Cc}\u202a-\u202e]|\\\\/gu, (found) => `\\x{${found.charCodeAt(0).toString(16)}}`);
}

/** False if `by` would refuse the name of a field, or take it for something else. */
export function isDimension(name) {
  return !/[,"]|^@(level$|pattern$|topic$|shape\(|error\(|record\()/.test(name);
}

/** Like `dimensionTerm`, for a group of a count or an alert, whose value the server may have truncated. */
export function groupTerm(dimension, value) {
  const truncated = [...value].length === COUNTED_CHARACTERS && !KIND_PARTS.includes(dimension);
  return dimensionTerm(dimension, { value, truncated });
}

/** The term for a value of any dimension but `@pattern`; "" for the first of several fields. */
export function dimensionTerm(dimension, group) {
  if (dimension.includes(",")) return "";
  if (dimension === "@level") return `level=${group.value}`;
  if (KIND_PARTS.includes(dimension)) return `${dimension} = ${quoted(group.value)}`;
  if (RECORD_VALUES.includes(dimension)) return `${dimension} = ${valueTerm(group)}`;
  if (["@topic", ...SOURCES].includes(dimension)) return `${dimension}=${valueTerm(group)}`;
  return dimension.startsWith("@shape(")
    ? `${dimension}=${quoted(group.value)}`
    : fieldTerm({ ...group, name: dimension });
}

/** The query that also requires, or excludes, a term. `place` is one of the `places` of its outline. */
export function withTerm(place, term, exclude) {
  return withTerms({ ...place, filter: narrowed(place.filter, term, exclude) }, []);
}

/** The query that also requires some terms. If there are none, `filter` must not be empty. */
export function withTerms({ before, filter, after }, terms) {
  const condition = terms.reduce((text, term) => narrowed(text, term), filter);
  return `${before}${condition}${after}`.trim();
}

/** Add a term or its negation to a filter. An existing copy or opposite is dropped, unless the filter has operators. */
function narrowed(filter, term, exclude) {
  const added = exclude ? `-${term}` : term;
  const syntax = filter
    .replace(/"(?:[^"\\]|\\.)*"/g, '""')
    .replace(/@shape\([^()]*\)|@(?:error|record)\(\w+\)/g, "name");
  if (/\bOR\b/.test(syntax.replace(/^\([^()]*\)/, ""))) return `(${filter}) ${added}`;
  if (/\b(AND|NOT)\b|[()]/.test(syntax)) return `${filter} ${added}`;
  const unspaced = (text) => text.replace(/^(\S+) = /, "$1=");
  const replaced = [term, `-${term}`].map(unspaced);
  const others = (filter.match(TOKEN) || []).filter((token) => !replaced.includes(unspaced(token)));
  return [...others, added].join(" ");
}
