// Suggests field names, values, stages and recent queries for the end of a partly typed query.
import { jsonOf } from "../requests.js";
import { isBookkeeping } from "../log/bookkeeping-fields.js";
import { LEVELS, NO_LEVEL } from "../chart/level-legend.js";
import { mayHaveStages, plainOutline } from "./query-outline.js";
import { recentQueries } from "./recent-queries.js";
import {
  KIND_GROUPS,
  nameTerm,
  quoted,
  RECORD_VALUES,
  SOURCES,
  SPACED_NAMES,
  urlOf,
  valueTerm,
  withTerm,
} from "./query-builder.js";

const SUGGESTIONS = 10;
const KIND_VALUES = 500; // the most frequent types, frames or kinds are suggested
const RECENT = 3; // queries below other suggestions
const TERM = /(?:"(?:[^"\\]|\\.)*"?|[^\s()"])+/g; // its last quote may still be open
const COMPARISON = /^("(?:[^"\\]|\\.)*"|[^"=!<>~]+)(!=|[<>]=?|=)(.*)$/;

const OPEN_LIST = /([\w.@/-]+)!?=\((?:\s*(?:"(?:[^"\\]|\\.)*"|[^\s,()"]+)\s*,)*\s*([^\s,()]*)$/; // as in `host=(a, b`
const KIND_NAME = /(?<![\w"])@\w*(?:\(\w*\)?)?$/; // a start of `@error(type)`
const KIND_VALUE = /(@(?:error|record)\(\w+\)) ?!?= ?("[^"]*|[^\s"()]*)$/;
const IN_FILTER = { suggestions: [], is_filter: true, fields: [], unfiltered: plainOutline("").places.unfiltered };

const unquoted = (text) => (text.startsWith('"') ? text.replace(/\\(["\\])|"/g, "$1") : text);
const termOf = (name) => (name === "level" ? name : nameTerm(name));

const knownNames = new Set(["level"]);

/** Note the names in a response of /v1/fields, so that they are suggested without waiting for a scan. */
export function rememberNames({ fields }) {
  for (const { name } of fields) knownNames.add(name);
}

/** The names that start with a text, then those with a part that does: `pod` suggests `kubernetes.pod`. */
function namesWith(start, made) {
  const words = (text) => ` ${text.toLowerCase().replace(/[._/-]/g, " ")}`;
  const place = (name) => words(name).indexOf(words(start));
  // A bookkeeping field is suggested only if its own start was typed: `cu` does not mean `__CURSOR`.
  const names = [...new Set([...made, ...knownNames])];
  const bookkeeping = names.filter((name) => isBookkeeping({ name }));
  const usual = names.filter((name) => !bookkeeping.includes(name) && place(name) >= 0);
  const begun = bookkeeping.filter((name) => start && name.toLowerCase().startsWith(start.toLowerCase()));
  const sorted = usual.sort((a, b) => place(a) - place(b));
  return start.startsWith("_") ? [...begun, ...sorted] : [...sorted, ...begun];
}

/** Completes queries for a topic and a time range; `topics` are the names of all. A suggestion has a `text` to replace what was `typed`, or the whole query if it `isRecent`. */
export class Completer {
  constructor({ topic, from, to }, topics) {
    this.range = { topic, from, to };
    this.topics = topics;
    this.request = null; // for the names, which is sent only once
    this.kindValues = new Map(); // by dimension
  }

  async suggest(query, signal) {
    const [typed] = query.match(KIND_NAME) ?? [];
    const kindParts = SPACED_NAMES.filter((name) => typed && name.startsWith(typed));
    const isInPart = kindParts.length > 0 && typed.includes("("); // the server would take it for a function
    const url = `v1/completions?${new URLSearchParams({ q: isInPart ? query.replace(KIND_NAME, "@") : query })}`;
    const next = mayHaveStages(query) ? await jsonOf(url, { signal }) : IN_FILTER;
    const completions = [];
    if (!isInPart)
      completions.push(...(await (next.is_filter ? this.inFilter(query, next, signal) : this.inStage(next))));
    const suffix = next.is_filter ? " = " : next.field_suffix;
    if (suffix !== null) completions.push(...kindParts.map((name) => ({ text: name + suffix, typed })));
    const recent = recentQueries()
      .filter((text) => text !== query && text.toLowerCase().includes(query.toLowerCase()))
      .slice(0, completions.length ? RECENT : SUGGESTIONS);
    return [...completions, ...recent.map((text) => ({ text, isRecent: true }))];
  }

  /** Takes a response of /v1/completions. The server knows the language, and the page adds the stored fields. */
  async inStage({ typed, suggestions, field_suffix: suffix, fields }) {
    const names = [];
    if (suffix !== null) {
      if (!namesWith(typed, fields).length) await this.loadNames();
      names.push(...namesWith(typed, fields).map(termOf), ...SOURCES.filter((name) => name.startsWith(typed)));
    }
    const all = [...names.slice(0, SUGGESTIONS).map((name) => ({ text: name + suffix })), ...suggestions];
    return all.filter(({ text }) => text !== typed).map((suggestion) => ({ ...suggestion, typed }));
  }

  async inFilter(query, { fields, unfiltered }, signal) {
    const [, part, start] = query.match(KIND_VALUE) ?? [];
    if (KIND_GROUPS.includes(part)) return this.valuesOfKinds(part, start, signal);
    if (RECORD_VALUES.includes(part)) {
      const values = await this.values(part, "=", unquoted(start), unfiltered, signal);
      return values.filter((text) => text !== `${start} `).map((text) => ({ text, typed: start }));
    }
    const [, listed, item] = query.match(OPEN_LIST) ?? [];
    if (listed) {
      const values = await this.values(listed, "=", unquoted(item), unfiltered, signal);
      return values.map((text) => ({ text: text.trimEnd(), typed: item })).filter(({ text }) => text !== item);
    }
    const last = query.match(TERM)?.at(-1) ?? "";
    const term = query.endsWith(last) ? last.replace(/^-/, "") : "";
    if (!term) return [];
    const [, name, operator, value] = term.match(COMPARISON) ?? [];
    const suggestions = await (name
      ? this.values(name, operator, unquoted(value), unfiltered, signal)
      : this.names(unquoted(term), fields));
    const typed = value ?? term;
    return suggestions
      .filter((text) => text !== `${typed} `)
      .slice(0, SUGGESTIONS)
      .map((text) => ({ text, typed }));
  }

  /** The values of a dimension that contain a text, so that `Operational` suggests `sqlite3.OperationalError`. */
  async valuesOfKinds(part, typed, signal) {
    if (!this.kindValues.has(part)) {
      const filter = part === "@record(kind)" ? "" : "level>=error"; // Every record has a kind.
      const search = `${filter} | top ${KIND_VALUES} ${part}`;
      const { rows } = await jsonOf(urlOf("table", { ...this.range, search }), { signal });
      this.kindValues.set(part, rows);
    }
    return this.kindValues
      .get(part)
      .filter(([value]) => value !== typed && value.toLowerCase().includes(unquoted(typed).toLowerCase()))
      .slice(0, SUGGESTIONS)
      .map(([value]) => ({ text: `${valueTerm({ value })} `, typed }));
  }

  loadNames() {
    this.request ??= jsonOf(urlOf("fields", this.range, { top: 1 })).then(rememberNames, () => {
      this.request = null;
    });
    return this.request;
  }

  async names(start, made) {
    const loading = this.loadNames();
    const topic = this.topics.length > 0 && "@topic".startsWith(start.replace(/^@?/, "@")) ? ["@topic="] : [];
    const derived = [...SOURCES.filter((name) => start && name.startsWith(start)).map((name) => `${name}=`), ...topic];
    if (!namesWith(start, made).length && !(derived.length && start.startsWith("@"))) await loading;
    return [...namesWith(start, made).map((name) => `${termOf(name)}=`), ...derived];
  }

  async values(name, operator, start, place, signal) {
    if (name === "level") {
      return LEVELS.filter((level) => level !== NO_LEVEL && level.startsWith(start.toLowerCase())).map(
        (level) => `${level} `,
      );
    }
    if (name === "@topic" && this.topics.length) {
      return this.topics.filter((topic) => topic.startsWith(start.toLowerCase())).map((topic) => `${topic} `);
    }
    if (name === "msg" || /[<>]/.test(operator)) return [];
    const subject = [...SOURCES, ...RECORD_VALUES].includes(name) ? name : quoted(unquoted(name));
    const equals = RECORD_VALUES.includes(name) ? " = " : "=";
    const search = start || place.before ? withTerm(place, `${subject}${equals}${start && quoted(start)}*`) : "";
    const { fields } = await jsonOf(
      urlOf("fields", { ...this.range, search }, { name: unquoted(name), top: SUGGESTIONS }),
      { signal },
    );
    return (fields[0]?.values ?? []).map((top) => `${valueTerm(top)} `);
  }
}
