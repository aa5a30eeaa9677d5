// Loads the messages of a view: the first page, further pages on scrolling, and new messages as they arrive.
import { useLayoutEffect, useRef } from "preact/hooks";
import { decoded, follow, isFinal, isLocked, jsonOf, serverNow } from "../requests.js";
import { useRedraw } from "../elements.js";
import { isSearchable } from "../search/query-outline.js";
import { Pages } from "./page-cache.js";
import { urlOf } from "../search/query-builder.js";

const FIRST = 100; // messages of the first request, which are shown soonest
const PAGE = 1000; // of all others
const NEIGHBOURS = 20; // newer messages above a linked one
const AUTO_SEARCH_MS = 30000; // of a search that finds nothing; then the user has to ask for more
const RETRY_MS = 2000; // after the stream ended, or messages could not be read
const FLUSH_MS = 200; // from a new message until it is shown, so that a burst is drawn at once
const WAITING = 6000; // new messages that are kept until they are shown; after more, the newest ones are read again
const LIVE = 5000; // messages that the list keeps below the user's place while new ones come in
const BURST = 500; // After so many new messages, the feed checks whether its stream keeps up with the log.
const CHECK_MS = 1000; // shortest pause between two such checks

/** The next higher UUID. */
function successor(id) {
  const digits = (BigInt(`0x${id.replaceAll("-", "")}`) + 1n).toString(16).padStart(32, "0");
  return digits.replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

/** A URL that asks for annotated messages. */
function annotated(url) {
  return `${url}&with=error,level,matches,record,service,text`;
}

/** The feed of a view, which is replaced when the view changes. */
export function useFeed(view, onArrived) {
  const changed = useRedraw();
  const latest = useRef(null);
  if (latest.current?.view !== view)
    latest.current = new Feed(view, { changed, onArrived, pages: latest.current?.pages });
  const feed = latest.current;
  useLayoutEffect(() => {
    // at once: the first message is what the user waits for
    feed.start();
    return () => feed.stop();
  }, [feed]);
  return feed;
}

/**
 * view: `search` is the query, `levels` those that are shown (all if there are none), `from` and `to`
 * bounds in RFC 3339 ("" for none). With `id`, the messages around that one. It is live unless it has `id` or `to`.
 * changed: called after each change of the attributes.
 * onArrived: called with new messages.
 * pages: those of the view before, which are shown until the first answer.
 *
 * below, above: parameters of the next request at that end of the list; null at the end.
 * waiting: number of new messages that are not shown, because the user reads.
 */
class Feed {
  constructor(view, { changed, onArrived, pages = new Pages() }) {
    this.view = view;
    this.from = view.from; // It moves on in a range such as the last 15 minutes.
    this.changed = changed;
    this.onArrived = onArrived;
    this.pages = pages;
    this.below = null;
    this.above = null;
    this.live = !view.id && !view.to;
    this.order = view.oldestFirst ? "asc" : "desc";
    this.position = ""; // from which the stream continues
    this.truncated = false; // retention has overtaken the position
    this.connected = false;
    this.outage = ""; // why no new messages can be read
    this.connections = 0; // so far
    this.skips = 0; // how often the stream has begun anew at the end of the log, and so left messages out
    this.isBehind = false; // more than a page of messages lies between the position and the end of the log
    this.unchecked = 0; // messages that have arrived since `isBehind` was last checked
    this.isChecking = false;
    this.row = 0; // the first row that the user sees
    this.readMs = 0; // when the server last said that it has no newer message
    this.paused = false; // by the user
    this.held = false; // because the user reads
    this.loading = false;
    this.loaded = false;
    this.error = "";
    this.errorPosition = undefined; // in the query
    this.hint = ""; // about a likely mistake in the query
    this.hintIfEmpty = ""; // becomes the hint if the search ends without a match
    this.serverErrorsHint = ""; // its part about 5xx lines that the query leaves out
    this.locked = false;
    this.refused = false; // the server answered, and a retry is useless
    this.arrived = []; // not shown yet
    this.waiting = 0;
    this.missed = false; // some of those that wait are not kept
    this.oldestWaiting = null; // the lowest id of those that wait; "" if it is unknown
    this.idle = 0; // since when a search has found nothing
    this.stopped = new AbortController();
  }

  start() {
    if (!isSearchable(this.view)) return;
    this.load(async () => {
      if (this.live) await this.locate(); // before the first page, so that nothing falls between the two
      await (this.view.id ? this.around(this.view.id) : this.first());
      if (this.live) this.connect();
    });
  }

  /** Take the current end of the log as the position. If that fails, the list is still shown, and `connect` retries. */
  async locate() {
    this.position = await jsonOf(this.urlAt("now"), { signal: this.stopped.signal }).then(
      ({ next }) => next,
      () => "",
    );
  }

  urlAt(position) {
    return urlOf("messages", this.view, { position, from: "" }); // a stream has no time range
  }

  read(url) {
    return jsonOf(annotated(url), { signal: this.stopped.signal }, decoded);
  }

  stop() {
    this.stopped.abort();
    this.stream?.abort();
    for (const timer of [this.reconnecting, this.retrying, this.flushing]) clearTimeout(timer);
  }

  /** Run an async change while showing `loading`. Record any error, and retry if nothing has loaded yet. */
  async load(change) {
    this.loading = true;
    this.error = "";
    this.changed();
    try {
      await change();
    } catch (error) {
      if (this.stopped.signal.aborted) return;
      this.error = error.message;
      this.errorPosition = error.position;
      this.refused = isFinal(error);
      this.locked = isLocked(error);
      if (!this.loaded) this.pages = new Pages();
      if (!this.loaded && !isFinal(error)) {
        clearTimeout(this.retrying);
        this.retrying = setTimeout(() => this.start(), RETRY_MS);
      }
    }
    this.loading = false;
    this.changed();
  }

  async page(params) {
    const askedMs = serverNow();
    const page = await this.read(urlOf("messages", this.view, { limit: PAGE, from: this.from, ...params }));
    const reachesNewest = params.order === "asc" && !params.to && !page.next;
    if (reachesNewest) this.readMs = askedMs;
    this.hint = page.hint ?? this.hint;
    this.hintIfEmpty = page.hint_if_empty ?? this.hintIfEmpty;
    if (!page.next && !page.messages.length && !this.pages.count) this.hint ||= this.hintIfEmpty;
    this.serverErrorsHint = page.server_errors_hint ?? this.serverErrorsHint;
    return page;
  }

  /** Replace the list with its first messages. */
  async first() {
    const { messages, next } = await this.page({ order: this.order, limit: FIRST });
    this.pages = new Pages(messages, this.view.oldestFirst);
    this.below = next && { after: next };
    this.loaded = true;
  }

  async around(id) {
    const message = await jsonOf(
      urlOf(`messages/${encodeURIComponent(id)}`, { topic: this.view.topic }),
      { signal: this.stopped.signal },
      decoded,
    );
    const [older, newer] = await Promise.all([
      this.page({ order: "desc", after: successor(message.id), limit: FIRST }), // includes the message, with its level
      this.page({ order: "asc", after: message.id, limit: NEIGHBOURS }),
    ]);
    this.pages = new Pages([...newer.messages.reverse(), ...older.messages]);
    this.below = older.next && { after: older.next };
    this.above = newer.next && { after: newer.next };
    this.loaded = true;
  }

  /** Load the next messages in a direction, "below" or "above"; `asked` is true if the user asked for them. */
  async more(direction, asked) {
    if (!this[direction] || this.loading || ((this.needsConfirmation || this.error) && !asked)) return;
    if (asked) this.idle = 0;
    const [next, pages] = [this[direction], this.pages];
    await this.load(async () => {
      const page = await this.page({ order: direction === "below" ? this.order : "asc", ...next });
      if (this.pages !== pages || this[direction] !== next) return; // they were replaced meanwhile
      if (direction === "below") pages.append(page.messages);
      else pages.insert(page.messages);
      this[direction] = page.next && { after: page.next };
      this.idle = page.messages.length ? 0 : this.idle || Date.now();
    });
    this.flush(); // what arrived meanwhile had to wait for the new cursor
  }

  /** Load the messages above a linked one. If the list has already reached the newest, look for new ones. */
  newer() {
    this.above ??= { after: this.pages.first?.id ?? this.view.id };
    return this.more("above", true);
  }

  /** True if a search has found nothing for so long that it continues only when the user asks. */
  get needsConfirmation() {
    return this.idle > 0 && Date.now() - this.idle > AUTO_SEARCH_MS;
  }

  /** Reload the evicted pages near a row. */
  async see(row) {
    this.row = row;
    for (const page of this.pages.near(row)) {
      if (page.reading) continue;
      page.reading = true;
      try {
        await this.refill(page);
      } catch (error) {
        if (this.stopped.signal.aborted) return;
        this.error = error.message;
        await new Promise((resume) => setTimeout(resume, RETRY_MS));
      }
      page.reading = false;
      this.changed();
    }
  }

  async refill(page) {
    const [oldest, newest] = this.view.oldestFirst ? [page.first, page.last] : [page.last, page.first];
    const bounds = { order: this.order, from: oldest.time, to: new Date(Date.parse(newest.time) + 1).toISOString() };
    const found = [];
    for (let next; next !== null; ) {
      const part = await this.page({ ...bounds, after: next });
      found.push(...part.messages.filter(({ id }) => id <= newest.id && id >= oldest.id));
      next = part.next;
    }
    this.pages.fill(page, found);
  }

  /** Follow the log from the position until the feed is stopped. */
  async connect() {
    if (this.stopped.signal.aborted) return;
    this.stream = new AbortController();
    const { signal } = this.stream;
    const onOpen = () => {
      if (this.connected) return; // a renewed stream is not an interruption
      this.connected = true;
      this.outage = "";
      this.connections += 1;
      this.changed();
    };
    const onPage = (page) => signal.aborted || this.arrive(page);
    try {
      if (!this.position) {
        await this.locate();
        if (this.position) this.skips += 1;
        this.missed = true;
        this.oldestWaiting = "";
        this.flush();
      }
      for (let isWanted = Boolean(this.position); isWanted; )
        isWanted = await follow(annotated(this.urlAt(this.position)), signal, { onOpen, onPage });
    } catch (error) {
      if (signal.aborted) return;
      if (isFinal(error)) {
        this.connected = false;
        await this.load(() => Promise.reject(error));
        return;
      }
      // A facade limits its streams, but not pages.
      const page = error.status && (await this.read(`${this.urlAt(this.position)}&limit=${PAGE}`).catch(() => null));
      if (page) onPage(page);
      this.outage = page ? "" : error.message;
    }
    if (signal.aborted) return;
    this.connected = false;
    this.changed();
    this.reconnecting = setTimeout(() => this.connect(), RETRY_MS);
  }

  /**
   * Check whether the stream lags behind the log, as it does during an import, until it no longer does. A stream that
   * lags begins anew at the end of the log, unless the user would lose their place in the list.
   */
  async keepUp() {
    if (this.isChecking) return;
    this.isChecking = true;
    const { signal } = this.stopped;
    while ((this.unchecked >= BURST || this.isBehind) && !signal.aborted) {
      if (this.position) {
        this.unchecked = 0;
        const rest = await jsonOf(`${this.urlAt(this.position)}&limit=${PAGE}`, { signal }).catch(() => ({}));
        if (signal.aborted) return;
        this.isBehind = Boolean(rest.more); // A failed check is ignored, because the stream reports outages.
        const isReading = this.paused || this.held || (this.view.oldestFirst && this.row > 0);
        if (this.isBehind && this.connected && !isReading) {
          this.stream.abort();
          this.position = "";
          this.connect();
        }
        this.changed();
      }
      await new Promise((resume) => setTimeout(resume, CHECK_MS));
    }
    this.isChecking = false;
  }

  /** Queue the messages of a stream event for display, except those that the list already has. */
  arrive({ messages, next, truncated }) {
    if (this.stopped.signal.aborted) return;
    this.position = next || this.position;
    this.truncated ||= Boolean(truncated);
    this.unchecked += messages.length;
    if (this.unchecked >= BURST) this.keepUp();
    const inRange = messages.filter(({ time }) => time >= this.from);
    if (!inRange.length && !truncated) return;
    this.onArrived(inRange);
    this.flushing ??= setTimeout(() => this.flush(), FLUSH_MS);
    const unknown = inRange.filter(({ id }) => this.pages.indexOf(id) < 0);
    this.arrived.push(...unknown);
    this.waiting += unknown.length;
    for (const { id } of unknown) if (this.oldestWaiting === null || id < this.oldestWaiting) this.oldestWaiting = id;
    if (this.arrived.length > WAITING) {
      this.arrived = [];
      this.missed = true;
    }
  }

  /** Show the queued messages, unless the feed is paused or the user is reading. */
  flush() {
    clearTimeout(this.flushing);
    this.flushing = undefined;
    const mayChange = !this.paused && !this.held && !this.loading;
    if ((this.waiting || this.missed) && mayChange) {
      if (!this.missed) {
        this.insertArrived();
      } else if (this.view.oldestFirst && this.pages.last?.id < this.oldestWaiting) {
        this.below = { after: this.pages.last.id }; // All of them belong below the list, so the user keeps their place.
        this.missed = false;
      } else {
        this.replace();
      }
      this.arrived = [];
      this.waiting = 0;
      this.oldestWaiting = null;
    }
    const hasDropped = mayChange && this.live && this.pages.dropBefore(this.from);
    if (hasDropped && !this.view.oldestFirst) this.below = null;
    this.changed();
  }

  /** Put the queued messages into the list. Those that belong below its loaded part come with their page. */
  insertArrived() {
    const { pages } = this;
    if (!pages.count) this.hint = ""; // it explained why nothing matched
    if (pages.isEndEvicted) this.below ??= { after: pages.last.id };
    pages.insert(this.arrived.filter(({ id }) => !this.below || !pages.precedes(this.below.after, id)));
    if (pages.shorten(this.row + LIVE)) this.below = { after: pages.last.id };
  }

  /** Move the start of the range. The messages before it leave the list, unless the user is reading. */
  advance(from) {
    this.from = from;
    this.flush();
  }

  /** Read the list again, because more has arrived than was kept. */
  async replace() {
    this.missed = false;
    const before = this.pages;
    await this.load(() => this.first());
    if (this.pages === before) Object.assign(this, { missed: true, oldestWaiting: "" });
    if (!this.stopped.signal.aborted)
      this.flushing ??= setTimeout(() => this.flush(), this.error ? RETRY_MS : FLUSH_MS);
  }

  /** Keep new messages back while the user reads. */
  hold(held) {
    if (held === this.held) return;
    this.held = held;
    this.flush();
  }

  pause(paused) {
    this.paused = paused;
    this.flush();
    this.changed();
  }
}
