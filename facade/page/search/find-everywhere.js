// "Find everywhere": the query for a value, whatever field or text it is in.
import { quoted } from "./query-builder.js";

const VALUE_CHARACTERS = 500; // a longer value is searched for by its start
const IDS = 3; // that are offered from one text
const ID =
  /\b(?=[\w-]*\d)(?:[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}|[\da-f]{8,}|[a-z]+[-_](?=[a-z]*\d)[a-z\d]{4,})\b/gi;

/** The words of a text that look like the id of a request. */
export function idsIn(text) {
  return [...new Set(text.slice(0, 2000).match(ID))].slice(0, IDS);
}

/** A phrase also finds an equal stored number. Digits stay bare, so that they are not found inside longer numbers. */
export function everywhere({ value }) {
  const start = [...value].slice(0, VALUE_CHARACTERS).join("");
  return start === value && /^\d+$/.test(value) ? value : quoted(start);
}
