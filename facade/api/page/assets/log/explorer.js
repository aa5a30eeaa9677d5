// The log: search, ranges and levels, bars over time, and the list of messages.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { Bars, Levels } from "./bars.js";
import { Counts } from "./counts.js";
import { download } from "./download.js";
import { html } from "./elements.js";
import { Feed } from "./feed.js";
import { moment, number, timeOf, zone } from "./format.js";
import { Help, useKeys } from "./keys.js";
import { List } from "./list.js";
import { narrowed } from "./search.js";
import { Send } from "./send.js";
import { SignIn } from "./signin.js";
import { RANGES, useView } from "./view.js";

const SPANS = [36e5, 6 * 36e5, 864e5, 7 * 864e5, 30 * 864e5, 365 * 864e5]; // ms; of the bars while any time is shown
const AROUND = 18e5; // ms before and after a linked message, for its bars
const SLIDE_MS = 5000; // after which the bars move on, also without new messages

/** The feed of a view, made anew when the view changes. Draws again after each change, at most once a frame. */
function useFeed(view, onArrived) {
  const [, draw] = useState({});
  const feed = useRef(null);
  const frame = useRef(0);
  const changed = () => {
    frame.current ||= requestAnimationFrame(() => {
      frame.current = 0;
      draw({});
    });
  };
  if (!feed.current) feed.current = new Feed(view, { changed, onArrived });
  useLayoutEffect(() => { // at once: the first message is what the user waits for
    if (feed.current.view !== view) feed.current = new Feed(view, { changed, onArrived, pages: feed.current.pages });
    feed.current.start();
    return () => feed.current.stop();
  }, [view]);
  return [feed.current, changed];
}

/** The bounds of the bars, in milliseconds since 1970; null while they are not known. */
function boundsOf({ view, loaded, pages, older }) {
  if (!loaded) return null;
  const newest = pages.newest ? Date.parse(pages.newest.time) : 0;
  if (view.id) {
    const middle = Date.parse(pages.list[0].messages?.find(({ id }) => id === view.id.toLowerCase())?.time ?? pages.newest.time);
    return { from: middle - AROUND, to: middle + AROUND };
  }
  const to = view.to ? Date.parse(view.to) : 0;
  if (view.from) return { from: Date.parse(view.from), to };
  const until = to || Math.max(newest, Date.now());
  const read = older?.after ? timeOf(older.after) : pages.oldest?.time;
  const oldest = read ? Date.parse(read) : until;
  const span = SPANS.find((one) => until - oldest < one) || until - oldest;
  return { span, from: until - span, to };
}

/** The counts of the bars, made anew when the search or the range changes, the list goes beyond them, or the stream broke. */
function useCounts(feed, latest, changed) {
  const shown = useRef(null); // the ones before, until there are new ones
  const bounds = boundsOf(feed);
  const { search, from, to, range, id } = feed.view;
  const key = bounds && [search, id, range || (bounds.span ?? from), to, Math.max(feed.connections, 1)].join("\n");
  useEffect(() => {
    if (!bounds) return undefined;
    const counts = new Counts({ search, ...bounds }, () => {
      shown.current = counts;
      changed();
    });
    latest.current = counts;
    counts.start();
    return () => counts.stop();
  }, [key]);
  useEffect(() => {
    const timer = setInterval(changed, SLIDE_MS);
    return () => clearInterval(timer);
  }, []);
  return shown.current;
}

function SearchBox({ search, onSearch, input }) {
  function submit(event) {
    event.preventDefault();
    onSearch(input.current.value.trim());
  }
  const cleared = (event) => !event.target.value && search && onSearch("");
  function left(event) {
    if (event.key !== "Escape") return;
    event.preventDefault(); // else some browsers clear the search
    event.target.blur();
  }
  return html`<form role="search" onSubmit=${submit}>
    <input ref=${input} type="search" aria-label="Search" key=${search} defaultValue=${search} onInput=${cleared} onKeyDown=${left}
      placeholder=${'disk full level=error -host="web 1"'} aria-keyshortcuts="/" autocapitalize="off" spellcheck=${false} />
    <button>Search</button>
  </form>`;
}

/** A time as the value of an input of the type datetime-local, which has no time zone. */
function localValue(time) {
  return time && new Date(time).toLocaleString("sv-SE").replace(" ", "T");
}

/** A range in words; the day stands once if both ends have the same. */
function between({ from, to }) {
  const [begin, end] = [from ? moment(from) : "The begin", to ? moment(to) : "now"];
  return `${begin} to ${end.split(",")[0] === begin.split(",")[0] ? end.split(", ")[1] : end}`;
}

function Range({ view, onRange }) {
  const [editing, setEditing] = useState(false);
  const first = useRef(null);
  const own = view.id ? "Around one message" : !view.range && (view.from || view.to) && between(view);
  useLayoutEffect(() => setEditing(false), [view]); // at once: later it could close a form that was opened since
  useEffect(() => first.current?.focus(), [editing]);
  function choose({ target }) {
    if (target.value === "edit") {
      target.value = own ? "own" : view.range;
      setEditing(true);
    } else {
      onRange({ range: target.value });
    }
  }
  function submit(event) {
    event.preventDefault();
    const given = new FormData(event.target);
    const [from, to] = ["from", "to"].map((name) => given.get(name) && new Date(given.get(name)).toISOString());
    onRange(from || to ? { from, to } : { range: "" });
  }
  return html`<select aria-label="Range" value=${own ? "own" : view.range} onChange=${choose}>
      ${own && html`<option value="own">${own}</option>`}
      <option value="">Any time</option>
      ${Object.entries(RANGES).map(([key, [text]]) => html`<option key=${key} value=${key}>${text}</option>`)}
      <option value="edit">From … to …</option>
    </select>
    ${editing && html`<form class="own" aria-label="Range" onSubmit=${submit}>
      <label>From <input type="datetime-local" step="1" name="from" defaultValue=${localValue(view.from)} ref=${first} /></label>
      <label>To <input type="datetime-local" step="1" name="to" defaultValue=${localValue(view.to)} /></label>
      <span>${zone()}</span>
      <button>Show</button>
      <button type="button" onClick=${() => setEditing(false)}>Cancel</button>
    </form>`}`;
}

/** Says whether new messages are shown, and changes it. */
function Live({ feed, onTurn }) {
  const waits = feed.paused || feed.held;
  const [kind, text] = !feed.live ? ["", "Go live"]
    : !feed.connected ? ["warn", feed.reconnecting || feed.error ? "Not connected" : "Connecting"]
    : waits ? ["warn", feed.waiting ? `${number(feed.waiting)} new` : "Paused"] : ["good", "Live"];
  const title = !feed.live || waits ? "Show new messages as they arrive" : "Pause: new messages are only counted";
  return html`<button type="button" class="live ${kind}" title=${title} aria-keyshortcuts="p" onClick=${onTurn}>${text}</button>`;
}

function Downloads({ feed }) {
  const [said, setSaid] = useState("");
  const running = useRef(null);
  async function save(kind) {
    running.current = new AbortController();
    setSaid("0 messages …");
    try {
      await download(feed.view, feed.keep, kind, running.current.signal, setSaid);
    } catch (error) {
      setSaid(running.current.signal.aborted ? "" : `not saved: ${error.message}`);
    }
    running.current = null;
  }
  return html`<div class="downloads" role="group" aria-label="Download what is found">
    <span role="status">${said}</span>
    ${running.current
      ? html`<button type="button" onClick=${() => running.current.abort()}>Cancel</button>`
      : ["ndjson", "csv"].map((kind) => html`<button key=${kind} type="button" aria-label=${`Download ${kind.toUpperCase()}`} onClick=${() => save(kind)}>↓ ${kind.toUpperCase()}</button>`)}
  </div>`;
}

/** `state` is the word that says how the cluster is. */
export function Explorer({ state }) {
  const [view, go] = useView();
  const latest = useRef(null);
  const [feed, changed] = useFeed(view, (messages) => latest.current?.arrived(messages));
  const counts = useCounts(feed, latest, changed);
  feed.counts = latest.current;
  const [input, help, sending, top] = [useRef(null), useRef(null), useRef(null), useRef(null)];
  function turn() {
    if (!feed.live) return go({ range: "" });
    if (!feed.paused && !feed.held) return feed.pause(true);
    feed.pause(false);
    return top.current?.();
  }
  useKeys({
    "/": () => input.current.focus(),
    p: turn,
    "?": () => help.current.showModal(),
  });
  const isPlain = !view.search && !view.levels.length && !view.from && !view.to && !view.id;
  const isEmpty = feed.loaded && isPlain && !feed.pages.count && !feed.older;
  return html`
    <header>
      <a class="name" href="./">Threefold</a>
      <${SearchBox} search=${view.search} input=${input} onSearch=${(search) => go({ search })} />
      <${Range} view=${view} onRange=${go} />
      <${Live} feed=${feed} onTurn=${turn} />
      ${state}
      <button type="button" class="menu" popovertarget="menu" aria-label="More">⋯</button>
      <div id="menu" popover="auto">
        <button type="button" onClick=${() => sending.current.showModal()}>Send a message</button>
        <button type="button" onClick=${() => help.current.showModal()}>Keys</button>
        <a href="api">HTTP interface</a>
      </div>
    </header>
    <main class="log">
      ${feed.truncated && html`<p class="notice" role="alert">Retention removed some messages before this page could show them.</p>`}
      ${isEmpty
        ? html`<section class="empty"><h1>No messages yet</h1><p>Send the first one. It appears here at once.</p><${Send} /></section>`
        : feed.locked ? html`<${SignIn} error=${feed.error} />`
        : html`
          ${counts && !counts.error
            ? html`<${Bars} counts=${counts} levels=${view.levels} onRange=${(from, to) => go({ from: new Date(from).toISOString(), to: new Date(to).toISOString() })} />`
            : html`<div class="bars" aria-hidden="true"><div class="plot"></div><div class="ticks"></div></div>`}
          <div class="tools">
            <${Levels} counts=${counts} levels=${view.levels} onLevels=${(levels) => go({ levels })} />
            ${feed.isPartly && html`<p>The bars also count what is left out.</p>`}
            ${!view.id && html`<${Downloads} feed=${feed} />`}
          </div>
          <${List} feed=${feed} top=${top} onAnyTime=${() => go({ range: "" })} onNarrow=${(name, value, out) => go({ search: narrowed(view.search, name, value, out) })} />`}
    </main>
    <dialog ref=${sending} aria-label="Send a message"><h2>Send a message</h2><${Send} /><button type="button" onClick=${() => sending.current.close()}>Close</button></dialog>
    <${Help} dialog=${help} />`;
}
