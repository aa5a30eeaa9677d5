// The page reports who is signed in, why a request failed, and how the cluster is.
import assert from "node:assert/strict";
import { test } from "node:test";
import {
  ask,
  decoded,
  follow,
  isFinal,
  isLocked,
  loadSession,
  needsToken,
  session,
  signIn,
} from "../../../../facade/page/requests.js";
import { shown, textsOf } from "./rendering.js";
import { refusal, response, serve, timeAt } from "./server.js";
import { SignedIn } from "../../../../facade/page/signin.js";
import { judged, State } from "../../../../facade/page/cluster/state-badge.js";
import { inSyncSet, Members, Topics } from "../../../../facade/page/cluster/tables.js";

const READY = { state: "ready", status: "up" };

const clusterOf = (changes) => ({ view: { logging_nodes: [READY], safe: true, reason: "why", ...changes } });

test("a refusal has the server's status, message and position", async () => {
  serve(() => refusal(400, "unclosed quote", { position: 3 }));

  await assert.rejects(ask("v1/messages"), { status: 400, message: "unclosed quote", position: 3 });
});

test("a lost connection and a failed gateway both mean that the server does not answer", async () => {
  serve(() => Promise.reject(new TypeError("Failed to fetch")));
  await assert.rejects(ask("v1/messages"), /is not responding/);

  serve(() => response({}, { status: 502 }));
  await assert.rejects(ask("v1/messages"), /is not responding/);

  serve(() => response({}, { status: 500 }));
  await assert.rejects(ask("v1/messages"), /HTTP status 500/);
});

test("only invalid and forbidden requests are final, and only forbidden ones ask for a token", () => {
  const errors = [400, 401, 403, 404, 429, 503, 511, undefined].map((status) => ({ status }));

  assert.deepEqual(
    errors.filter(isFinal).map(({ status }) => status),
    [400, 401, 403, 404],
  );
  assert.deepEqual(
    errors.filter(isLocked).map(({ status }) => status),
    [401, 403],
  );
});

test("a proxy's sign-in page is told from the server's own refusal", async () => {
  serve(() => response("", { type: "text/html" }));
  await assert.rejects(ask("v1/messages"), { status: 511 });

  serve(() => response("", { status: 403, type: "text/html" }));
  await assert.rejects(ask("v1/messages"), { status: 511 });

  serve(() => refusal(403, "needs admin"));
  await assert.rejects(ask("v1/cluster"), { status: 403 });
});

test("the user is known until the server refuses the cookie", async () => {
  serve(({ path }) =>
    path === "/v1/session" ? { required: true, name: "ann", via: "cookie" } : refusal(401, "expired"),
  );
  await loadSession();
  assert.equal(needsToken(), true);
  assert.deepEqual(textsOf(shown(SignedIn), "span"), ["ann"]);
  assert.deepEqual(textsOf(shown(SignedIn), "button"), ["Sign out"]);

  await assert.rejects(ask("v1/messages"), { status: 401 });
  assert.equal(session.name, null);
});

test("a user of single sign-on has no button to sign out", async () => {
  serve(() => ({ required: true, name: "ann", via: "proxy" }));
  await loadSession();

  assert.deepEqual(textsOf(shown(SignedIn), "button"), []);
});

test("signing in reloads the page only if the browser kept the cookie", async (t) => {
  location.reload = t.mock.fn();
  serve(() => ({}));
  await assert.rejects(signIn("token"), /cookie/);
  assert.equal(location.reload.mock.callCount(), 0);

  const requests = serve(() => ({ name: "ann" }));
  await signIn("token");
  assert.deepEqual(JSON.parse(requests[0].body), { token: "token" });
  assert.equal(location.reload.mock.callCount(), 1);
});

test("numbers in fields keep their digits, and texts and positions stay as they are", () => {
  const message = decoded(String.raw`{"a": 1.0,"b":9007199254740993,"msg":"x\":1","matches":[[0,2]]}`);

  assert.deepEqual(message, { a: "1.0", b: "9007199254740993", msg: 'x":1', matches: [[0, 2]] });
});

test("a stream delivers whole events across chunks, and drops an incomplete one with its position", async () => {
  const chunks = ['id: 1\ndata: {"msg"', ':"a"}\n\nevent: truncated\nid: 2\n\nid: 3\ndata: {"msg":"b"}\n'];
  const body = new ReadableStream({
    start(controller) {
      for (const chunk of chunks) controller.enqueue(Buffer.from(chunk));
      controller.close();
    },
  });
  serve(() => response(null, { body }));
  const pages = [];
  const isDue = await follow("v1/messages", undefined, { onOpen() {}, onPage: (page) => pages.push(page) });

  assert.deepEqual(pages, [{ messages: [{ msg: "a" }], next: "2", truncated: true }]);
  assert.equal(isDue, false);
});

test("the cluster is down without an answer or a ready node, and else as safe as it reports", () => {
  const wordOf = (cluster) => judged(cluster)[1];

  assert.equal(wordOf(clusterOf()), "healthy");
  assert.equal(wordOf(clusterOf({ safe: false })), "at risk");
  assert.equal(wordOf(clusterOf({ safe: false, one_copy: true })), "healthy");
  assert.equal(
    wordOf(
      clusterOf({
        logging_nodes: [
          { ...READY, status: "down" },
          { ...READY, state: "joining" },
        ],
      }),
    ),
    "down",
  );
  assert.equal(wordOf({ ...clusterOf(), error: "timeout" }), "down");
  assert.equal(wordOf({ error: "needs admin", locked: true }), "cluster");
  assert.deepEqual(textsOf(shown(State, clusterOf({ warnings: ["a", "b"] })), "small"), ["2 warnings"]);
  assert.deepEqual(textsOf(shown(State, { error: "needs admin", locked: true }), "a"), []);
});

test("the in-sync set is the reported one with the highest term", () => {
  const nodes = [
    { term: 1, in_sync: ["a", "b"] },
    { term: 2, in_sync: ["b"] },
    { term: 3, in_sync: [] },
  ];

  assert.deepEqual(inSyncSet(nodes), ["b"]);
  assert.deepEqual(inSyncSet([]), []);
});

test("a member is up if all running nodes see it, and down if none does", () => {
  const members = [["a", "b"], ["a"], []].map((seen_by) => ({ seen_by, entries: null }));
  const view = { hazelcast: { members }, logging_nodes: [READY, READY, { status: "down" }] };

  assert.deepEqual(textsOf(shown(Members, { view }), ".badge"), ["up", "suspect", "down"]);
});

test("a topic is listed with its size and limits", () => {
  const topic = { name: "web", messages: 1200, bytes: 2500, oldest: timeAt(0), retention_days: 1, retention_gb: 0.5 };
  const cells = textsOf(shown(Topics, { view: { topics: [topic] } }), "td");

  assert.deepEqual(cells, ["1,200", "2.5 kB", "22 Dec, 14:00:00", "1 day", "500.0 MB", "no"]);
});
