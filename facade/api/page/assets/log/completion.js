// Suggests field names and values for the end of a partly typed query.
import { jsonOf } from "./access.js";
import { LEVELS, NO_LEVEL } from "./levels.js";
import { nameTerm, quoted, urlOf, valueTerm } from "./search.js";

const SUGGESTIONS = 10;
const TERM = /(?:"(?:[^"\\]|\\.)*"?|[^\s()"])+/g; // its last quote may still be open
const COMPARISON = /^("(?:[^"\\]|\\.)*"|[^"=!<>~]+)(!=|[<>]=?|=)(.*)$/;

const unquoted = (text) => (text.startsWith('"') ? text.replace(/\\(["\\])|"/g, "$1") : text);

/** Completes queries for a time range. A suggestion has a `text` to replace what was `typed`, and a count of `messages`. */
export class Completer {
  constructor({ from, to }) {
    this.range = { from, to };
    this.fields = null; // a promise, since the names are requested only once
  }

  async suggest(query, signal) {
    const last = query.match(TERM)?.at(-1) ?? "";
    const term = query.endsWith(last) ? last.replace(/^-/, "") : "";
    if (!term) return [];
    const [, name, operator, value] = term.match(COMPARISON) ?? [];
    const suggestions = await (name ? this.values(name, operator, unquoted(value), signal) : this.names(unquoted(term)));
    const typed = value ?? term;
    return suggestions.filter(({ text }) => text !== `${typed} `).slice(0, SUGGESTIONS).map((one) => ({ ...one, typed }));
  }

  /** Names that start with a text, then those with a part that does: `pod` suggests `kubernetes.pod`. */
  async names(start) {
    this.fields ??= jsonOf(urlOf("fields", this.range, { top: 1 })).catch(() => {
      this.fields = null;
      return { fields: [] };
    });
    const stored = (await this.fields).fields.filter(({ name }) => name !== "level");
    const all = [{ name: "level", text: "level=" }, ...stored.map((field) => ({ ...field, text: `${nameTerm(field.name)}=` }))];
    const words = (text) => ` ${text.toLowerCase().replace(/[._/-]/g, " ")}`;
    const place = ({ name }) => words(name).indexOf(words(start));
    return [...all.filter((field) => place(field) === 0), ...all.filter((field) => place(field) > 0)];
  }

  async values(name, operator, start, signal) {
    if (name === "level") {
      return LEVELS.filter((level) => level !== NO_LEVEL && level.startsWith(start.toLowerCase())).map((level) => ({ text: `${level} ` }));
    }
    if (name === "msg" || /[<>]/.test(operator)) return [];
    const search = start && `${quoted(unquoted(name))}=${quoted(start)}*`;
    const { fields } = await jsonOf(urlOf("fields", { ...this.range, search }, { name: unquoted(name), top: SUGGESTIONS }), { signal });
    return (fields[0]?.values ?? []).map((top) => ({ text: `${valueTerm(top)} `, messages: top.messages }));
  }
}
