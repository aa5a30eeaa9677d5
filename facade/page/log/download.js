// Downloads the messages of a view, or the rows of its table, as NDJSON or CSV.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { ask, decoded, jsonOf } from "../requests.js";
import { html } from "../elements.js";
import { number, zonedTime } from "../format.js";
import { rowsUrl } from "../table/rows.js";
import { urlOf } from "../search/query-builder.js";
import { guarded, isOwnColumn } from "./csv-formula-guard.js";
import { upToDate } from "./url-state.js";

const PART_BYTES = 4e6; // that are kept in memory; the browser keeps the rest where it wants
const OUTCOME_MS = 10000; // for which the page says how a download has ended
const COLUMNS = 1000; // fields with a column of their own; some spreadsheets open only 1,024 columns
const LEVEL = "@level"; // the column with the normalised level, since a stored one may be a number such as 50
const OVERFLOW = "other fields"; // the column that has the rest, as JSON
const PLAIN = /^(?:\w[\w .:/$()+=@-]*)?$/; // a cell that needs neither quotes nor a guard, as most do
// A number that JavaScript may spell differently: one with many digits, an exponent, a last 0, leading zeros, or -0.
const RESPELLED = /":(?:-0|-?[\d.]{16}|-?[\d.]+[eE]|-?\d+\.(?:\d*0(?!\d)|00000))/;

/** Collects text as a Blob. */
class Collected {
  constructor() {
    this.parts = [];
    this.text = [];
    this.size = 0;
  }

  add(text) {
    this.text.push(text);
    this.size += text.length;
    if (this.size > PART_BYTES) this.pack();
  }

  pack() {
    this.parts.push(new Blob(this.text));
    this.text = [];
    this.size = 0;
  }

  blob(type) {
    this.pack();
    return new Blob(this.parts, { type });
  }
}

async function* linesOf(stream) {
  const reader = stream.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ; ) {
    const { value, done } = await reader.read();
    if (done) return;
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    yield lines.filter(Boolean); // an empty line only says that the facade still searches
  }
}

/** A cell of a table (RFC 4180) in which no spreadsheet finds a formula, wherever it splits the line. */
function cell(value) {
  const given = String(value ?? "");
  if (PLAIN.test(given)) return given;
  const text = given.replaceAll("\0", "\\x00"); // many programs stop reading at a NUL
  const safe = guarded(text);
  return /[",;\r\n\t]/.test(safe) || safe !== text ? `"${safe.replaceAll('"', '""')}"` : safe;
}

/** A time as the page shows it, so that a spreadsheet has the same days and hours. */
const timeCell = (time) => (time === null ? "" : zonedTime(time));

const headerOf = (names) => `${names.map((name) => (isOwnColumn(name) ? name : cell(name))).join()}\r\n`;

/** A heading for each field that differs from all others in any letter case: a field `time` becomes `fields.time`. */
function headingsOf(names, last) {
  const key = (name) => name.trim().toLowerCase().replaceAll("'", "");
  const taken = new Set(["", "time", "msg", ...last, OVERFLOW]);
  return names.map((name) => {
    while (taken.has(key(name))) name = `fields.${name}`;
    taken.add(key(name));
    return name;
  });
}

/** `names` are the names of the fields, and `last` the columns that follow them. */
async function asTable(blob, names, last) {
  const [table, columns, hasOverflow] = [new Collected(), names.slice(0, COLUMNS), names.length > COLUMNS];
  const hasColumn = new Set(columns);
  const members = last.map((name) => (name === LEVEL ? "level" : name));
  function rowOf(line) {
    const message = hasOverflow || RESPELLED.test(line) ? decoded(line) : JSON.parse(line); // `decoded` is slow
    const { time, msg, fields = {} } = message;
    const cells = [timeCell(time), cell(msg)];
    for (const name of columns) cells.push(Object.hasOwn(fields, name) ? cell(fields[name]) : "");
    for (const name of members) cells.push(cell(message[name]));
    if (hasOverflow) {
      const rest = Object.entries(fields).filter(([name]) => !hasColumn.has(name));
      cells.push(rest.length ? cell(JSON.stringify(Object.fromEntries(rest))) : "");
    }
    return `${cells.join()}\r\n`;
  }
  table.add("\ufeff"); // tells spreadsheets that this is UTF-8
  table.add(headerOf(["time", "msg", ...headingsOf(columns, last), ...last, ...(hasOverflow ? [OVERFLOW] : [])]));
  for await (const lines of linesOf(blob.stream())) table.add(lines.map(rowOf).join(""));
  return table.blob("text/csv");
}

/** Save the messages of a view; `onProgress` gets a text to show. */
async function downloadMessages(view, kind, signal, onProgress) {
  const url = urlOf("messages", upToDate(view), { with: kind === "csv" && "level" });
  const answer = await ask(url, { headers: { Accept: "application/x-ndjson" }, signal });
  const [found, names] = [new Collected(), new Set()];
  let [count, hasTopics, hasLevels] = [0, false, false];
  for await (const lines of linesOf(answer.body)) {
    for (const line of kind === "csv" ? lines : []) {
      const { fields = {}, topic, level } = JSON.parse(line);
      for (const name of Object.keys(fields)) names.add(name);
      hasTopics ||= Boolean(topic);
      hasLevels ||= Boolean(level);
    }
    if (lines.length) found.add(`${lines.join("\n")}\n`);
    count += lines.length;
    onProgress(`${number(count)} messages …`);
  }
  const lines = found.blob("application/x-ndjson");
  const last = ["id", "node", hasTopics && "topic", hasLevels && LEVEL].filter(Boolean);
  saveFile("messages", kind, kind === "csv" ? await asTable(lines, [...names], last) : lines);
  onProgress(`${number(count)} ${count === 1 ? "message" : "messages"} saved`);
}

/** The same for all rows of a table, in the `order` in which they are shown. */
async function downloadRows(counts, order, kind, signal, onProgress) {
  const writers = counts.view.outline.table.columns.map((column) => (column.kind === "time" ? timeCell : cell));
  const { columns, rows } = await jsonOf(rowsUrl(counts, order), { signal });
  const asCsv = (row) => `${row.map((value, at) => writers[at](value)).join()}\r\n`;
  const asJson = (row) => `${JSON.stringify(Object.fromEntries(columns.map((name, at) => [name, row[at]])))}\n`;
  const lines = kind === "csv" ? ["\ufeff", headerOf(columns), ...rows.map(asCsv)] : rows.map(asJson);
  saveFile("table", kind, new Blob([lines.join("")]));
  onProgress(`${number(rows.length)} ${rows.length === 1 ? "row" : "rows"} saved`);
}

function saveFile(name, kind, blob) {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(blob);
  link.download = `${name}-${new Date().toISOString().slice(0, 19).replaceAll(":", "")}.${kind}`;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60000); // some browsers read it only after a while
}

/** `order` is a table's order, or null. `runTyped` runs a search that is only typed, and returns true if it did. */
export function Downloads({ counts, order, runTyped = () => false }) {
  const [status, setStatus] = useState("");
  const [running, setRunning] = useState(null); // the `kind` and the `controller` of the current download
  const waiting = useRef(""); // the kind of a download that waits for the typed search
  useLayoutEffect(() => setStatus(""), [counts]); // it was about another search
  useLayoutEffect(() => {
    if (!counts.done && !counts.error) return; // a table needs the step of the counts
    if (waiting.current) save(waiting.current);
    waiting.current = "";
  }, [counts, counts.done, counts.error]);
  useEffect(() => {
    if (running || !status) return undefined;
    let timer = 0;
    // Somebody who waits for a long download in another tab must still learn that it has failed.
    function countDown() {
      clearTimeout(timer);
      if (!document.hidden) timer = setTimeout(() => setStatus(""), OUTCOME_MS);
    }
    countDown();
    document.addEventListener("visibilitychange", countDown);
    return () => {
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", countDown);
    };
  }, [running, status]);
  function begin(kind) {
    if (runTyped()) waiting.current = kind;
    else save(kind);
  }
  async function save(kind) {
    const controller = new AbortController();
    setRunning({ kind, controller });
    setStatus("Reading …");
    try {
      if (counts.view.outline.table) await downloadRows(counts, order, kind, controller.signal, setStatus);
      else await downloadMessages(counts.view, kind, controller.signal, setStatus);
    } catch (error) {
      setStatus(controller.signal.aborted ? "" : `not saved: ${error.message}`);
    }
    setRunning(null);
  }
  // The pressed button becomes Cancel and has the same key, so that it keeps the keyboard's focus.
  const button = (kind) =>
    running
      ? html`<button key=${kind} type="button" onClick=${() => running.controller.abort()}>Cancel</button>`
      : html`<button key=${kind} type="button" aria-label=${`Download ${kind.toUpperCase()}`} onClick=${() => begin(kind)}>↓ ${kind.toUpperCase()}</button>`;
  return html`<div class="downloads" role="group" aria-label="Download the results">
    <span role="status">${status}</span>
    ${(running ? [running.kind] : ["ndjson", "csv"]).map(button)}
  </div>`;
}
