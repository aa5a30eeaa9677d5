// A click on a value makes a query that finds the messages with that value.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Completer, rememberNames } from "../../../../facade/page/search/completion.js";
import { everywhere, idsIn } from "../../../../facade/page/search/find-everywhere.js";
import { chartable, FieldList } from "../../../../facade/page/search/field-list.js";
import {
  isSearchable,
  loadOutline,
  mayHaveStages,
  plainOutline,
} from "../../../../facade/page/search/query-outline.js";
import { forgetQueries, noteQuery, recentQueries } from "../../../../facade/page/search/recent-queries.js";
import { shown, textsOf } from "./rendering.js";
import {
  dimensionTerm,
  fieldTerm,
  groupTerm,
  isDimension,
  tableUrl,
  urlOf,
  withTerm,
  withTerms,
} from "../../../../facade/page/search/query-builder.js";
import { QueryError } from "../../../../facade/page/search/search-box.js";
import { refusal, requestOf, serve, viewOf } from "./server.js";

const narrowed = (filter, term, exclude) => withTerm(plainOutline(filter).places.query, term, exclude);
const fieldOf = (name, ...values) => ({
  name,
  messages: values.length,
  values: values.map((value) => ({ value, messages: 1 })),
});

test("a group with the longest counted value also finds the longer values that it stands for", () => {
  const start = "s".repeat(100);

  assert.equal(groupTerm("@service", start), `@service="${start}"*`);
  assert.equal(groupTerm("path", start), `path="${start}"*`);
});

test("a shorter group, and a whole value of any length, are searched for exactly", () => {
  assert.equal(groupTerm("@service", "s".repeat(99)), `@service=${"s".repeat(99)}`);
  assert.equal(dimensionTerm("@service", { value: "s".repeat(100) }), `@service=${"s".repeat(100)}`);
});

test("names and values are quoted if the language would read them as something else", () => {
  const term = (name, value) => fieldTerm({ name, value });

  assert.equal(term("url.path", "/a-b"), "url.path=/a-b");
  assert.equal(term("Level", "OR"), '"Level"="OR"');
  assert.equal(term("a b", "web*"), '"a b"="web*"');
  assert.equal(term("a", ""), 'a=""');
  assert.equal(term("a", '"\\\n\0\u202e'), String.raw`a="\"\\\n\u0000\u202e"`);
});

test("a value of over 500 code points is searched for by its start", () => {
  const start = "😀".repeat(500);

  assert.equal(fieldTerm({ name: "a", value: start }), `a="${start}"`);
  assert.equal(fieldTerm({ name: "a", value: `${start}x` }), `a="${start}"*`);
});

test("each dimension has its own kind of term", () => {
  assert.equal(groupTerm("@level", "warn"), "level=warn");
  assert.equal(groupTerm("level", "warn"), '"level"=warn');
  assert.equal(groupTerm("@topic", "audit"), "@topic=audit");
  assert.equal(groupTerm("@shape(path)", "/a"), '@shape(path)="/a"');
  assert.equal(groupTerm("a,b", "x"), "");
  assert.equal(isDimension("@level"), false);
  assert.equal(isDimension("@levels"), true);
});

test("a term replaces itself and its opposite", () => {
  assert.equal(narrowed("", "a=1"), "a=1");
  assert.equal(narrowed("a=1 x", "a=1"), "x a=1");
  assert.equal(narrowed("a=1 x", "a=1", true), "x -a=1");
  assert.equal(narrowed('-a="b c" x', 'a="b c"'), 'x a="b c"');
});

test("a term narrows all alternatives, and leaves groups, negations and phrases as they are", () => {
  assert.equal(narrowed("x OR y", "a=1"), "(x OR y) a=1");
  assert.equal(narrowed("(x OR y) z", "a=1"), "(x OR y) z a=1");
  assert.equal(narrowed("(x) OR (y)", "a=1"), "((x) OR (y)) a=1");
  assert.equal(narrowed("NOT a=1", "a=1"), "NOT a=1 a=1");
  assert.equal(narrowed('"x OR a=1 y"', "a=1"), '"x OR a=1 y" a=1');
});

test("terms go into their place between the stages", () => {
  const place = { before: "x | json | where ", filter: "y", after: " | stats count()" };

  assert.equal(withTerms(place, ["a=1", "b=2"]), "x | json | where y a=1 b=2 | stats count()");
});

test("a request has the search, levels, topic and range of its view, and no empty parameter", () => {
  const view = viewOf({ search: "a&b", levels: ["error", "other"], topic: "t", from: "1", to: "2" });

  assert.deepEqual(requestOf(urlOf("counts", view)).queries, ["a&b", "level=error OR -level=*"]);
  assert.deepEqual(requestOf(tableUrl(view, "stats count()")).queries, ["level=error OR -level=*", "stats count()"]);
  assert.equal(
    urlOf("counts", { ...view, search: "", levels: [] }, { to: "3", after: "" }),
    "v1/counts?topic=t&from=1&to=3",
  );
});

test("a text offers up to three different ids", () => {
  assert.deepEqual(idsIn("deadbeef well-known req-8f3a req-8f3a 0af76519"), ["req-8f3a", "0af76519"]);
  assert.equal(idsIn("id-0001 id-0002 id-0003 id-0004").length, 3);
});

test("a text is found everywhere as a phrase, and digits as a whole number", () => {
  assert.equal(everywhere({ name: "id", value: "a b" }), '"a b"');
  assert.equal(everywhere({ name: "id", value: "-1.5" }), '"-1.5"');
  assert.equal(everywhere({ name: "id", value: "123" }), "123");
});

test("only a query that may have stages is outlined by the server, and only once", async () => {
  const requests = serve(() => ({ search: "x" }));
  await Promise.all([loadOutline("x"), loadOutline("x | json"), loadOutline("x | json")]);
  await loadOutline("x | json");

  assert.equal(requests.length, 1);
  assert.equal(mayHaveStages(" stats count()"), true);
  assert.equal(mayHaveStages("statsd down"), false);
});

test("an invalid query is not searched, and an outage is not remembered", async () => {
  serve(() => refusal(503, "busy"));
  await assert.rejects(loadOutline("x | ?"), /busy/);
  serve(() => refusal(400, "unknown stage", { position: 4 }));
  const outline = await loadOutline("x | ?");

  assert.equal(outline.error.position, 4);
  assert.equal(isSearchable({ outline }), false);
  assert.deepEqual(textsOf(shown(QueryError, { search: "😀 | ?", position: 4 }), "mark"), ["?"]);
});

test("recent queries are valid and distinct, the newest first", () => {
  for (const query of ["a", "b", "c", "a"]) noteQuery(query, true);
  noteQuery("b", false);
  assert.deepEqual(recentQueries(), ["a", "c"]);

  forgetQueries();
  assert.deepEqual(recentQueries(), []);
});

test("the end of a query is completed with names, levels, topics and stored values", async () => {
  rememberNames({ fields: [fieldOf("k8s.pod"), fieldOf("pod"), fieldOf("tripod")] });
  const requests = serve(() => ({ fields: [fieldOf("host", "web 1")] }));
  const completer = new Completer(viewOf(), ["audit", "web"]);
  const suggested = async (query) => (await completer.suggest(query)).map(({ text }) => text);

  assert.deepEqual(await suggested("x -pod"), ["pod=", "k8s.pod="]);
  assert.deepEqual(await suggested("level>=W"), ["warn "]);
  assert.deepEqual(await suggested("@topic=a"), ["audit "]);
  assert.deepEqual(await suggested("pod "), []);
  assert.deepEqual(await suggested("host>w"), []);
  assert.deepEqual(await suggested("host=(a, w"), ['"web 1"']);
  assert.deepEqual(requests.at(-1).queries, ['"host"="w"*']);
});

test("a field can be charted if it has sizes, durations, or numbers with at most one other value", () => {
  assert.equal(chartable(fieldOf("n", "1", "-"), ""), "n");
  assert.equal(chartable(fieldOf("n", "1", "-", "x"), ""), "");
  assert.equal(chartable(fieldOf("n", "x"), ""), "");
  assert.equal(chartable(fieldOf("rss", "1 MB"), ""), "bytes(rss)");
});

test("the field list has the sources, and then the fields in the order of a row", () => {
  const constant = { ...fieldOf("env", "prod"), messages: 2 };
  const fields = [constant, fieldOf("host", "a", "b"), fieldOf("user", "a", "b"), fieldOf("status", "200", "500")];
  const counts = { view: viewOf(), total: () => 0 };
  const list = shown(FieldList, {
    summary: { answer: { fields, messages: 2 } },
    counts,
    display: { expanded: [], columns: [] },
    actions: {},
  });

  assert.deepEqual(textsOf(list, "bdi"), ["Service", "Host", "Level", "status", "user", "host", "env"]);
});

test("a term for a part of an error has blanks, and replaces its opposite", () => {
  const term = groupTerm("@error(type)", "KeyError");
  assert.equal(
    withTerm({ before: "", filter: `a ${term} b`, after: "" }, term, true),
    'a b -@error(type) = "KeyError"',
  );
});
