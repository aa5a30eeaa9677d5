// Writes queries and the URLs that carry them. Only the server parses and evaluates a query.
import { NO_LEVEL } from "./levels.js";

const VALUE_CHARACTERS = 500; // a longer value is searched for by its start
const TOKEN = /(?:"(?:[^"\\]|\\.)*"|\S)+/g;
const ESCAPES = { '"': '\\"', "\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t" };

/** The URL of a request about the messages of a view. The list, bars, fields and downloads all use it. */
export function urlOf(resource, { search, levels = [], from, to }, more = {}) {
  const anyLevel = levels.map((level) => (level === NO_LEVEL ? "-level=*" : `level=${level}`)).join(" OR ");
  const parameters = [["q", search], ["q", anyLevel], ...Object.entries({ from, to, ...more })];
  return `v1/${resource}?${new URLSearchParams(parameters.filter(([, value]) => value))}`;
}

export function quoted(text) {
  const escape = (character) => ESCAPES[character] ?? `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return `"${text.replace(/["\\\p{Cc}\u202a-\u202e]/gu, escape)}"`;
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

/** The query that also requires, or excludes, the value of a field. The opposite term is dropped where that is safe. */
export function narrowed(search, field, exclude) {
  const term = `${nameTerm(field.name)}=${valueTerm(field)}`;
  const added = exclude ? `-${term}` : term;
  const syntax = search.replace(/"(?:[^"\\]|\\.)*"/g, '""');
  if (/\bOR\b/.test(syntax.replace(/^\([^()]*\)/, ""))) return `(${search}) ${added}`;
  if (/\b(AND|NOT)\b|[()]/.test(syntax)) return `${search} ${added}`;
  const others = (search.match(TOKEN) || []).filter((token) => token !== term && token !== `-${term}`);
  return [...others, added].join(" ");
}
