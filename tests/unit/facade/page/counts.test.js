// The chart counts each message once, in steps that suit its range.
import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";
import { Chart } from "../../../../facade/page/chart/chart.js";
import { NOON, passTime, resetClock } from "./clock.js";
import { Counts } from "../../../../facade/page/chart/counts.js";
import { Legend } from "../../../../facade/page/chart/level-legend.js";
import { click, select, shown, textsOf } from "./rendering.js";
import { messageAt, pageOf, refusal, serve, timeAt, viewOf } from "./server.js";
import { read } from "../../../../facade/page/log/url-state.js";

const DAY = 86400;
const LAST_HOUR = { from: timeAt(-3600) };

/** Answers from a log. A response of /v1/counts has one message, so each count takes several. */
function serveLog(log) {
  return serve((request) => {
    const page = pageOf(log, { order: "asc", limit: 1, ...request });
    if (request.path === "/v1/messages") return page;
    const counts = page.messages.map(({ time, level }) => ({ time, messages: 1, by: level && { [level]: 1 } }));
    return { counts, next: page.next };
  });
}

async function counted(changes) {
  const counts = new Counts(viewOf(changes), () => {});
  counts.start();
  await passTime(500);
  return counts;
}

beforeEach(resetClock);

test("messages are counted by level and step, and empty steps have bars", async () => {
  serveLog([messageAt(-3600, { level: "error" }), messageAt(-3541, { level: "error" }), messageAt(-1)]);
  const counts = await counted(LAST_HOUR);
  const bars = counts.bars();

  assert.equal(counts.total(), 3);
  assert.equal(bars.length, 60);
  assert.equal(bars[0].error, 2);
  assert.equal(bars[1].error, 0);
  assert.equal(bars[59].other, 1);
});

test("the step is the shortest with at most 100 bars, or a chosen one that fits", async () => {
  serveLog([]);
  const stepOf = async (seconds, step = "") =>
    (await counted({ from: timeAt(-seconds), to: timeAt(0), step })).scale.step;

  assert.equal(await stepOf(100), "1s");
  assert.equal(await stepOf(101), "2s");
  assert.equal(await stepOf(1500, "1s"), "1s");
  assert.equal(await stepOf(1501, "1s"), "30s");
  assert.equal(await stepOf(100, "500ms"), "1s");
});

test("steps of a day begin at local midnight", async () => {
  const requests = serveLog([messageAt(-1)]);
  const { scale } = await counted({ from: timeAt(-3 * DAY), step: "1d" });

  assert.equal(scale.beginOf(NOON), Date.parse("2026-12-21T22:00:00Z"));
  assert.equal(requests.at(-1).tz, "Europe/Athens");
});

test("a new message is counted once without a request, even if the stream repeats it", async () => {
  const requests = serveLog([messageAt(-1)]);
  const counts = await counted(LAST_HOUR);
  requests.length = 0;
  counts.arrived([messageAt(61, { level: "warn" }), messageAt(61, { level: "warn" })]);

  assert.equal(counts.total(), 2);
  assert.equal(counts.bars().at(-1).warn, 1);
  assert.equal(requests.length, 0);
});

test("a late message is counted once, whether or not the first count had it", async () => {
  const log = [messageAt(-200), messageAt(-30), messageAt(-1)];
  serveLog(log);
  const counts = await counted(LAST_HOUR);
  log.splice(2, 0, messageAt(-20));
  counts.arrived(log.slice(1));
  await passTime(1000);

  assert.equal(counts.total(), 4);
});

test("a message that arrives before the range is known is counted", async () => {
  serveLog([messageAt(-1)]);
  const counts = new Counts(viewOf(LAST_HOUR), () => {});
  counts.start();
  counts.arrived([messageAt(1)]);
  await passTime();

  assert.equal(counts.total(), 2);
});

test("messages before a long gap are in the total, and in the chart only if the user includes them", async () => {
  serveLog([messageAt(-100 * DAY), messageAt(-3600), messageAt(-1)]);
  const counts = await counted();

  assert.equal(counts.scale.from, NOON - 3600000);
  assert.equal(counts.omitted(), 1);
  assert.equal(counts.total(), 3);
  assert.equal((await counted({ chartsAll: true })).omitted(), 0);
});

test("a gap of less than a week stays in the chart, and a chart covers at least five minutes", async () => {
  serveLog([messageAt(-6 * DAY), messageAt(-1)]);
  assert.equal((await counted()).omitted(), 0);

  serveLog([messageAt(-1)]);
  const { scale } = await counted();
  assert.equal(scale.to - scale.from, 300000);
});

test("a failed count has its reason, and can be started again", async () => {
  serve(() => refusal(503, "busy"));
  const counts = await counted(LAST_HOUR);
  assert.equal(counts.error, "busy");
  assert.equal(counts.done, false);

  serveLog([messageAt(-1)]);
  counts.start();
  await passTime();
  assert.equal(counts.done, true);
});

test("the legend counts the chosen levels, and a click adds or removes one", async () => {
  serveLog([messageAt(-1, { level: "error" })]);
  const legend = shown(Legend, { counts: await counted(LAST_HOUR), levels: ["error"], onLevels: (levels) => levels });

  assert.deepEqual(textsOf(legend, "b"), ["1"]);
  assert.deepEqual(click(legend, "warn"), ["error", "warn"]);
  assert.deepEqual(click(legend, "error 1"), []);
});

test("zooming out triples the range, but not into the future", async () => {
  serveLog([]);
  async function zoomedOut(from, to) {
    const counts = await counted({ from: timeAt(from), to: timeAt(to) });
    resetClock();
    return click(shown(Chart, { counts, fields: [], display: read("").display, go: (range) => range }), "Zoom out");
  }

  assert.deepEqual(await zoomedOut(-300, -200), { from: timeAt(-400), to: timeAt(-100) });
  assert.deepEqual(await zoomedOut(-110, -10), { from: timeAt(-210), to: timeAt(0) });
});

test("the chart draws a path for each level that has messages", async () => {
  serveLog([messageAt(-1, { level: "error" })]);
  const chart = shown(Chart, { counts: await counted(LAST_HOUR), fields: [], display: read("").display });
  const drawn = select(chart, "path").filter(({ props }) => props.d);

  assert.deepEqual(
    drawn.map(({ props }) => props.class),
    ["error"],
  );
  assert.match(drawn[0].props.d, /^M59\./);
});

test("a message directly after the counted ones is added without a request", async () => {
  serveLog([messageAt(-1)]);
  const counts = await counted(LAST_HOUR);
  counts.arrived([{ id: "next", time: "2026-12-22T11:59:59.001Z" }]);

  assert.equal(counts.total(), 2);
});

test("a live chart that outgrows its scale gets a longer step", async () => {
  const log = [messageAt(-1)];
  serveLog(log);
  const counts = await counted(LAST_HOUR);
  log.push(messageAt(DAY));
  counts.arrived(log.slice(1));
  await passTime();

  assert.equal(counts.scale.step, "30m");
  assert.equal(counts.total(), 2);
});

test("the chart ends after the last match if all matches lie before a long gap", async () => {
  const matches = [messageAt(-100 * DAY)];
  serve((request) => {
    if (request.path === "/v1/counts") return { counts: [], next: null };
    return pageOf(request.q ? matches : [...matches, messageAt(-1)], request);
  });
  const { scale } = await counted({ search: "old" });

  assert.equal(scale.to, Date.parse(matches[0].time) + 1);
});

test("a live chart ends now and goes on in silence, unless the log has only an old import", async () => {
  serveLog([messageAt(-180)]);
  const counts = await counted();
  assert.equal(counts.scale.to, NOON);
  await passTime(60000);
  counts.tick();
  assert.equal(counts.bars().at(-1).time, NOON + 60000);
  await passTime(3600000);
  counts.tick();
  await passTime();
  assert.equal(counts.scale.step, "1m");

  serveLog([messageAt(-100 * DAY)]);
  const old = await counted();
  old.tick();
  assert.equal(old.bars().at(-1).other, 1);
});
