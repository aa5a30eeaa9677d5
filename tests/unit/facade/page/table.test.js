// A table shows, sorts, charts and downloads the rows of its query.
import assert from "node:assert/strict";
import { test } from "node:test";
import { NOON } from "./clock.js";
import { Downloads } from "../../../../facade/page/log/download.js";
import { click, shown, textsOf } from "./rendering.js";
import { caveatsOf, cellTerm, loadRows, rowsUrl } from "../../../../facade/page/table/rows.js";
import { refusal, requestOf, sequence, serve, timeAt, viewOf } from "./server.js";
import { guarded } from "../../../../facade/page/log/csv-formula-guard.js";
import { TableView } from "../../../../facade/page/table/table.js";
import { loadTimeline, measureOf } from "../../../../facade/page/table/timeline.js";

const HOST = { name: "host", source: "host", kind: "text", is_dimension: true };
const COUNT = { name: "n", when_quiet: 0 };
const SLOW = { name: "slow", when_quiet: null };
const OUTLINE = {
  query: "stats count() as n, p95(took_ms) as slow by host",
  columns: [HOST, COUNT, SLOW],
  is_grouped: true,
  series: { query: "over time", time: "time" },
};
const TABLE = {
  outline: OUTLINE,
  columns: ["host", "n", "slow"],
  rows: [
    ["a", 1200, 1.23456],
    [null, 2000, null],
  ],
};

function countsOf(outline, view) {
  return {
    view: viewOf({ outline: { table: { ...OUTLINE, ...outline } }, ...view }),
    scale: { from: NOON, to: NOON + 120000, step: "1m", tz: "+02:00" },
    steps: () => ({ times: [NOON, NOON + 60000] }),
  };
}

const tableOf = (answer, props) => shown(TableView, { counts: countsOf(), table: { answer }, display: {}, ...props });

test("the server sorts a table, and the page reads its first 1,000 rows", async (t) => {
  const rowsUpTo = (count) => t.mock.fn(async () => ({ rows: sequence(1, count) }));
  const get = rowsUpTo(1001);
  const table = await loadRows(get, countsOf({ columns: [{ name: "a b" }] }), { column: "a b", isDescending: true });

  assert.equal(requestOf(get.mock.calls[0].arguments[0]).q, `${OUTLINE.query} | sort "a b" desc | limit 1001`);
  assert.equal(table.rows.length, 1000);
  assert.equal(table.hasMore, true);
  assert.equal((await loadRows(rowsUpTo(1000), countsOf())).hasMore, false);
});

test("a table gets the step and the start of the chart only if it needs them", () => {
  const request = (counts) => requestOf(rowsUrl(counts));

  assert.equal(request(countsOf()).step, undefined);
  assert.equal(request(countsOf()).from, undefined);
  assert.equal(request(countsOf({ needs_step: true })).step, "1m");
  assert.equal(request(countsOf({ needs_step: true }, { step: "1s" })).step, "1s");
  assert.equal(request({ ...countsOf({ needs_start: true }), oldest: NOON - 5000 }).from, timeAt(-5));
  assert.equal(request(countsOf({ needs_start: true }, { from: timeAt(9) })).from, timeAt(9));
});

test("cells show rounded numbers and missing values, and the caption says if rows are left out", () => {
  assert.deepEqual(textsOf(tableOf(TABLE), "td"), ["a", "1,200", "1.235", "–", "2,000", "–"]);
  assert.deepEqual(textsOf(tableOf(TABLE), "caption"), ["2 rows"]);
  assert.deepEqual(textsOf(tableOf(TABLE, { limit: 1 }), "caption"), ["The first 1 of 2 rows"]);
  assert.deepEqual(textsOf(tableOf({ ...TABLE, hasMore: true }), "caption"), ["The first 2 of over 2 rows"]);
});

test("one group of all messages is shown as numbers, but one group of a dimension as a row", () => {
  const whole = { outline: { ...OUTLINE, columns: [COUNT] }, columns: ["n"], rows: [[7]] };

  assert.deepEqual(textsOf(tableOf(whole), "dd"), ["7"]);
  assert.deepEqual(textsOf(tableOf({ ...TABLE, rows: TABLE.rows.slice(0, 1) }), "dd"), []);
});

test("a heading sorts numbers downwards and texts upwards, and a second click reverses that", () => {
  const isDescending = (column, sort) =>
    click(tableOf(TABLE, { display: { sort }, go: (changes) => changes }), column).sort.isDescending;

  assert.equal(isDescending("n"), true);
  assert.equal(isDescending("host"), false);
  assert.equal(isDescending("n", { column: "n", isDescending: true }), false);
});

test("a click on a stored value finds its messages, and a computed value has no query", () => {
  assert.equal(click(tableOf(TABLE, { onChoose: (term) => term }), "a"), "host=a");
  assert.equal(cellTerm({ source: "@pattern" }, "took <#>"), '@pattern="took <#>"');
  assert.equal(cellTerm({}, "a"), "");
  assert.equal(cellTerm(HOST, null), "");
});

test("a table says what it skipped or estimated", () => {
  const [skipped, approximate] = caveatsOf({ skipped: { slow: 1200 }, approximate: ["users"] });

  assert.match(skipped, /^slow .*1,200/);
  assert.match(approximate, /Approximate: users/);
  assert.deepEqual(caveatsOf({}), []);
});

test("the chart shows the chosen numeric column, or else the last one", () => {
  assert.equal(measureOf(TABLE, { measure: "n" }), "n");
  assert.equal(measureOf(TABLE, { measure: "host" }), "slow");
  assert.equal(measureOf({ ...TABLE, outline: { ...OUTLINE, series: null } }, {}), undefined);
});

test("a chart has a series for each row, in which a quiet step counts 0 and has no percentile", async (t) => {
  const get = t.mock.fn(async () => ({ columns: ["time", ...TABLE.columns], rows: [[timeAt(60), "a", 5, 9]] }));
  const counted = await loadTimeline(get, countsOf(), TABLE, { measure: "n" });
  const measured = await loadTimeline(get, countsOf(), TABLE, { measure: "slow" });

  assert.match(requestOf(get.mock.calls[0].arguments[0]).q, /^over time \| where "host"~".*a\$" OR -"host"=\* \|/);
  assert.deepEqual(
    counted.series.map(({ name }) => name),
    ["no value", "a"],
  );
  assert.deepEqual([...counted.series[1].points.values()], [0, 5]);
  assert.equal(counted.unit, "");
  assert.deepEqual([...measured.series[0].points.values()], [9]);
  assert.equal(measured.unit, "milliseconds");
});

test("a download requests all messages or rows of its view, without a limit", async () => {
  const requests = serve(() => refusal(503, "busy"));
  await click(shown(Downloads, { counts: { view: viewOf({ search: "x", levels: ["warn"] }) } }), "↓ CSV");
  await click(shown(Downloads, { counts: countsOf() }), "↓ NDJSON");

  assert.deepEqual(requests[0].queries, ["x", "level=warn"]);
  assert.equal(requests[0].headers.Accept, "application/x-ndjson");
  assert.equal(requests[0].limit, undefined);
  assert.deepEqual(requests[1].queries, [OUTLINE.query]);
});

test("a downloaded cell starts no formula, wherever a spreadsheet splits it, and numbers stay numbers", () => {
  assert.equal(guarded("=A1"), "'=A1");
  assert.equal(guarded(' "@A1'), `' "@A1`);
  assert.equal(guarded("a;=A1\t+B1"), "a;'=A1\t'+B1");
  assert.equal(guarded("-1+A1"), "'-1+A1");
  assert.equal(guarded("-1.5e3"), "-1.5e3");
  assert.equal(guarded("a=b"), "a=b");
});
