// Requests to the facade, with the token of the user if there is one. The token is kept until the tab is closed.
// URLs are relative, so that the page also works below a path of a proxy, such as /logs/.

const TOKEN_KEY = "threefold-token"; // in the session storage
const FINAL = [400, 401, 403, 404]; // HTTP statuses
const PART = 500; // events that are decoded at once
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|:\s*(-?\d[\d.eE+-]*)/g; // in JSON; only numbers that are values of members

/** An error response; `status` is the HTTP status, and `position` that of a syntax error in the query. */
export class Refused extends Error {
  constructor(status, message, position) {
    super(message);
    this.status = status;
    this.position = position;
  }
}

/** True if a retry is useless: the request is invalid, or the token is missing or not accepted. */
export function isFinal(error) {
  return FINAL.includes(error.status);
}

export function hasToken() {
  return Boolean(sessionStorage.getItem(TOKEN_KEY));
}

/** Keep a token for all further requests, and reload the page. */
export function signIn(token) {
  sessionStorage.setItem(TOKEN_KEY, token.trim());
  location.reload();
}

/** True if a token is missing, or does not allow the request. */
export function isLocked(error) {
  return error.status === 401 || error.status === 403;
}

/** Messages from JSON. The numbers in their fields stay text, because JavaScript would change 1.0 and 9007199254740993. */
export function decoded(text) {
  return JSON.parse(text.replace(STRING_OR_NUMBER, (token, digits) => (digits ? `:"${digits}"` : token)));
}

/** Send a request and return its successful response; throws Refused with the message of the problem document. */
export async function ask(url, { headers, ...options } = {}) {
  const token = sessionStorage.getItem(TOKEN_KEY);
  const answer = await fetch(url, {
    ...options,
    headers: { ...headers, ...(token && { Authorization: `Bearer ${token}` }) },
  });
  if (answer.ok) return answer;
  const problem = await answer.json().catch(() => ({}));
  throw new Refused(answer.status, problem.message || `${answer.status}`, problem.position);
}

/** The JSON value of a successful response; `decode` is `decoded` for messages. */
export async function jsonOf(url, options, decode = JSON.parse) {
  return decode(await (await ask(url, options)).text());
}

/** Read server-sent events until the stream ends, and pass them on like pages. EventSource cannot send a token. */
export async function follow(url, signal, { onOpen, onPage }) {
  const answer = await ask(url, { headers: { Accept: "text/event-stream" }, signal, cache: "no-store" });
  onOpen();
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ; ) {
    const { value, done } = await reader.read();
    if (done) return;
    const events = (rest + value).split("\n\n");
    rest = events.pop();
    for (let at = 0; at < events.length; at += PART) {
      if (at) await new Promise((resume) => setTimeout(resume)); // so that the page answers its user meanwhile
      const lines = events.slice(at, at + PART).flatMap((event) => event.split("\n"));
      const values = (name) => lines.filter((line) => line.startsWith(name)).map((line) => line.slice(name.length));
      onPage({
        messages: values("data: ").map(decoded),
        next: values("id: ").at(-1),
        truncated: values("event: ").includes("truncated"),
      });
    }
  }
}
