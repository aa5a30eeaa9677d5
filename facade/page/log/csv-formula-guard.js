// Guards CSV against formulas. This is a copy of the rules in scripts/shared/safe_csv.py; a test compares both.
const SIGN = "[=+\\-@＝＋－＠﹦﹢﹣﹫]"; // starts a formula, also in its wide and small forms
const BREAK = "[,;\\t-\\r\\x1c-\\x1e\\x85\\u2028\\u2029]"; // ends a cell or a row in some spreadsheet
const SKIPPED = '[\\s"\\p{Cc}\\p{Cf}]'; // a spreadsheet may drop it from the start of a cell
const FORMULA = new RegExp(`^(?:[\\t\\r]|${SKIPPED}*${SIGN})`, "u");
// A spreadsheet that splits at semicolons or tabs does not see our quotes, so a cell may start inside a value.
const INNER_FORMULA = new RegExp(`${BREAK}(?:(?!${BREAK})${SKIPPED})*(?=${SIGN})`, "gu");
const PROSE = / [+\-@]/y; // a blank and a sign, as in "a, -b"
const LINK = / \+https?:\/\//y; // as in the user agents of crawlers
const NUMBER = /^[-+]?\d+(\.\d+)?([eE][-+]?\d+)?$/;
const OWN_COLUMN = /^@(time|service|host|level|topic|pattern|(record|error)\([a-z_]+\)|shape\([\p{L}\p{N}_.@/:-]+\))$/u;

/** True for a name that the query language gives, such as `@time`. Programs look for it, and it runs nothing. */
export function isOwnColumn(name) {
  return OWN_COLUMN.test(name);
}

/** The text of a cell with a ' before anything that could run as a formula, wherever a spreadsheet splits the line. */
export function guarded(text) {
  const lastCall = Math.max(text.lastIndexOf("("), text.lastIndexOf("|"));
  function hasAt(pattern, place) {
    pattern.lastIndex = place;
    return pattern.test(text);
  }
  const inner = text.replace(INNER_FORMULA, (gap, start) => {
    const sign = start + gap.length;
    const isProse = hasAt(LINK, sign - 1) || (hasAt(PROSE, sign - 1) && lastCall < sign);
    return isProse ? gap : `${gap}'`;
  });
  return (FORMULA.test(text) && !NUMBER.test(text) ? "'" : "") + inner;
}
