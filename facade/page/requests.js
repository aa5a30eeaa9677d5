// Sends the page's requests to the facade, and tracks the user's session, whose cookie scripts cannot read. URLs are
// relative, so that the page also works behind a path prefix, such as /logs/.
import { noteCompleteness } from "./incomplete-notice.js";

const SESSION_MS = 3000; // how long the page waits to learn who is signed in
const PROBE_MS = 10000; // timeout of the request that asks for it
const STREAM_MS = 120000; // then a stream is renewed, so that a proxy checks the sign-in again; below the server's limit
const SILENCE_MS = 25000; // a stream that is silent for this long is dead, because the server writes every 10 s
const VIA_KEY = "threefold-via"; // in the session storage: how the server last knew the user of this tab
const LINK_PREFIX = "#FACADE_TOKEN="; // before the token in a sign-in link
const FINAL = [400, 401, 403, 404]; // HTTP statuses
const GATEWAY = [502, 503, 504]; // HTTP statuses of a proxy that cannot reach the server
const NEEDS_PROXY_SIGN_IN = 511; // HTTP status; not final, because the user may sign in in another tab
const NO_ANSWER = "The server is not responding. Check your connection, and that the server is running.";
const INTERCEPTED = "A proxy wants you to sign in. Reload the page.";
const CLOCK_MS = 2000; // a smaller difference from the server's clock is ignored: its header Date has whole seconds
const PART = 500; // events that are decoded at once
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|:\s*(-?\d[\d.eE+-]*)/g; // in JSON; only numbers that are values of members

/** An error response with its HTTP `status`. A syntax error has a `position`, and a conflict the current `etags`. */
export class Refused extends Error {
  constructor(status, message, { position, etags, type } = {}) {
    super(message);
    this.isFromServer = Boolean(type); // A proxy sends no problem document.
    this.status = status;
    this.position = position;
    this.etags = etags;
  }
}

/** True if a retry is useless: the request is invalid, or the token is missing or not accepted. */
export function isFinal(error) {
  return FINAL.includes(error.status);
}

let clockOffsetMs = 0;

/** The present by the server's clock, because the browser's may be wrong. */
export const serverNow = () => Date.now() + clockOffsetMs;

/** Learn the server's clock from a response to a request that was sent at `sentMs`. */
function noteClock(answer, sentMs) {
  const offsetMs = Date.parse(answer.headers.get("Date")) - sentMs;
  if (Number.isNaN(offsetMs) || Date.now() - sentMs > CLOCK_MS) return; // a slow response tells too little
  clockOffsetMs = Math.abs(offsetMs) > CLOCK_MS ? offsetMs : 0;
}

/** Who is signed in, as /v1/session describes it; empty until `loadSession` has succeeded. */
export const session = {};

const otherTabs = new BroadcastChannel("threefold-session");
otherTabs.onmessage = () => location.reload();

/** Fill `session`. If that fails or is slow the page still starts, and its views report what is wrong. */
export function loadSession() {
  const loaded = checkSignIn().then(({ info }) => Object.assign(session, info));
  return Promise.race([loaded, new Promise((resume) => setTimeout(resume, SESSION_MS))]).then(() => leaving);
}

let checking = null; // the running `checkSignIn`, which all requests that fail meanwhile share
let leaving = null; // never settles, so that no view reports an error while the page goes to the sign-in

/**
 * Return the result of `askSession`. If the sign-in at a proxy has ended, reload the page instead:
 * the proxy then leads to its sign-in, and back to the same URL.
 *
 * A reload uses up VIA_KEY, and only a working session sets it again. So there is no loop if the reload does not help.
 */
function checkSignIn() {
  async function check() {
    const { info, isIntercepted } = await askSession();
    const via = sessionStorage.getItem(VIA_KEY);
    const hasLostUser = via === "proxy" && info?.required && !info.name && !info.proxy_error;
    if (via && (isIntercepted || hasLostUser)) await leave();
    if (info) sessionStorage.setItem(VIA_KEY, info.via ?? "none");
    return { info, isIntercepted };
  }
  checking ??= check().finally(() => {
    checking = null;
  });
  return checking;
}

/** Throws Refused if a proxy wants a sign-in to which no reload has led. */
async function requireSignIn() {
  if ((await checkSignIn()).isIntercepted) throw new Refused(NEEDS_PROXY_SIGN_IN, INTERCEPTED);
}

/** The server always answers /v1/session with JSON, and never with a redirect, 401 or 403. Those come from a proxy. */
async function askSession() {
  try {
    const options = { redirect: "manual", cache: "no-store", signal: AbortSignal.timeout(PROBE_MS) };
    const sentMs = Date.now();
    const answer = await fetch("v1/session", options);
    noteClock(answer, sentMs);
    if (answer.ok && !isHtml(answer)) return { info: await answer.json() };
    return { isIntercepted: answer.ok || answer.type === "opaqueredirect" || isLocked(answer) };
  } catch {
    return {};
  }
}

/** Reload once the tab is visible: sign-ins that several tabs begin at once overwrite each other's cookie. */
function leave() {
  function reloadIfVisible() {
    if (document.hidden) return;
    document.removeEventListener("visibilitychange", reloadIfVisible);
    sessionStorage.removeItem(VIA_KEY);
    location.reload();
  }
  document.addEventListener("visibilitychange", reloadIfVisible);
  reloadIfVisible();
  leaving = new Promise(() => {});
  return leaving;
}

function isHtml(answer) {
  return Boolean(answer.headers.get("Content-Type")?.startsWith("text/html"));
}

/** True if a response may mean that the sign-in at a proxy has ended. The server's own 403 is a problem document. */
function suggestsSignOut(answer) {
  if (answer.status === 403) return !answer.headers.get("Content-Type")?.includes("problem+json");
  return answer.status === 401 || (answer.ok && isHtml(answer));
}

/** True if the server needs authentication. */
export function needsToken() {
  return Boolean(session.required);
}

/** False if the user is known to lack a scope in every topic. The page shows no button that needs it then. */
function hasScope(scope) {
  return !session.required || session.scopes.includes(scope) || session.scopes.includes("admin");
}

export const mayWrite = () => hasScope("write");
export const mayEdit = () => hasScope("edit");
export const mayAdminister = () => hasScope("admin");

/** Exchange a token for the cookie, and reload all tabs. */
export async function signIn(token) {
  const headers = { "Content-Type": "application/json" };
  await ask("v1/session", { method: "POST", headers, body: JSON.stringify({ token }) });
  if (!(await jsonOf("v1/session")).name)
    throw new Error("the token is valid, but the browser or a proxy dropped the cookie; allow cookies for this site");
  reloadTabs();
}

/** If the address is the sign-in link of `threefold serve`, remove its token from there, and sign in with it. */
export async function signInByLink() {
  if (!location.hash.startsWith(LINK_PREFIX)) return;
  const token = location.hash.slice(LINK_PREFIX.length);
  history.replaceState(history.state, "", location.pathname + location.search);
  // The owner's browser needs no cookie, and would send one to the other accounts' ports on this machine too.
  if (session.required === false) return;
  await signIn(token).catch((refusal) => {
    session.link_error = `${refusal.message}. Each start of the host prints a new link.`;
  });
}

/** End the sign-in, and reload all tabs, so that none goes on showing messages. */
export async function signOut() {
  await ask("v1/session", { method: "DELETE" });
  reloadTabs();
}

function reloadTabs() {
  otherTabs.postMessage("changed");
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

/**
 * Send a request and return its successful response; throws Refused with the message of the problem document.
 * A timeout or a lost connection is described in plain words, also if it interrupts the response's `text` or `json`.
 */
export async function ask(url, options) {
  function explain(error) {
    const hasTimedOut = options?.signal?.reason?.name === "TimeoutError"; // A body may report that as an abort.
    throw hasTimedOut || ["TypeError", "TimeoutError"].includes(error.name) ? new Error(NO_ANSWER) : error;
  }
  const sentMs = Date.now();
  const answer = await fetch(url, options).catch(async (error) => {
    if (error.name === "TypeError") await requireSignIn(); // a redirect to another site fails like a lost connection
    explain(error);
  });
  for (const method of ["text", "json"]) {
    const read = answer[method];
    answer[method] = () => read.call(answer).catch(explain);
  }
  noteClock(answer, sentMs);
  noteCompleteness(url, answer);
  if (suggestsSignOut(answer)) await requireSignIn();
  if (answer.status === 401) session.name = null; // the cookie has expired, or its token was revoked
  if (answer.ok) return answer;
  const problem = await answer.json().catch(() => ({}));
  const fallback = GATEWAY.includes(answer.status) ? NO_ANSWER : `HTTP status ${answer.status}`;
  throw new Refused(answer.status, problem.message || fallback, problem);
}

/** The JSON value of a successful response; `decode` is `decoded` for messages. */
export async function jsonOf(url, options, decode = JSON.parse) {
  return decode(await (await ask(url, options)).text());
}

/**
 * Read server-sent events until the stream ends, and pass them on like pages. EventSource hides why it failed.
 * Returns true if the stream was ended here after STREAM_MS, and should be renewed at once.
 */
export async function follow(url, signal, { onOpen, onPage }) {
  const answer = await ask(url, { headers: { Accept: "text/event-stream" }, signal, cache: "no-store" });
  onOpen();
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  let isDue = false;
  const timer = setTimeout(() => {
    isDue = true;
    reader.cancel().catch(() => {}); // `readEvents` reports a stream that has failed
  }, STREAM_MS);
  await readEvents(reader, onPage).finally(() => clearTimeout(timer));
  return isDue;
}

/** Read from a stream. Throws if the connection breaks, and if it stays open although the server has gone. */
function nextChunk(reader) {
  return new Promise((resolve, reject) => {
    function giveUp() {
      reject(new Error(NO_ANSWER));
      reader.cancel().catch(() => {});
    }
    const timer = setTimeout(giveUp, SILENCE_MS);
    reader
      .read()
      .then(resolve, giveUp)
      .finally(() => clearTimeout(timer));
  });
}

/** Pass a stream's events to `onPage`. An incomplete last event is dropped, so the next stream begins with it. */
async function readEvents(reader, onPage) {
  for (let rest = ""; ; ) {
    const { value, done } = await nextChunk(reader);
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
