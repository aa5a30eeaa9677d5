// A URL holds the whole view, and its times and numbers are shown in the user's terms.
import assert from "node:assert/strict";
import { test } from "node:test";
import { durationMs } from "../../../../facade/page/durations.js";
import {
  ago,
  amount,
  between,
  bytes,
  curl,
  dayOf,
  fromWallTime,
  milliseconds,
  moment,
  timeOf,
  wallTime,
} from "../../../../facade/page/format.js";
import { Range } from "../../../../facade/page/search/time-range.js";
import { shown, textsOf, withHooks } from "./rendering.js";
import { currentSearch, expandLink, parametersOf } from "../../../../facade/page/saved/searches.js";
import { messageAt, serve, timeAt } from "./server.js";
import { read, useView } from "../../../../facade/page/log/url-state.js";

function navigate(_state, _title, url) {
  location.href = new URL(url, location).href;
}
globalThis.history = { pushState: navigate, replaceState: navigate };

/** The query string after a change of the view that another one describes. */
function changed(query, changes) {
  location.search = query;
  const [, , go] = withHooks(useView);
  go(changes);
  return location.search;
}

test("a change keeps all other parameters of a link", () => {
  const query =
    "?topic=t&q=a+b&levels=error&range=1h&order=asc&span=all&step=1m&view=patterns&series=all&y=n&sort=n&desc=1&new=1" +
    "&by=host&of=ms&stat=max&column=a&column=b&field=c";

  assert.equal(changed(query, { by: "user" }), query.replace("by=host", "by=user"));
  assert.equal(changed("?view=compare&against=x", { search: "a" }), "?q=a&view=compare&against=x");
  assert.equal(changed("?q=a", { search: "" }), "");
});

test("a new time replaces the old one", () => {
  assert.equal(changed("?from=2026-01-01&span=all", { range: "1h" }), "?range=1h");
  assert.equal(changed("?range=1h", { to: "2026" }), "?to=2026");
  assert.equal(changed("?from=2026-01-01", { range: "" }), "");
});

test("a linked message stays while only the display changes", () => {
  assert.equal(changed("?id=abc", { columns: ["a"] }), "?id=abc&column=a");
  assert.equal(changed("?id=abc", { search: "a" }), "?q=a");
});

test("a link tells collapsed fields from fields that the user has not chosen", () => {
  assert.deepEqual(read(changed("", { expanded: [] })).display.expanded, []);
  assert.equal(read("").display.expanded, null);
});

test("a range ends now and overrides from and to", () => {
  const { view } = read("?range=1h&from=2020-01-01&to=2020-01-02");

  assert.equal(view.from, timeAt(-3600));
  assert.equal(view.to, "");
  assert.equal(read("?range=100y").view.from, "1970-01-01T00:00:00.000Z");
  assert.equal(read("?to=2026-12-22T14:00:00%2B02:00").view.to, timeAt(0));
});

test("a saved search with `level` in its view keeps its filter", () => {
  assert.deepEqual(read("?saved=errors&level=error").view.levels, ["fatal", "error"]);
  assert.deepEqual(read("?saved=noise&level=info,debug").view.levels, ["info", "debug", "trace"]);
});

test("a link may repeat values, and use any case", () => {
  assert.deepEqual(read("?levels=INFO,error").view.levels, ["error", "info"]);
  assert.equal(read("?topic=a&topic=b&topic=a").view.topic, "a,b");
  assert.equal(read("?id=ABC").view.id, "abc");
  assert.equal(read("?id=abc&order=asc").view.oldestFirst, false);
  assert.equal(read("?by=@pattern").display.by, "");
});

test("an invalid link names its parameter and value", () => {
  assert.match(read("?range=soon").view.error, /^range .*"soon"/);
  assert.match(read("?to=now-1").view.error, /^to .*"now-1"/);
  assert.match(read("?levels=info,loud").view.error, /^levels .*"loud"/);
  assert.equal(read("?view=table&order=desc&stat=sum").view.error, "");
});

test("a duration may have several parts, and is 0 if any of them is unclear", () => {
  assert.equal(durationMs("1h30m"), 5400000);
  assert.equal(durationMs(" 1.1 Hours "), 3960000);
  for (const text of ["", "5", "5M", "1h x", "-1h", "2 moons"]) assert.equal(durationMs(text), 0, text);
});

test("the range menu names a range that it does not offer", () => {
  const first = (query) => textsOf(shown(Range, read(query)), "option")[0];

  assert.equal(first("?range=1h"), "Any time");
  assert.equal(first("?range=2h"), "Last 2h");
  assert.equal(first("?id=abc"), "Around one message");
  assert.equal(first(`?to=${timeAt(0)}`), "The start to 22 Dec, 14:00");
});

test("a saved search has all parameters of its view, and another time replaces its own", () => {
  location.search = "?saved=old&q=x&topic=a&range=1h&step=1m&column=a&column=b";
  const search = currentSearch();

  assert.deepEqual(search, { query: "x", topic: "a", view: { range: "1h", step: "1m", column: ["a", "b"] } });
  assert.equal(String(parametersOf({ ...search, topic: ["a"] }, { to: "2" })), "topic=a&q=x&to=2&column=a&column=b");
});

test("a link to a saved search opens it with the link's time, if it has one", async () => {
  serve(() => ({ name: "slow", query: "x", topic: null, view: { range: "1h" } }));
  location.search = "?saved=slow";
  await expandLink();
  assert.equal(location.search, "?saved=slow&q=x&range=1h");

  location.search = "?saved=slow&range=7d";
  await expandLink();
  assert.equal(location.search, "?saved=slow&q=x&range=7d");
});

test("times are local, and have seconds and a year only if these matter", () => {
  assert.equal(wallTime("2026-07-01T12:00:00Z"), "2026-07-01T15:00:00.000");
  assert.equal(fromWallTime("2026-12-22T14:00"), timeAt(0));
  assert.equal(moment(timeAt(5)), "22 Dec, 14:00:05");
  assert.equal(moment("2025-12-22T12:00:00Z"), "22 Dec 2025, 14:00");
  assert.equal(between({ from: timeAt(0), to: timeAt(60) }), "22 Dec, 14:00 to 14:01");
  assert.equal(between({ from: timeAt(0), to: timeAt(86400) }), "22 Dec, 14:00 to 23 Dec, 14:00");
  assert.equal(timeOf(messageAt(7).id), timeAt(7));
});

test("a day begins at local midnight", () => {
  assert.match(dayOf("2026-12-22T21:59:59.999Z"), /22 December 2026/);
  assert.match(dayOf("2026-12-22T22:00:00.000Z"), /23 December 2026/);
  assert.match(dayOf("2026-12-22T21:59:59.999Z"), /22 December 2026/);
});

test("numbers, sizes and ages are rounded for reading", () => {
  assert.equal(amount(1.2345), "1.23");
  assert.equal(amount(12345.6), "12,346");
  assert.equal(amount(1.5e-7), "1.5E-7");
  assert.equal(bytes(999), "999 B");
  assert.equal(bytes(1000), "1.0 kB");
  assert.equal(milliseconds(9.94), "9.9 ms");
  assert.equal(milliseconds(null), "none");
  assert.equal(ago(timeAt(0), timeAt(119)), "119 s");
  assert.equal(ago(timeAt(0), timeAt(120)), "2 min");
  assert.equal(ago(timeAt(0), timeAt(7200)), "2 h");
  assert.equal(ago(timeAt(5), timeAt(0)), "0 s");
});

test("a curl command quotes the user's text for the shell", () => {
  assert.equal(curl("http://h/?a", "it's $HOME").split(" -d ")[1], String.raw`'{"msg":"it'\''s $HOME"}'`);
  assert.match(curl("http://h/?a", "", true), /'http:\/\/h\/\?a' -H "Authorization: Bearer \$FACADE_TOKEN"/);
});

test("a link loses the options of a pane that the user leaves", () => {
  assert.equal(changed("?view=patterns&new=1", { patterns: false }), "");
  assert.equal(changed("?view=compare&against=x", { compare: false }), "");
});
