// Keeps the page's state in the URL, so that a link shows the same thing.
import { useEffect, useState } from "preact/hooks";
import { durationMs } from "../durations.js";
import { serverNow } from "../requests.js";
import { iso } from "../chart/default-range.js";
import { LEVELS } from "../chart/level-legend.js";

export const STATISTICS = ["p50", "p90", "p95", "p99", "mean", "max", "sum"];
export const LIST = { compare: false, changes: false, patterns: false, errors: false }; // the display without another view
const USUAL_STATISTIC = "p95";
const CHOICES = {
  levels: LEVELS,
  level: LEVELS,
  stat: STATISTICS,
  order: ["asc", "desc"],
  view: ["list", "table", "changes", "errors", "patterns", "compare"],
};
const INCLUDED = { error: "fatal", debug: "trace" }; // by `level`, which a saved search may have in its view

/** True if a display shows the messages or their table. */
export const showsList = (display) => !Object.keys(LIST).some((name) => display[name]);

/** True if a view selects some of the messages, so that they can be compared with the others. */
export const hasQuery = ({ search, levels }) => Boolean(search.trim()) || levels.length > 0;

export const showsChanges = (view, display) => display.changes || (display.compare && !hasQuery(view));

const startOf = (range) => iso(serverNow() - durationMs(range));

/** The view as of now: the start of a range such as "Last 15 minutes" moves with the clock. */
export const upToDate = (view) => (view.range ? { ...view, from: startOf(view.range) } : view);

function isTime(text) {
  return /\b\d{4}\b/.test(text) && !Number.isNaN(Date.parse(text)); // Chromium takes "now-1" for a day in 2001
}

/** What is wrong with the time range of a URL, or ""; `text` returns a parameter. */
function timeError(text) {
  if (text("range")) {
    return durationMs(text("range")) ? "" : `range must be a duration such as 15m, 6h or 30d, not "${text("range")}".`;
  }
  const name = ["from", "to"].find((bound) => text(bound) && !isTime(text(bound)));
  if (name) return `${name} must be a time such as 2026-12-22T06:45:00Z, not "${text(name)}".`;
  return Date.parse(text("from")) > Date.parse(text("to")) ? `from must be before to, which is "${text("to")}".` : "";
}

/** What is wrong with a parameter that has a few valid values, or "". */
function choiceError(text) {
  for (const [name, valid] of Object.entries(CHOICES)) {
    const given = valid === LEVELS ? levelsIn(text(name)) : [text(name)];
    const unknown = given.find((value) => value && !valid.includes(value));
    if (unknown) return `${name} takes ${valid.slice(0, -1).join(", ")} or ${valid.at(-1)}, not "${unknown}".`;
  }
  return "";
}

const levelsIn = (text) => text.toLowerCase().split(/[ ,]+/);

/**
 * The view chooses the messages. topic: "" for all; search: the query; levels: those that are shown; range: a
 * duration, or from and to in RFC 3339; id: of a linked message; oldestFirst; chartsAll: the chart includes messages
 * before a long gap; step: of the chart, "" for automatic; error: why the URL is invalid.
 *
 * The display presents them. changes, errors, patterns: instead of the list; onlyNew: of the patterns; environment: of
 * the errors, "" for all; errorOrder: their order, "" for the usual one; showsHidden: the ignored and resolved ones
 * instead; by: what splits the chart; of, stat: the numeric field that is charted, and its statistic; columns;
 * expanded: in the field list, null until the user has chosen; compare: instead of the list, `against` what;
 * allSeries: in the chart; measure: the charted column of a table; sort: its order, or null.
 */
export function read(query = location.search) {
  const given = new URLSearchParams(query);
  const text = (name) => given.get(name) || "";
  const list = (name) => [...new Set(given.getAll(name).filter(Boolean))];
  const time = (name) => (isTime(text(name)) ? new Date(text(name)).toISOString() : "");
  const range = durationMs(text("range")) ? text("range") : "";
  const levels = [...levelsIn(text("levels")), ...levelsIn(text("level")).flatMap((level) => [level, INCLUDED[level]])];
  const view = {
    topic: list("topic").join(),
    search: text("q"),
    levels: LEVELS.filter((level) => levels.includes(level)),
    range,
    from: range ? startOf(range) : time("from"),
    to: range ? "" : time("to"),
    id: text("id").toLowerCase(),
    oldestFirst: text("order") === "asc" && !text("id"),
    error: timeError(text) || choiceError(text),
    chartsAll: text("span") === "all",
    step: text("step"),
  };
  const display = {
    changes: text("view") === "changes",
    errors: text("view") === "errors",
    patterns: text("view") === "patterns",
    compare: text("view") === "compare",
    environment: text("environment"),
    errorOrder: text("rank"),
    showsHidden: text("hidden") === "1",
    against: text("against"),
    allSeries: text("series") === "all",
    measure: text("y"),
    sort: text("sort") ? { column: text("sort"), isDescending: text("desc") === "1" } : null,
    onlyNew: text("new") === "1",
    by: text("by") === "@pattern" ? "" : text("by"), // the server merges patterns anew for each request
    of: text("of"),
    stat: STATISTICS.includes(text("stat")) ? text("stat") : USUAL_STATISTIC,
    columns: list("column"),
    expanded: given.has("field") ? list("field") : null,
  };
  return { view, display };
}

function write(next) {
  const single = {
    topic: next.topic,
    q: next.search,
    levels: next.levels.join(),
    ...(next.range ? { range: next.range } : { from: next.from, to: next.to }),
    id: next.id,
    order: next.oldestFirst && "asc",
    span: next.chartsAll && "all",
    step: next.step,
    view: Object.keys(LIST).find((name) => next[name]),
    environment: next.errors && next.environment,
    rank: next.errors && next.errorOrder,
    hidden: next.errors && next.showsHidden && "1",
    against: next.compare && next.against,
    series: next.allSeries && "all",
    y: next.measure,
    sort: next.sort?.column,
    desc: next.sort?.isDescending && "1",
    new: next.patterns && next.onlyNew && "1",
    by: next.by,
    of: next.of,
    stat: next.of && next.stat,
  };
  const query = new URLSearchParams(Object.entries(single).filter(([, value]) => value));
  for (const name of next.columns) query.append("column", name);
  for (const name of next.expanded?.length === 0 ? [""] : (next.expanded ?? [])) query.append("field", name);
  return query.size ? `?${query}` : location.pathname;
}

/** The URL of the messages or the errors that a view selects, without its settings for the chart. */
export function sectionUrl(view, { errors }) {
  return write({ ...view, ...read("").display, id: "", step: "", errors });
}

/** True if a link says how to show the chart or the field list. */
export function setsChartOrFields({ step }, { by, of, measure, allSeries, expanded }) {
  return Boolean(step || by || of || measure || allSeries || expanded);
}

/**
 * The view, the display, and a function that changes attributes of both; a time is either `range`, or `from` and `to`.
 * If only the display changes, the view stays the same object, so that its messages are not read again.
 */
export function useView() {
  const [{ view, display }, setState] = useState(read);
  useEffect(() => {
    const back = () => setState(read());
    addEventListener("popstate", back);
    return () => removeEventListener("popstate", back);
  }, []);
  function go(changes, { replaces = "expanded" in changes } = {}) {
    const keepsView = Object.keys(changes).every((name) => name in display);
    const noTime =
      changes.from || changes.to || changes.range !== undefined
        ? { range: "", from: "", to: "", chartsAll: false }
        : {};
    const url = write({ ...view, ...display, ...(!keepsView && { id: "" }), ...noTime, ...changes });
    history[replaces ? "replaceState" : "pushState"](null, "", url);
    setState({ ...read(), ...(keepsView && { view }) });
  }
  return [view, display, go];
}
