// The list has each message of its view once and in order, however the user pages and messages arrive.
import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";
import { passTime, resetClock } from "./clock.js";
import { useFeed } from "../../../../facade/page/log/feed.js";
import { Pages } from "../../../../facade/page/log/page-cache.js";
import { withHooks } from "./rendering.js";
import { messageAt, pageOf, refusal, sequence, serve, timeAt, viewOf } from "./server.js";

const messagesAt = (first, last) => sequence(first, last).map((seconds) => messageAt(seconds));
const secondsOf = (rows) => rows.map((row) => Number(row?.msg?.split(" ")[1]));
const listed = (pages) => secondsOf(pages.between(0, pages.size));

/** Answers from a log. A stream stays silent, so a test passes new messages to `arrive`. */
function answerFrom(log) {
  return (request) => {
    if (request.position === "now") return { messages: [], next: "end" };
    if (request.position) return new Promise(() => {});
    return log.find(({ id }) => request.path.endsWith(id)) ?? pageOf(log, request);
  };
}

async function started(changes) {
  const feed = withHooks(() => useFeed(viewOf(changes), () => {}));
  feed.start();
  await passTime();
  return feed;
}

beforeEach(resetClock);

test("paging reads all messages once, in either order", async () => {
  serve(answerFrom(messagesAt(1, 1150)));
  for (const oldestFirst of [false, true]) {
    const feed = await started({ oldestFirst });
    assert.equal(feed.pages.count, 100);

    await Promise.all([feed.more("below"), feed.more("below")]);
    await feed.more("below");
    assert.deepEqual(listed(feed.pages), oldestFirst ? sequence(1, 1150) : sequence(1150, 1));
    assert.equal(feed.below, null);
  }
});

test("the hint for an empty answer is shown once the last page has had no match either", async () => {
  for (const [messages, hint] of [
    [[], "write *7*"],
    [[messageAt(1)], ""],
  ]) {
    const first = { messages: [], next: messageAt(0).id, hint_if_empty: "write *7*" };
    serve(({ after }) => (after ? { messages, next: null } : first));
    const feed = await started({ oldestFirst: true });
    assert.equal(feed.hint, "");

    await feed.more("below");
    assert.equal(feed.hint, hint);
  }
});

test("a linked message stands between its neighbours, and both ends can be continued", async () => {
  serve(answerFrom(messagesAt(1, 200)));
  const feed = await started({ id: messageAt(150).id });
  assert.deepEqual(listed(feed.pages), sequence(170, 51));

  await feed.more("above");
  await feed.more("below");
  assert.deepEqual(listed(feed.pages), sequence(200, 1));
});

test("the stream starts at the position before the first page, and has no time range", async () => {
  const requests = serve(answerFrom([]));
  await started({ from: timeAt(0) });

  assert.deepEqual(
    requests.map(({ position }) => position),
    ["now", undefined, "end"],
  );
  assert.equal(requests[2].from, undefined);
});

test("a view with an end or a linked message is not live", async () => {
  serve(answerFrom(messagesAt(1, 2)));
  for (const changes of [{ to: timeAt(9) }, { id: messageAt(1).id }]) {
    assert.equal((await started(changes)).live, false);
  }
});

test("new messages take their places, without repeated ones and those before the range", async () => {
  serve(answerFrom([messageAt(2), messageAt(4)]));
  const feed = await started({ from: timeAt(1) });
  feed.arrive({ messages: [4, 5, 3, 5, 1, 0].map((seconds) => messageAt(seconds)), next: "later" });
  await passTime(200);

  assert.deepEqual(listed(feed.pages), [5, 4, 3, 2, 1]);
  assert.equal(feed.position, "later");
});

test("with the oldest first, new and late messages take their places, and those before the range leave", async () => {
  serve(answerFrom([messageAt(2), messageAt(4)]));
  const feed = await started({ from: timeAt(1), oldestFirst: true });
  feed.arrive({ messages: [4, 5, 3, 5, 1, 0].map((seconds) => messageAt(seconds)) });
  await passTime(200);
  assert.deepEqual(listed(feed.pages), [1, 2, 3, 4, 5]);

  feed.advance(timeAt(3));
  assert.deepEqual(listed(feed.pages), [3, 4, 5]);
});

test("with the oldest first, a flood leaves the loaded messages in place, and paging reaches all of it", async () => {
  for (const last of [6100, 6200]) {
    const log = messagesAt(1, last);
    serve(answerFrom(log.slice(0, 150)));
    const feed = await started({ oldestFirst: true });
    await feed.more("below");
    serve(answerFrom(log));
    feed.arrive({ messages: log.slice(150) });
    await passTime(200);
    assert.deepEqual(listed(feed.pages).slice(0, 150), sequence(1, 150));

    while (feed.below) await feed.more("below");
    assert.deepEqual(listed(feed.pages), sequence(1, last));
  }
});

test("an imported message below the loaded ones comes with its page", async () => {
  const log = messagesAt(2, 120);
  serve(answerFrom(log));
  const feed = await started();
  log.unshift(messageAt(1));
  feed.arrive({ messages: [log[0]] });
  await passTime(200);
  await feed.more("below");

  assert.deepEqual(listed(feed.pages), sequence(120, 1));
});

test("new messages are only counted while the user pauses or reads", async () => {
  serve(answerFrom(messagesAt(1, 2)));
  for (const method of ["pause", "hold"]) {
    const feed = await started();
    feed[method](true);
    feed.arrive({ messages: messagesAt(2, 4) });
    await passTime(200);
    assert.deepEqual(listed(feed.pages), [2, 1]);
    assert.equal(feed.waiting, 2);

    feed[method](false);
    assert.deepEqual(listed(feed.pages), [4, 3, 2, 1]);
    assert.equal(feed.waiting, 0);
  }
});

test("a live list drops its oldest messages, and paging continues where it now ends", async () => {
  const log = messagesAt(1, 6003);
  serve(answerFrom(log.slice(0, 1)));
  const feed = await started();
  serve(answerFrom(log));
  feed.arrive({ messages: log.slice(1, 6001) });
  await passTime(200);
  assert.equal(feed.pages.count, 5001);

  await feed.more("below");
  assert.deepEqual(listed(feed.pages), sequence(6001, 1));
});

test("the newest page is read again if more messages arrive than are kept", async () => {
  const log = messagesAt(1, 6001);
  serve(answerFrom([]));
  const feed = await started();
  serve(answerFrom(log));
  feed.arrive({ messages: log });
  await passTime(200);

  assert.deepEqual(listed(feed.pages), sequence(6001, 5902));
});

test("the first page is retried after an outage, but not after a refusal", async () => {
  for (const [status, count] of [
    [503, 2],
    [400, 0],
  ]) {
    serve(() => refusal(status, "no"));
    const feed = await started();
    assert.equal(feed.error, "no");

    serve(answerFrom(messagesAt(1, 2)));
    await passTime(2000);
    assert.equal(feed.pages.count, count);
  }
});

test("a feed polls from its position while the server refuses a stream", async () => {
  serve((request) => {
    if (request.headers) return refusal(429, "too many streams");
    if (request.position === "end") return { messages: [messageAt(2)], next: "later", truncated: true };
    return answerFrom([messageAt(1)])(request);
  });
  const feed = await started();
  await passTime(200);

  assert.deepEqual(listed(feed.pages), [2, 1]);
  assert.equal(feed.truncated, true);
});

test("a search that finds nothing for 30 seconds continues only when the user asks", async () => {
  const requests = serve(() => ({ messages: [], next: "cursor" }));
  const feed = await started({ to: timeAt(9) });
  await feed.more("below");
  await passTime(30001);
  await feed.more("below");
  assert.equal(requests.length, 2);

  await feed.more("below", true);
  assert.equal(requests.length, 3);
});

test("distant pages keep their rows' places, and are read again when they come near", async () => {
  const log = messagesAt(1, 12);
  serve((request) => pageOf(log, { ...request, limit: 2 }));
  const feed = await started({ to: timeAt(99) });
  while (feed.below) await feed.more("below");
  await feed.see(11);
  assert.deepEqual(feed.pages.between(0, 3), [undefined, undefined, log[9]]);

  await feed.see(0);
  assert.deepEqual(secondsOf(feed.pages.between(0, 4)), [12, 11, 10, 9]);
  assert.equal(feed.pages.size, 12);
});

test("a heading stands where the day changes, also between pages, and moves the rows below it", () => {
  const midnight = 36000;
  const pages = new Pages(messagesAt(midnight + 1, midnight));
  pages.append(messagesAt(midnight - 1, midnight - 2));

  assert.match(pages.between(2, 3)[0].day, /22 December/);
  assert.equal(pages.size, 5);
  assert.equal(pages.indexOf(messageAt(midnight - 2).id), 4);
  assert.equal(pages.indexOf(messageAt(0).id), -1);
});

test("a message that is inserted again at the edge of a page is listed once", () => {
  const pages = new Pages(messagesAt(4, 3));
  pages.append(messagesAt(2, 1));
  for (const message of messagesAt(1, 4)) pages.insert([message]);

  assert.deepEqual(listed(pages), [4, 3, 2, 1]);
});

test("an imported message that arrives while its page is being read is not lost", async () => {
  serve(answerFrom(messagesAt(2, 120)));
  const feed = await started();
  const slowly = (request) =>
    new Promise((resume) => setTimeout(() => resume(pageOf(messagesAt(2, 120), request)), 500));
  serve(slowly);
  feed.more("below");
  feed.arrive({ messages: [messageAt(1)] });
  await passTime(500);

  assert.deepEqual(listed(feed.pages), sequence(120, 1));
});

/** Six pages of two messages, from 14 down to 3. The last page is so far from the top that it is forgotten. */
function pagesWithForgottenEnd() {
  const pages = new Pages();
  for (let newest = 14; newest > 2; newest -= 2) pages.append(messagesAt(newest, newest - 1));
  pages.near(0);
  return pages;
}

test("a message within a forgotten page gets no second row", () => {
  const pages = pagesWithForgottenEnd();
  pages.insert([messageAt(4)]);

  assert.equal(pages.size, 12);
});

test("a message that is older than a forgotten last page is listed below it", () => {
  const pages = pagesWithForgottenEnd();
  pages.insert(messagesAt(1, 2));

  assert.deepEqual(secondsOf(pages.between(12, 14)), [2, 1]);
});
