// Requests GET /v1/error for the page of an error.
import { iso } from "../chart/default-range.js";
import { decoded, jsonOf, serverNow } from "../requests.js";
import { errorParameters, linkedError } from "./error-link.js";

const TIMEOUT_MS = 120000; // The server gives up earlier, so this only ends the wait for a connection that has died.

let earlyRequest = null;

/** Request the error of the address bar before its page can be drawn. The first `requestError` takes this over. */
export function requestErrorEarly() {
  earlyRequest = requestError(linkedError());
}

/** Returns the request, whose `outcome` is a promise of `page` and `time`, or of `failure`. `abort` ends it. */
export function requestError(error) {
  const url = `v1/error?${errorParameters(error)}&with=record`;
  const waiting = earlyRequest;
  earlyRequest = null;
  if (waiting?.url === url) return waiting;

  const stopped = new AbortController();
  const timer = setTimeout(() => stopped.abort(new DOMException("", "TimeoutError")), TIMEOUT_MS);
  const sentMs = Date.now();
  const outcome = jsonOf(url, { signal: stopped.signal, cache: "no-store" }, decodePage)
    .then(
      // An early request is sent before any response has told the server's clock, so read that clock only now.
      (page) => ({ page, time: iso(serverNow() - (Date.now() - sentMs)) }),
      (failure) => ({ failure }),
    )
    .finally(() => clearTimeout(timer));
  return { url, outcome, abort: () => stopped.abort() };
}

/** Decode the response. The numbers in the fields of its messages stay text, so that none of their digits changes. */
function decodePage(text) {
  const [page, exact] = [JSON.parse(text), decoded(text)];
  if (page.occurrence) page.occurrence.message = exact.occurrence.message;
  if (page.related) page.related.messages = exact.related.messages;
  return page;
}
