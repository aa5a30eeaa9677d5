// The page of an error requests it before anything else, and says how old the answer is.
import assert from "node:assert/strict";
import { test } from "node:test";
import { requestError } from "../../../../facade/page/errors/error-request.js";
import { response, serve } from "./server.js";

const HOUR_MS = 3600000;

test("the first answer is dated by the server's clock, even if the browser's is wrong", async (context) => {
  const serverTime = "2027-01-04T12:00:00.000Z";
  context.mock.method(Date, "now", () => Date.parse(serverTime) - HOUR_MS);
  const answer = response({});
  answer.headers.set("Date", new Date(serverTime).toUTCString());
  serve(() => answer);

  const { time } = await requestError({ kind: "KeyError" }).outcome;

  assert.equal(Date.parse(time), Date.parse(serverTime));
});
