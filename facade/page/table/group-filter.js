// Narrows a table to some of its groups, so that a chart need not read the points of thousands of others.
import { literalPattern, quoted } from "../search/query-builder.js";

const QUERY_CHARACTERS = 3800; // A query has up to 4,000, and a `limit` still follows.
const PATTERN_CHARACTERS = 500; // A regular expression has up to 1,000, and its compiled size is limited too.
const VALUE_CHARACTERS = { least: 6, most: 100 };
const SYNTAX_SHARE = 0.2; // of a filter, for its names and operators

/**
 * The query with filters that keep all `groups`, each of which has its `values` in the `columns`. Other groups may pass
 * too: each column is tested alone, and a long value only by its end.
 */
export function narrowedTo(query, columns, groups) {
  const testable = columns
    .map(({ name, kind }, at) => ({ name, kind, values: [...new Set(groups.map(({ values }) => values[at]))] }))
    // A filter would test the elements of an array, and not its text.
    .filter(({ kind, values }) => kind === "text" && values.length && !values.some((value) => value?.startsWith("[")));
  let narrowed = query;
  // A filter on the column with the most values probably excludes the most groups, so it gets its room first.
  for (const { name, values } of testable.sort((a, b) => b.values.length - a.values.length)) {
    const room = (1 - SYNTAX_SHARE) * (QUERY_CHARACTERS - narrowed.length);
    const share = Math.min(room / values.length - "^$|".length, VALUE_CHARACTERS.most);
    if (share < VALUE_CHARACTERS.least) continue;
    const longer = `${narrowed} | where ${filterFor(name, values, share)}`;
    if (longer.length <= QUERY_CHARACTERS) narrowed = longer;
  }
  return narrowed;
}

/** A filter for any of some values. It has regular expressions, because a query may have only 100 terms. */
function filterFor(name, values, share) {
  const patterns = [];
  for (const value of values.filter((text) => text !== null)) {
    const ending = endingOf(value, share);
    if (patterns.length && patterns.at(-1).length + ending.length < PATTERN_CHARACTERS)
      patterns.push(`${patterns.pop()}|${ending}`);
    else patterns.push(ending);
  }
  const terms = patterns.map((pattern) => `${quoted(name)}~"(?-i)${pattern}"`);
  return [...terms, ...(values.includes(null) ? [`-${quoted(name)}=*`] : [])].join(" OR ");
}

/** The regular expression for a value, or for as much of its end as fits into some characters. */
function endingOf(value, characters) {
  let pattern = "";
  for (const character of [...value.normalize()].reverse()) {
    const longer = literalPattern(character) + pattern;
    if (longer.length > characters) return `${pattern}$`;
    pattern = longer;
  }
  return `^${pattern}$`;
}
