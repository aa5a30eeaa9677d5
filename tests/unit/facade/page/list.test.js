// A row shows what tells its message from the others, in a fixed order, and nothing twice.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Layout } from "../../../../facade/page/log/row-layout.js";
import { fieldsAndMembersOf, Line } from "../../../../facade/page/log/message-row.js";
import { RANK_CASES } from "./rankcases.js";
import { FieldRanking, isOpaqueId, RANK, rankByLook } from "../../../../facade/page/log/field-ranking.js";
import { click, select, shown, textOf, textsOf } from "./rendering.js";
import { messageAt, sequence } from "./server.js";

function rowOf(content, { neighbours = [], ...props } = {}) {
  const message = messageAt(0, { msg: "done", ...content });
  const ranking = new FieldRanking([message, ...neighbours], fieldsAndMembersOf);
  return shown(Line, { message, ranking, columns: [], open: false, actions: {}, ...props });
}

const pairsOf = (row, place) => select(row, place).flatMap((values) => textsOf(values, "span"));
const rankOf = (name, value) => rankByLook({ name, value });
const withFields = (fields, service) => messageAt(0, { fields, service });
const rankAmong = (messages, name) => new FieldRanking(messages, fieldsAndMembersOf).ranksOf(messages[0]).get(name);

test("a field is ranked by its name in any spelling, and by its value", () => {
  for (const [name, value, rank] of RANK_CASES) assert.equal(rankOf(name, value), RANK[rank], `${name}=${value}`);
  assert.equal(rankOf("status", "INFO"), RANK.varying);
  assert.equal(isOpaqueId("1234567890123456"), false);
});

test("a field is constant if a quarter of the messages, and at least two, have the same value", () => {
  const sharing = (count, others) => [
    ...Array.from({ length: count }, () => withFields({ env: "prod" })),
    ...Array.from({ length: others }, () => withFields({})),
  ];

  assert.equal(rankAmong(sharing(2, 6), "env"), RANK.constant);
  assert.equal(rankAmong(sharing(2, 7), "env"), RANK.varying);
  assert.equal(rankAmong(sharing(1, 0), "env"), RANK.varying);
  assert.equal(
    rankAmong(
      ["a", "b", "a"].map((env) => withFields({ env })),
      "env",
    ),
    RANK.varying,
  );
});

test("variation is judged within a service, or between services that have one message each", () => {
  const image = (name, service) => withFields({ image: name }, service);

  assert.equal(rankAmong([image("a", "web"), image("a", "web"), image("b", "db")], "image"), RANK.constant);
  assert.equal(rankAmong([image("a", "web"), image("a", "db")], "image"), RANK.constant);
});

test("a key field keeps its rank when it is constant, and only the first of its kind has it", () => {
  const messages = [1, 2].map((at) => withFields({ path: "/", url: `/?${at}` }));

  assert.equal(rankAmong(messages, "path"), RANK.path);
  assert.equal(rankAmong(messages, "url"), RANK.varying);
});

test("a row keeps its order when later messages arrive", () => {
  const [first, second, later] = ["a", "a", "b"].map((env) => withFields({ env }));
  const ranking = new FieldRanking([first, second], fieldsAndMembersOf);
  ranking.ranksOf(first);

  assert.equal(ranking.ranksOf(later).get("env"), RANK.varying);
  assert.equal(ranking.ranksOf(first).get("env"), RANK.constant);
});

test("a closed row leads with path, status, duration and error, and ends with origins and constants", () => {
  const fields = { env: "prod", host: "h1", err: "eof", user: "ann", took: "3", status: 500, path: "/pay" };
  const row = rowOf({ fields }, { neighbours: [withFields({ env: "prod" })] });

  assert.deepEqual(pairsOf(row, ".leading"), ["path=/pay", "status=500", "took=3", "err=eof"]);
  assert.deepEqual(pairsOf(row, ".trailing"), ["user=ann", "host=h1", "env=prod"]);
  assert.deepEqual(textsOf(row, ".dim"), ["host=h1", "env=prod"]);
});

test("a closed row omits the pairs that its text has, and the ids of its container", () => {
  const fields = { order: 7, user: "an", stream: "stdout", container_id: "8d90", "collector.service": "8d90" };
  const row = rowOf({ msg: "paid order=7 user=ann", fields });

  assert.deepEqual(pairsOf(row, ".trailing"), ["user=an"]);
});

test("columns come before the key fields, and matching fields after them", () => {
  const content = { fields: { host: "h1", status: 200, user: "ann" }, matches: { fields: { host: [[0, 2]] } } };
  const row = rowOf(content, { columns: ["user", "absent"] });

  assert.deepEqual(pairsOf(row, ".leading"), ["user=ann", "status=200", "host=h1"]);
  assert.deepEqual(pairsOf(row, ".trailing"), []);
  assert.deepEqual(textsOf(row, ".cell"), ["ann", ""]);
});

test("a closed row shows its local time, level and service once", () => {
  const fields = { ts: "2026-12-22T12:00:00Z", level: "WARNING", app: "web", user: "ann" };
  const row = rowOf({ msg: "2026-12-22T12:00:00Z WARN slow", level: "warn", service: "web", fields });

  assert.deepEqual(textsOf(row, "time"), ["14:00:00.000"]);
  assert.deepEqual(textsOf(row, ".level"), ["WARN"]);
  assert.deepEqual(textsOf(row, ".service"), ["web"]);
  assert.deepEqual(textsOf(row, ".text"), ["slow"]);
  assert.deepEqual(textsOf(row, ".value"), ["user=ann"]);
});

test("a closed row omits a value that its text has as a word, unless the query extracts it", () => {
  const pairs = (msg, props) => textsOf(rowOf({ msg, fields: { path: "/pay", status: 500, n: 1 } }, props), ".value");

  assert.deepEqual(pairs(`${"x".repeat(80)} 5000 "GET /pay?a" 500 1`), ["n=1"]);
  assert.deepEqual(pairs("GET /payments 1500 n=1"), ["path=/pay", "status=500"]);
  assert.deepEqual(pairs("GET /pay 500 n=1", { extracted: ["path"] }), ["path=/pay"]);
});

test("rows of different heights follow each other without gaps", () => {
  const layout = new Layout(10, new Map().set(1, 20).set(2, 5));

  assert.deepEqual(
    sequence(0, 4).map((row) => layout.top(row)),
    [0, 10, 40, 55, 65],
  );
  assert.deepEqual(
    [9, 10, 39, 40, 54, 55, 65].map((top) => layout.rowAt(top)),
    [0, 1, 1, 2, 2, 3, 4],
  );
});

test("a closed row shortens long key names and durations, and shows twelve other fields", () => {
  const others = Object.fromEntries(sequence(1, 13).map((at) => [`f${at}`, at]));
  const row = rowOf({ fields: { "http.response.status_code": 200, took: "0.10531876358", ...others } });

  assert.deepEqual(pairsOf(row, ".leading"), ["…status_code=200", "took=0.105…"]);
  assert.equal(pairsOf(row, ".trailing").length, 12);
});

test("a row names its topic unless that is the default one", () => {
  assert.deepEqual(textsOf(rowOf({ topic: "audit" }), ".value"), ["@topic=audit"]);
  assert.deepEqual(textsOf(rowOf({ topic: "default" }), ".value"), []);
});

test("a closed row counts its further lines, and an open one shows them", () => {
  assert.deepEqual(textsOf(rowOf({ msg: "a\nb" }), ".more"), ["+1 line"]);
  assert.deepEqual(textsOf(rowOf({ msg: "a\nb\nc" }), ".more"), ["+2 lines"]);
  assert.deepEqual(textsOf(rowOf({ msg: "a\nb" }, { open: true }), ".text"), ["a\nb"]);
});

test("JSON is shown as its members in the order of their ranks, and no field repeats one", () => {
  const row = rowOf({ msg: '{"user":"ann","status":500}', fields: { status: 500, host: "h1" } });

  assert.deepEqual(textsOf(row, ".text"), ["status=500 user=ann"]);
  assert.deepEqual(textsOf(row, ".value"), ["host=h1"]);
});

test("a wrapped text is shown without its wrapper, unless only the wrapper matches", () => {
  const wrapped = { msg: "stdout F hello", text: "hello" };

  assert.deepEqual(textsOf(rowOf(wrapped), ".text"), ["hello"]);
  assert.deepEqual(textsOf(rowOf({ ...wrapped, matches: { msg: [[0, 6]] } }), "mark"), ["stdout"]);
  assert.match(textsOf(rowOf(wrapped, { open: true }), ".stored")[0], /stdout F hello/);
});

test("a closed row shows the members of a JSON text beside its fields", () => {
  const content = { msg: '{"log":"hi","user":"ann"}', text: "hi", fields: { took: "0.10531876358" } };

  assert.deepEqual(textsOf(rowOf(content), ".member"), ["user=ann"]);
});

test("an open row requires or excludes the value of a field", (t) => {
  const onTerm = t.mock.fn();
  const row = rowOf({ fields: { user: "ann b" } }, { open: true, actions: { onTerm } });
  click(row, "Only");
  click(row, "Without");

  assert.deepEqual(onTerm.mock.calls[0].arguments, ['user="ann b"', false]);
  assert.deepEqual(onTerm.mock.calls[1].arguments, ['user="ann b"', true]);
});

test("markup and direction overrides stay text in every part of a row", () => {
  const text = "<img src=x>\u202e";
  for (const open of [false, true]) {
    const row = rowOf({ msg: `a${text}`, service: `b${text}`, fields: { [text]: `c${text}` } }, { open });

    assert.equal(textOf(row).split("<img src=x>\\u202e").length - 1, 4);
    assert.deepEqual(select(row, "img"), []);
  }
});

test("matching members come first, and a matching field is shown even if a member repeats it", () => {
  const content = { msg: '{"status":500,"user":"ann"}', fields: { user: "ann" } };

  assert.deepEqual(textsOf(rowOf({ ...content, matches: { msg: [[22, 25]] } }), ".text"), ["user=ann status=500"]);
  assert.deepEqual(textsOf(rowOf({ ...content, matches: { fields: { user: [[0, 3]] } } }), "mark"), ["ann"]);
});

test("an open row shows the text inside a wrapper even if only the wrapper matches", () => {
  const row = rowOf({ msg: "stdout F hello", text: "hello", matches: { msg: [[0, 6]] } }, { open: true });

  assert.deepEqual(textsOf(row, ".text"), ["hello"]);
});

test("a row shows bookkeeping only if the query names it, or if nothing else shows the match", () => {
  const fields = { _PID: "41", _COMM: "done", _EXE: "done" };
  const inFields = { fields: { _COMM: [[0, 4]], _EXE: [[0, 4]] } };
  const pairs = (matches, search) => textsOf(rowOf({ fields, matches }, { search }), ".value");

  assert.deepEqual(pairs({}, "-_PID=7"), ["_PID=41"]);
  assert.deepEqual(pairs({}, "SYSLOG_PID=7"), []);
  assert.deepEqual(pairs(inFields), ["_COMM=done"]);
  assert.deepEqual(pairs({ ...inFields, msg: [[0, 4]] }), []);
});

test("an open row has the trace, the application's fields, the host, and then the folded fields", () => {
  const row = rowOf({ error: {}, fields: { _PID: 1, _HOSTNAME: "a", user: "ann", stack: "a\nb" } }, { open: true });

  assert.deepEqual(
    select(row, ".fields").map((list) => textsOf(list, "dt")),
    [["stack", "user", "_HOSTNAME"], ["_PID"]],
  );
});

test("escaped line breaks are restored only in a trace", () => {
  const opened = (msg, error) => textsOf(rowOf({ msg, error }, { open: true }), ".text")[0];

  assert.equal(opened(String.raw`Gone\n#0 App\\news()`, {}), "Gone\n#0 App\\news()");
  assert.equal(opened("Gone#012#011at a.B", {}), "Gone\n\tat a.B");
  assert.equal(opened(String.raw`Gone: C:\new\temp`, {}), String.raw`Gone: C:\new\temp`);
  assert.equal(opened(String.raw`sent a\n#0`), String.raw`sent a\n#0`);
});

test("a closed row begins with what the message says, wherever the match is", () => {
  const closed = (msg, ...matches) => textsOf(rowOf({ msg, matches: { msg: matches } }), ".text")[0];

  assert.equal(closed("failed\nid=r1", [10, 12]), "failed … id=r1");
  assert.match(closed(`failed ${"x".repeat(2000)} r1`, [2008, 2010]), /^failed x+ …x+ r1$/);
  assert.equal(closed("[proxy:error] [pid 7:tid 8] [client ::1:40] refused"), "refused");
  assert.equal(closed("108#108: *1 refused"), "refused");
  assert.equal(closed("108#108: *1 refused", [0, 3]), "108#108: *1 refused");
});

test("only the status of a failed request marks its row", () => {
  const marks = (record) => textsOf(rowOf({ fields: { status: 500 }, record }), ".failed-status");

  assert.deepEqual(marks({ status: "502" }), ["502"]);
  assert.deepEqual(marks({ status: "404" }), ["404"]);
  assert.deepEqual(marks({}), []);
  assert.deepEqual(marks({ status: "200" }), []);
});
