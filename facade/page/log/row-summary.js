// Shortens a message for its row: removes a repeated time and level, and shows JSON as name=value pairs.
import { LEAD_CHARACTERS, linesOf, mainLine, summaryOf } from "./highlighted-text.js";
import { anyOf, isSameTime, TIME } from "./timestamps.js";

const HEAD_CHARACTERS = 200; // of a line, in which its time and level are looked for
const MATCH_CHARACTERS = 12; // of a late match stay in sight, which is enough to recognise an id
const REPEATS = 3; // a program's time and level, and the time that syslog adds
const EVENT_CHARACTERS = 50000; // longer JSON stays as it is, so that scrolling is fast

const TIME_NAME = "@?(?:t|ts|time|timestamp)";
const LEVEL_NAME = "(?:log.)?(?:level(?:name)?|lvl|severity(?:_text)?)";
const LEVEL_WORDS = {
  fatal: "fatal|ftl|critical|crit|panic|emerg",
  error: "error|erro|err|severe",
  warn: "warning|warn|wrn",
  info: "info|inf|notice",
  debug: "debug|debu|dbg",
  trace: "trace|trc",
};
const GAP = String.raw`(?::\s*|\s+(?:[-|]\s+)?|\||(?=\[))`;
// What may stand before them: a thread in brackets, a logger before a dash, the client in an access log, a syslog tag.
const LEADS = [/(?:\[[^\]]*\] *)*/, /\S+ [-|] /, /\S+ - \S+ /, /\S+ \S+\]: /];
const CODES = /(?:(?![A-Za-z]+:? )\S+ +){1,5}/; // or a few tokens that are not words, such as 1:M, main.go:12 or id=7
const HEADER = `(?<=^${anyOf(...LEADS, CODES)})`;
// The error logs of Apache and nginx put their process and connection before what they say.
const PROCESS_HEADER = /^(?:\[\w*:\w+\] \[pid [^\]]+\] (?:\[client [^\]]+\] )?|\d+#\d+: (?:\*\d+ )?)/;

/** For each level, and "" for none: matches a time or that level in the header of a line. */
const REPEATED = Object.fromEntries(
  [["", "(?!)"], ...Object.entries(LEVEL_WORDS)].map(([level, words]) => {
    const [upper, anyCase] = [`(?:${words.toUpperCase()})`, `(?:${words}|${words.toUpperCase()})`];
    const forms = [
      TIME,
      upper,
      String.raw`${anyCase}(?=[:\t])`, // "error reading the file" is a sentence
      String.raw`\[ *(?:${TIME}(?: ${upper})?|${anyCase}) *\]`,
      String.raw`\[${TIME}: ${upper}/[\w-]+\]`, // Celery
      String.raw`[A-Z], \[${TIME} #\d+\] +${upper} --(?: :)?`, // Ruby
      `${TIME_NAME}="?${TIME}"?`,
      `${LEVEL_NAME}="?${anyCase}"?`,
    ];
    if (level)
      forms.push(String.raw`\[(?:${level[0].toUpperCase()}|${level[0].toUpperCase()}${level.slice(1)}(?:ing)?)\]`);
    if (level === "info") forms.push("LOG(?=:)"); // PostgreSQL
    return [level, new RegExp(String.raw`${HEADER}(?:${forms.join("|")})${GAP}(?=\S)`)];
  }),
);
const [IS_TIME_NAME, IS_LEVEL_NAME] = [TIME_NAME, LEVEL_NAME].map((name) => new RegExp(`^${name}$`, "i"));
const IS_TIME = new RegExp(String.raw`^(?:${TIME}|\d{10}[\d.]*)$`);
const IS_LEVEL_WORD = new RegExp(`^(?:${Object.values(LEVEL_WORDS).join("|")})$`, "i");

export const isLevelWord = (word) => IS_LEVEL_WORD.test(word);

/** Remove the message's time, level and process id from the start of a line, unless the search matched there. */
export function withoutRepeats(line, { level, time }) {
  let { parts } = line;
  let kept = 0; // characters, up to the end of a time that is not the message's
  for (let removed = 0; removed < REPEATS; removed += 1) {
    const head = parts
      .map(({ text }) => text)
      .join("")
      .slice(kept, HEAD_CHARACTERS);
    const repeat = REPEATED[level ?? ""].exec(head);
    if (!repeat) break;
    const [begin, end] = [kept + repeat.index, kept + repeat.index + repeat[0].length];
    if (sliced(parts, begin, end).some(({ isMatch }) => isMatch)) break;
    if (/\d/.test(repeat[0]) && !isSameTime(repeat[0], time)) kept = end;
    else parts = [...sliced(parts, 0, begin), ...sliced(parts, end, Infinity)];
  }
  const [header] = PROCESS_HEADER.exec(parts[0]?.isMatch ? "" : (parts[0]?.text ?? "")) ?? [""];
  return { ...line, parts: sliced(parts, header.length, Infinity) };
}

/** A closed row's line: what the message says, and then its first match if that is elsewhere in `lines` or `wrapper`. */
export function closedLine(lines, wrapper, message, characters) {
  const all = [...lines, ...wrapper];
  const matches = all.flatMap(({ parts }) => parts.filter(({ isMatch }) => isMatch));
  const [main] = summaryOf([mainLine(lines)], Infinity, characters);
  const line = withCause(main, message, matches);
  if (!matches.length || line.parts.some(({ isMatch }) => isMatch)) return line;
  const [{ parts }] = summaryOf(all, 0);
  return { parts: [...line.parts, { text: parts[0].text.startsWith("…") ? " " : " … " }, ...parts] };
}

/**
 * Divides a line before the word with its first match, unless that lies within `width` characters. The `start` gets
 * all the room of a row, except for the `reserved` characters of the `rest`.
 */
export function dividedAtMatch({ parts }, width) {
  const at = parts.findIndex(({ isMatch }) => isMatch);
  if (at < 0) return null;
  const lead = parts
    .slice(0, at)
    .map(({ text }) => text)
    .join("");
  if (lead.length <= width) return null;
  const [label] = lead.slice(-LEAD_CHARACTERS).match(/ \S*$/) ?? [""]; // such as " request_id="
  const cut = lead.length - label.length;
  const rest = sliced(parts, cut, Infinity);
  const reserved = label.length + Math.min(parts[at].text.length, MATCH_CHARACTERS) + " …".length;
  return { start: { parts: sliced(parts, 0, cut) }, rest: { parts: rest }, reserved };
}

/** Put the message's root cause in front of a collapsed row's line, unless the line has it already. */
export function withCause(line, { error }, matches = line.parts.filter(({ isMatch }) => isMatch)) {
  const text = line.parts.map((part) => part.text).join("");
  if (!error || text.includes(error.summary)) return line;
  const words = new Set(matches.map((part) => part.text));
  const [{ parts }] = linesOf(error.summary, rangesOf([...words], error.summary));
  const end = text.length - (text.endsWith(error.line) ? error.line.length : 0);
  const rest = text.slice(0, end).replace(/[: ]+$/, "");
  if (error.summary.includes(rest.trim())) return { parts };
  return { parts: [...parts, { text: " · " }, ...sliced(line.parts, 0, rest.length)] };
}

/** True if a field only repeats the time or the level of its row. */
export function isRepeat({ name, value, matches }, { level, time }) {
  if (IS_LEVEL_NAME.test(name)) return Boolean(LEVEL_WORDS[level]?.split("|").includes(value.toLowerCase()));
  return IS_TIME_NAME.test(name) && IS_TIME.test(value) && isSameTime(value, time) && !matches?.length;
}

/**
 * The members of a JSON object like fields, with dotted names and the matches first. It is empty for any other text,
 * and if no member shows why the search matched.
 */
export function membersOf(text, message, matches = []) {
  if (!text.startsWith("{") || text.length > EVENT_CHARACTERS) return [];
  let pairs;
  try {
    pairs = flattened(JSON.parse(text, (_, value, context) => (typeof value === "number" && context?.source) || value));
  } catch {
    return [];
  }
  const characters = [...text];
  const words = [...new Set(matches.map((range) => characters.slice(...range).join("")))];
  const members = pairs
    .map(([name, value]) => ({ name, value, matches: rangesOf(words, value) }))
    .filter((member) => member.matches.length || !isRepeat(member, message))
    .sort((a, b) => !a.matches.length - !b.matches.length);
  return words.length && !members[0]?.matches.length ? [] : members;
}

/** Members as one line of `name=value`. `isWhole` chooses those whose value is not shortened. */
export function lineOfMembers(members, isWhole) {
  const parts = members.flatMap((member, at) => {
    const lines = linesOf(member.value || '""', member.matches);
    const shown = isWhole(member) ? lines : summaryOf(lines, 0);
    return [
      { text: `${at ? " " : ""}${member.name.replaceAll("\n", "\\n")}=`, colour: "dim", weight: "" },
      ...shown.flatMap((line, row) => (row ? [{ text: "\n" }, ...line.parts] : line.parts)),
    ];
  });
  return { parts };
}

function flattened(object, prefix = "") {
  return Object.entries(object).flatMap(([name, value]) => {
    if (typeof value === "string") return [[prefix + name, value]];
    if (value && Object.keys(value).length) return flattened(value, `${prefix}${name}.`);
    return [[prefix + name, JSON.stringify(value)]];
  });
}

/** The first occurrence of each word, in code points as the server counts them. */
function rangesOf(words, text) {
  return words
    .filter((word) => text.includes(word))
    .map((word) => [0, word.length].map((offset) => [...text.slice(0, text.indexOf(word) + offset)].length))
    .sort(([a], [b]) => a - b);
}

/** Like String.slice, for the parts of a line. */
function sliced(parts, begin, end) {
  let offset = 0;
  return parts.flatMap((part) => {
    const text = part.text.slice(Math.max(begin - offset, 0), Math.max(end - offset, 0));
    offset += part.text.length;
    return text ? [{ ...part, text }] : [];
  });
}
