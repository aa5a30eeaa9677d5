// A chart draws the series that matter, on round axes and with the units of their values.
import assert from "node:assert/strict";
import { test } from "node:test";
import { timeTicks, valueAxis } from "../../../../facade/page/chart/axes.js";
import { Plot, stacked } from "../../../../facade/page/chart/plot.js";
import { changeOf, changeText, notable } from "../../../../facade/page/chart/change-detection.js";
import { NOON } from "./clock.js";
import { hasNumbers, valuesIn } from "../../../../facade/page/chart/number-extraction.js";
import { plainOutline } from "../../../../facade/page/search/query-outline.js";
import {
  parseMeasure,
  unitInName,
  unitOf,
  withUnit,
  withUnitInFull,
} from "../../../../facade/page/chart/values-with-units.js";
import { select, shown } from "./rendering.js";
import { kindAt, loadSeries } from "../../../../facade/page/chart/series.js";
import { requestOf, sequence, serve, timeAt, viewOf } from "./server.js";
import { chartOf } from "../../../../facade/page/chart/chart-from-pattern.js";

const MINUTE = 60000;
const SCALE = { from: NOON, step: "1m", tz: "+02:00", beginOf: (time) => time };

const pointsOf = (values) => new Map(values.map((value, at) => [NOON + at * MINUTE, value]));
const level = (value, length) => Array(length).fill(value);
const labels = (ticks) => ticks.map(({ text }) => text);
const names = (series) => series.map(({ name }) => name);

/** The series that are drawn of nine steady ones and a last one with some values. */
function drawnWith(values) {
  const steady = sequence(1, 9).map((name) => ({ name, points: pointsOf(level(100, values.length)) }));
  const points = pointsOf(values);
  return notable([...steady, { name: "last", points, change: changeOf(points) }]);
}

function seriesOf(display, answer) {
  const get = async (url) => ({ next: null, ...answer(requestOf(url)) });
  return loadSeries(get, { view: viewOf(), scale: SCALE }, { by: "", of: "", stat: "p95", ...display });
}

test("a value axis includes zero and all values, with round ticks", () => {
  assert.deepEqual(labels(valueAxis([7]).ticks), ["0", "2", "4", "6", "8"]);
  assert.deepEqual(labels(valueAxis([]).ticks), ["0", "1"]);
  assert.deepEqual(labels(valueAxis([-3, 12]).ticks), ["-5", "0", "5", "10", "15"]);
  assert.deepEqual(labels(valueAxis([3000]).ticks), ["0", "1K", "2K", "3K"]);
  assert.deepEqual(labels(valueAxis([300000], "milliseconds").ticks), ["0", "2 min", "4 min", "6 min"]);
  assert.equal(valueAxis([-3, 12]).placeOf(0), 0.25);
});

test("time ticks are round in local time, and midnight has its date", () => {
  assert.deepEqual(labels(timeTicks(NOON, NOON + MINUTE, 440)), ["14:00:15", "14:00:30", "14:00:45"]);
  assert.deepEqual(labels(timeTicks(NOON, NOON + 1440 * MINUTE, 440)), ["18:00", "23 Dec", "06:00", "12:00"]);
});

test("a single error stays visible in a high bar, and a pause interrupts a line", () => {
  const times = [...pointsOf(level(0, 5)).keys()];
  const pathsOf = (points, isLines) =>
    select(
      shown(Plot, { times, end: NOON + 5 * MINUTE, series: points.map((each) => ({ points: each })), isLines }),
      "path",
    );
  const [errors] = pathsOf([pointsOf([1]), pointsOf([9999])], false);
  const [line] = pathsOf([new Map([0, 1, 4].map((at) => [times[at], 1]))], true);

  assert.ok(Number(errors.props.d.match(/v([\d.]+)/)[1]) > 0.03);
  assert.deepEqual(line.props.d.match(/[ML]/g), ["M", "L", "M"]);
});

test("a unit comes from most of the values, or from the name of the field", () => {
  assert.equal(unitOf(["1,202.0 MiB", "3kB", "-"]), "bytes");
  assert.equal(unitOf(["250ms", "1h 5m"]), "seconds");
  assert.equal(unitOf(["250ms", "-"]), "");
  assert.equal(unitOf(["900m"]), "seconds");
  assert.equal(unitOf(["900m", "1.2g"]), "bytes");
  assert.equal(unitInName("tookMs"), "milliseconds");
  assert.equal(unitInName("event.duration"), "nanoseconds");
  assert.equal(unitInName("requests_per_s"), "");
  assert.equal(unitInName("items"), "");
  assert.deepEqual(parseMeasure("bytes(rss)"), { name: "rss", unit: "bytes" });
});

test("a quantity has the largest symbol that fits it", () => {
  assert.equal(withUnit(1500, "milliseconds"), "1.5 s");
  assert.equal(withUnit(1000, "bytes"), "1 kB");
  assert.equal(withUnit(-120, "seconds"), "-2 min");
  assert.equal(withUnit(5, "constructor"), "5");
  assert.equal(withUnitInFull(1234.56, "milliseconds", "exact"), "1.23 s (1,234.56 ms)");
  assert.equal(withUnitInFull(1500, "milliseconds", "exact"), "1.5 s");
  assert.equal(withUnitInFull(1234.56, "milliseconds", "rounded"), "1.23 s");
});

test("a jump and a drift are reported with their start and size", () => {
  const change = (values) => changeText(changeOf(pointsOf(values)));

  assert.equal(change([...level(10, 6), ...level(30, 6)]), "↑ 3× higher since about 22 Dec, 14:06");
  assert.equal(change([...level(40, 6), ...level(10, 3)]), "↓ 4× lower since about 22 Dec, 14:06");
  assert.equal(change([...level(50, 5), ...sequence(50, 70)]), "↗ rising since about 22 Dec, 14:05, by 40 %");
});

test("a steady series, a small jump, a spike and a series with a zero have no change", () => {
  assert.equal(changeOf(pointsOf(level(5, 12))), null);
  assert.equal(changeOf(pointsOf([10, 10, 10, 15, 15, 15])), null);
  assert.equal(changeOf(pointsOf([10, 10, 10, 10, 90, 10, 10, 10])), null);
  assert.equal(changeOf(pointsOf(sequence(0, 20))), null);
});

test("the first eight series are drawn, but one that changed replaces the last of them", () => {
  assert.deepEqual(names(drawnWith(level(1, 12))), sequence(1, 8));
  assert.deepEqual(names(drawnWith([...level(1, 6), ...level(5, 6)])), [...sequence(1, 7), "last"]);
  assert.deepEqual(names(drawnWith([...level(1, 6), ...level(5, 5)])), sequence(1, 8));
});

test("a split count adds up the parts of its steps, and has a series for the messages without a value", async () => {
  const { series } = await seriesOf({ by: "host" }, ({ after }) =>
    after
      ? { counts: [{ time: timeAt(0), messages: 4, by: { constructor: 4 } }] }
      : { counts: [{ time: timeAt(0), messages: 5, by: { a: 2, constructor: 1 } }], next: "cursor" },
  );

  assert.deepEqual(names(series), ["constructor", "a", "no value"]);
  assert.deepEqual(
    series.map(({ total }) => total),
    [5, 2, 2],
  );
  assert.equal(series[1].term, "host=a");
});

test("groups that are not drawn are one series, until the user shows all", async () => {
  const by = Object.fromEntries(sequence(1, 10).map((count) => [`h${count}`, count]));
  const answer = () => ({ counts: [{ time: timeAt(0), messages: 55, by }] });
  const { series } = await seriesOf({ by: "host" }, answer);

  assert.equal(series[8].name, "all others");
  assert.equal(series[8].total, 3);
  assert.equal((await seriesOf({ by: "host", allSeries: true }, answer)).drawn, 10);
  assert.equal(kindAt(9), "series1 alternate");
});

test("a drawn group that a step leaves out is counted by its name", async () => {
  const { series, approximate } = await seriesOf({ by: "host" }, ({ step, q }) => {
    const isComplete = step === "all" || q === "(host=a OR host=b)";
    return {
      counts: [{ time: timeAt(0), messages: 3, by: isComplete ? { a: 2, b: 1 } : { a: 2 }, more_values: !isComplete }],
    };
  });

  assert.equal(series[1].total, 1);
  assert.equal(approximate, false);
});

test("a percentile is drawn with the median, and other statistics alone", async () => {
  const answer = () => ({ counts: [{ time: timeAt(0), stats: { p95: 9, p50: 4, max: 12 } }] });
  const chart = await seriesOf({ of: "took_ms" }, answer);

  assert.deepEqual(
    chart.series.map(({ points }) => points.get(NOON)),
    [9, 4],
  );
  assert.equal(chart.unit, "milliseconds");
  assert.deepEqual(names((await seriesOf({ of: "took_ms", stat: "max" }, answer)).series), ["max"]);
});

test("values with units are computed by a table query", async () => {
  const { series } = await seriesOf({ of: "bytes(rss)", by: "host" }, ({ q, step }) => {
    assert.match(q, /stats p95\(bytes\("rss"\)\), p50\(bytes\("rss"\)\) as median by "host"/);
    return {
      rows: step
        ? [[timeAt(0), "a", 8, 3]]
        : [
            ["a", 9, 4],
            [null, 1, 1],
          ],
    };
  });

  assert.deepEqual(names(series), ["a"]);
  assert.equal(series[0].total, 9);
  assert.equal(series[0].points.get(NOON), 8);
});

test("the numbers of a text are named after their labels, and their stages find them in other lines", () => {
  const values = valuesIn(["worker-7 heap size is 5 MB, 12 jobs", "worker-8 heap size is 1.5 GB, 3 jobs"]);
  const captured = ({ stage }) =>
    "worker-9 heap size is 20 kB, 4 jobs".match(new RegExp(stage.slice(10, -1).replace("?P", "?"), "i"))[1];

  assert.deepEqual(names(values), ["worker", "heap_size", "jobs"]);
  assert.deepEqual(
    values.map(({ unit }) => unit),
    ["", "bytes", ""],
  );
  assert.deepEqual(values.map(captured), ["worker-9", "20 kB", "4"]);
  assert.equal(hasNumbers("2026-12-22 12:00:00 started\n5 more"), false);
  assert.equal(hasNumbers("took 5ms"), true);
});

test("the chart of a pattern shows its size, split by the name that repeats", async () => {
  const messages = sequence(1, 6).map((at) => ({ msg: `worker ${at % 2} heap ${at} MB` }));
  serve(() => ({ messages }));
  const query = '@record(kind) = "worker <#> heap <#> MB"';
  const chart = await chartOf({ outline: plainOutline("") }, { query, example: messages[0], category: "pattern" }, [
    query,
  ]);

  assert.equal(chart.of, "bytes(heap)");
  assert.equal(chart.by, "worker");
  assert.match(chart.search, /^@record\(kind\) = "worker <#> heap <#> <\*>" \| regexp/);
});

test("the digits of a UUID or a hash are no number", () => {
  const ids = [
    "550e8400-e29b-41d4-a716-446655440000",
    "12345678-1234-4234-9234-123456789abc",
    "1234567f-0000-4000-8000-00000000000d",
    "123456ab",
  ];
  for (const id of ids) assert.equal(hasNumbers(`job ${id} of [a]-${id} done`), false, id);
  const numbers = valuesIn(ids.map((id) => `job ${id} wrote 12345678B, 12345678 rows`)).filter(
    ({ isNumber }) => isNumber,
  );

  assert.deepEqual(names(numbers), ["wrote", "rows"]);
});

test("a single error stays visible in a bar beside a burst, and twelve look like more", () => {
  const series = [
    [1, 12, 0],
    [90, 80, 400],
  ].map((counts) => ({ points: new Map(counts.entries()) }));
  const [one, twelve] = stacked([0, 1, 2], series)
    .paths[0].match(/(?<=v)[\d.]+/g)
    .map(Number);

  assert.ok(one > 0.01);
  assert.ok(twelve > 2 * one);
});
