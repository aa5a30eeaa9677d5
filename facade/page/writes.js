// Sends the requests that change something on the server, and says what is known when one fails.
import { visible } from "./format.js";
import { ask } from "./requests.js";

const TIMEOUT_MS = 120000; // longer than the server works on a request
export const ABSENT = "none"; // the entity tag of an object that does not exist
const GONE = 404; // HTTP status

const running = new Map(); // the requests that wait for their response, by their content

/** True if a request got no answer, or one that leaves open whether it was carried out. */
export const isUnknown = ({ status }) => !status || status >= 500;

/**
 * Save or remove a rule, a saved search, a mark or a note, and return what `write` does. `seen` has the entity tags of
 * the versions that the user has seen, and is empty if they have seen none. The server refuses to change any other.
 *
 * The error of such a conflict has the `etags` of the current version. `explain` may resolve to a better message.
 */
export async function sendEdit(method, url, { seen, body, explain }) {
  const isRemoval = method === "DELETE";
  const tags = [...new Set(seen.length ? seen : [ABSENT])].map((tag) => `"${tag}"`);
  try {
    return await write(method, url, { body, headers: { "If-Match": tags.join(", ") } });
  } catch (error) {
    const wasRemovedAlready = isRemoval && error.status === GONE && error.isFromServer;
    if (wasRemovedAlready) return { headers: new Headers() };
    const explanation = error.etags && (await explain?.(error).catch(() => null)); // The server's message will do.
    throw Object.assign(error, { isRemoval, message: explanation || error.message });
  }
}

/**
 * Send a request with a JSON `body`, and return the response's JSON as `answer`, and its `headers`. A request that is
 * repeated while it runs, as by an impatient second Enter, is sent only once.
 *
 * Throws an error that has `mayBeDone` if the change may have been made nevertheless.
 */
export function write(method, url, { body, headers: given } = {}) {
  const headers = { ...(body && { "Content-Type": "application/json" }), ...given };
  const options = { method, headers, body: JSON.stringify(body) };
  const key = JSON.stringify([url, options]);
  async function send() {
    try {
      const response = await ask(url, { ...options, signal: AbortSignal.timeout(TIMEOUT_MS) });
      const text = await response.text();
      return { answer: text && JSON.parse(text), headers: response.headers };
    } catch (error) {
      throw Object.assign(error, { mayBeDone: isUnknown(error) });
    } finally {
      running.delete(key);
    }
  }
  if (!running.has(key)) running.set(key, send());
  return running.get(key);
}

/** Describe a failed change. `verb` is such as "saved". If the failure has a `subject`, the caller puts that first. */
export function failureText({ mayBeDone, message, subject }, verb) {
  if (subject) return `${mayBeDone ? "may not have been" : "was not"} ${verb}: ${visible(message)}`;
  return `${mayBeDone ? `It may have been ${verb}, but that is not confirmed` : `Not ${verb}`}: ${visible(message)}`;
}
