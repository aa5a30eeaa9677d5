// Sends the requests that change something on the server, and says what is known when one fails.
import { visible } from "./format.js";
import { ask } from "./requests.js";

const TIMEOUT_MS = 120000; // longer than the server works on a request
export const ABSENT = "none"; // the entity tag of an object that does not exist
export const GONE = 404; // HTTP status
export const CONFLICT = 412; // HTTP status: the object is no longer as `If-Match` describes it

const running = new Map(); // the requests that wait for their response, by their content

/** True if a request got no answer, or one that leaves open whether it was carried out. */
export const isUnknown = ({ status }) => !status || status >= 500;

/**
 * Send a request with a JSON `body`, and return the response's JSON as `answer`, and its `headers`. With the entity
 * tags that the user has `seen`, the server refuses to overwrite any other version. A request that is repeated while it
 * runs, as by an impatient second Enter, is sent only once.
 *
 * Throws an error that has `mayBeDone` if the change may have been made nevertheless.
 */
export function write(method, url, { body, seen } = {}) {
  const headers = {
    ...(body && { "Content-Type": "application/json" }),
    ...(seen && { "If-Match": [...new Set(seen)].map((tag) => `"${tag}"`).join(", ") }),
  };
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

/** Describe a failed change. `verb` is such as "saved". */
export function failureText({ mayBeDone, message }, verb) {
  return `${mayBeDone ? `It may have been ${verb}, but that is not confirmed` : `Not ${verb}`}: ${visible(message)}`;
}
