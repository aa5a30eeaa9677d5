// What the page of an error computes: its links, the folding of frames, and the failure behind an error.
import assert from "node:assert/strict";
import { test } from "node:test";
import { partsOf } from "../../../../facade/page/errors/breadcrumbs.js";
import { errorOfRow, errorUrl, linkedError } from "../../../../facade/page/errors/error-link.js";
import { markText } from "../../../../facade/page/errors/marks.js";
import { lacksLogLines, otherFailure } from "../../../../facade/page/errors/related-lines.js";
import { ShortValue } from "../../../../facade/page/errors/short-value.js";
import { frameGroups, sourceOf } from "../../../../facade/page/errors/stack-trace.js";
import { Frame } from "../../../../facade/page/log/patterns.js";

test("a link keeps every part of an error, and tells no service from all services", () => {
  const error = {
    kind: "a&b <*>",
    service: "",
    except: ["a&b c", "d,e"],
    environment: "x=y",
    at: "7",
    topic: "t,u",
  };
  assert.deepEqual(linkedError(errorUrl(error)), error);

  const serviceOf = (...names) =>
    linkedError(
      errorUrl(
        errorOfRow({
          kind: "k",
          sources: names.map((service) => ({ service })),
        }),
      ),
    ).service;
  assert.equal(serviceOf("shop", "shop"), "shop");
  assert.equal(serviceOf(null), "");
  assert.equal(serviceOf("shop", null), null);
});

test("library frames are folded, and so is the rest of a deep trace", () => {
  // "a" is a frame of the application, and "l" one of a library.
  const folded = (letters) =>
    frameGroups([...letters].map((letter) => ({ in_app: letter === "a" })))
      .map(({ isFolded, frames }) => (isFolded ? `(${frames.length})` : frames.length))
      .join(" ");
  assert.equal(folded("llaalal"), "(2) 2 (1) 1 (1)");
  assert.equal(folded("lll"), "(3)");
  assert.equal(folded("a".repeat(1000)), "8 (992)");
});

test("the source of a frame is what follows its file", () => {
  assert.equal(
    sourceOf({
      path: "a.py",
      text: '  File "a.py", line 1\n    f(x)\n      ^',
    }),
    "f(x)\n  ^",
  );
  assert.equal(sourceOf({ path: "/a.go", text: "main.f()\n\t/a.go:5 +0x1d" }), "");
  assert.equal(sourceOf({ path: null, text: "... 12 more" }), "");
});

test("the first failure of another service in the same request is named, with whether it came earlier", () => {
  const request = (time, service, status) => line(time, service, { record: { status: String(status) } });
  const line = (tenths, service, more) => ({
    time: new Date(100 * tenths).toISOString(),
    service,
    msg: "text",
    ...more,
  });
  const message = line("5", "shop", { level: "error" });
  const [missing, bank, proxy] = [request("1", "cart", "404"), request("2", "bank", "502"), request("6", "lb", "500")];
  const named = (by, ...messages) => otherFailure({ occurrence: { message }, related: { by, messages } });
  assert.deepEqual(named("trace", missing, bank, message, proxy), {
    line: bank,
    isEarlier: true,
  });
  assert.deepEqual(named("trace", message, proxy), {
    line: proxy,
    isEarlier: false,
  });
  assert.equal(named("trace", missing, message), null);
  assert.equal(named("source", bank, message), null);
  assert.equal(named("trace", request("-20", "bank", "502"), message), null);
});

test("a browser's error is blamed only on a request that has failed since the last click", () => {
  const time = (ms) => new Date(ms).toISOString();
  const message = {
    time: time(900),
    service: "web",
    level: "error",
    fields: { "sentry.platform": "javascript" },
  };
  const api = { time: time(500), service: "api", level: "error", msg: "text" };
  const click = { category: "ui.click", data: [] };
  const fetched = (value) => ({
    time: time(600),
    category: "fetch",
    data: [{ name: "status_code", value }],
  });
  const blamed = (...breadcrumbs) =>
    otherFailure({
      occurrence: { message, breadcrumbs },
      related: { by: "trace", messages: [api, message] },
    })?.line;
  assert.equal(blamed(click, fetched("500")), api);
  assert.equal(blamed(fetched("500"), click), undefined);
  assert.equal(blamed(click, fetched("200")), undefined);
});

test("the page notices a trace that has events but no log lines", () => {
  const event = { fields: { "sentry.event_id": "a" } };
  assert.equal(lacksLogLines({ by: "trace", messages: [event] }), true);
  assert.equal(
    lacksLogLines({
      by: "trace",
      messages: [event, { fields: { trace_id: "b" } }],
    }),
    false,
  );
  assert.equal(lacksLogLines({ by: "source", messages: [event] }), false);
});

test("a long value is shortened, and only then gets a tooltip", () => {
  const value = "😀".repeat(6000);
  assert.deepEqual(ShortValue({ value }).props, {
    title: value,
    children: `${"😀".repeat(64)}…`,
  });
  assert.deepEqual(ShortValue({ value: "1.4" }).props, {
    title: undefined,
    children: "1.4",
  });
});

test("a mark is described in the words of its button, with a shortened environment", () => {
  const text = (more) => markText({ state: "resolved", time: "2027-01-01T00:00:00.000Z", ...more });
  assert.match(text({ next_release: true }), /^resolved in the next release on /);
  assert.match(text({ next_release: true, environment: "staging" }), /^resolved in the next release for staging on /);
  assert.match(text({ environment: "x".repeat(6000) }), /^resolved in x{64}… on /);
});

test("a row does not present a library's frame as the application's", () => {
  const shown = (category, more) =>
    Frame({ category, example: { error: { frame: "a.js:f", ...more } } })?.props.children;
  assert.equal(shown("request"), "a.js:f");
  assert.equal(shown("request", { in_library: true }), undefined);
  assert.equal(shown("exception", { in_library: true }), "a.js:f (library)");
});

test("a breadcrumb shows a call as each SDK names it, and the program's own values", () => {
  const examples = [
    ["xhr", { method: "GET", url: "/a", __span: "9", status_code: "502", response_body_size: "1" }, "GET /a 502"],
    ["fetch", { method: "GET", url: "/a" }, "GET /a"],
    ["http", { status_code: "200", url: "/a", "http.request.method": "PUT", "url.query": "b" }, "PUT /a 200"],
    ["httplib", { "http.request.method": "GET", "url.full": "/a", "http.response.status_code": "404" }, "GET /a 404"],
    ["httplib", { "http.method": "GET", url: "/a", reason: "OK", "thread.id": "1" }, "GET /a"],
    ["navigation", { from: "/a", to: "/b" }, "to /b"],
    ["console", { arguments: "[1]", logger: "console" }, ""],
    ["cart", { url: "/a", from: "1", to: "2", __span: "9" }, "url from to"],
  ];
  for (const [category, values, shown] of examples) {
    const data = Object.entries(values).map(([name, value]) => ({ name, value }));
    const { summary, own } = partsOf({ category, data });
    assert.equal(summary + own.map(({ name }) => name).join(" "), shown);
  }
});

test("a breadcrumb shows the arguments of a console call whose message has lost an object", () => {
  const data = [{ name: "arguments", value: '["cart", {"items": 2}]' }];
  assert.deepEqual(partsOf({ category: "console", message: "cart [object Object]", data }).own, data);
  assert.deepEqual(partsOf({ category: "console", message: "cart 2", data }).own, []);
});
