// Changes lists its rows, leads to their messages, marks them on the chart, and is seldom requested.
import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";
import { Marks } from "../../../../facade/page/chart/plot.js";
import { Changes } from "../../../../facade/page/changes/changes.js";
import { NOON, passTime, resetClock } from "./clock.js";
import { statusDimension } from "../../../../facade/page/chart/failure-counts.js";
import { select, shown, textOf, textsOf } from "./rendering.js";
import { watchReport } from "../../../../facade/page/changes/report.js";
import { messageAt, serve, timeAt, viewOf } from "./server.js";

const SPAN = { from: timeAt(0), to: timeAt(600) };
const FINDING = { ...SPAN, began: timeAt(0), finding: "new", service: null, title: "t", summary: "once", query: "q" };
const ROW = { ...FINDING, example: null, also: [], more_also: 0 };

function reportOf(changes, more) {
  const answer = { ...SPAN, changes, notes: [], left_out: 0, earlier_days: 0, ...more };
  return shown(Changes, { view: viewOf(SPAN), report: { answer }, onChoose: (chosen) => chosen });
}

beforeEach(resetClock);

test("a report says that nothing has changed, or what it has left out", () => {
  const full = textOf(reportOf([{ ...ROW, also: [FINDING], more_also: 3 }], { left_out: 7, notes: ["Young log."] }));

  assert.match(textOf(reportOf([])), /Nothing has changed/);
  assert.match(textOf(reportOf([], { hidden: 1 })), /Only ignored kinds/);
  assert.doesNotMatch(full, /Nothing has changed/);
  assert.match(full, /14:00:00.*4 related.*3 more.*7 less important.*Young log/);
});

test("a rare line stands under its finding", () => {
  const row = { ...ROW, title: "disk full", preceded_by: [{ ...FINDING, finding: "rare", title: "import began" }] };

  assert.match(textOf(reportOf([row])), /disk full.*Shortly before.*import began/);
});

test("the messages of a fall include the time before it, and the last run of a job", () => {
  const chosen = (row) => select(reportOf([{ ...ROW, ...row }]), "button")[0].props.onClick();

  assert.deepEqual(chosen({ from: timeAt(9) }), { search: "q", ...SPAN });
  assert.equal(chosen({ finding: "rose", from: timeAt(9) }).from, timeAt(9));
  assert.equal(chosen({ finding: "fell" }).from, timeAt(-600));
  assert.equal(chosen({ finding: "stopped", example: messageAt(-86400) }).from, timeAt(-87000));
  assert.equal(chosen({ finding: "stopped" }).from, "");
});

test("a live range is requested once a minute while it is visible, and a past one only once", async () => {
  const requests = serve(() => ({}));
  const stopped = new AbortController();
  const watch = (view, isVisible) =>
    watchReport(
      viewOf(view),
      stopped.signal,
      () => {},
      () => isVisible,
    );
  const starts = (search) => requests.filter(({ q }) => q === search).map(({ from }) => from);
  watch({ search: "live", range: "1h" }, true);
  watch({ search: "hidden" }, false);
  watch({ search: "past", to: timeAt(-61) }, true);
  await passTime(70000);
  stopped.abort();
  await passTime(70000);

  assert.deepEqual(starts("live"), [timeAt(-3600), timeAt(-3540)]);
  assert.equal(starts("hidden").length, 1);
  assert.equal(starts("past").length, 1);
  assert.equal(requests[0].tz, "Europe/Athens");
});

test("marks are in the order of time, close changes share one, and one outside the chart has none", () => {
  const changes = [-5, 50, 11, 10, 51, 52].map((seconds) => ({ began: timeAt(seconds) }));
  const marks = shown(Marks, { changes, begin: NOON, end: NOON + 100000, width: 1000 });

  assert.deepEqual(textsOf(marks, ".mark"), ["Changes 3 and 4", "3 changes"]);
  assert.equal(select(marks, ".marker")[1].props.style.left, "50%");
});

test("failed requests are counted by the fields that have HTTP statuses", () => {
  const fields = [{ name: "code", record: "status" }, { name: "env", record: "environment" }, { name: "status" }];

  assert.equal(statusDimension(fields), "@record(status)");
  assert.equal(statusDimension(fields.slice(1)), "");
});
