// Holds the list's messages in pages. Distant pages are evicted and keep only their size, so that the scroll bar stays
// as it is. They are reloaded when they come near.
import { dayOf } from "../format.js";

const SIZE = 1000; // messages of a page, after which new ones begin another
const NEAR = 4; // pages on both sides of what is seen that keep their messages

export class Pages {
  constructor(messages = [], oldestFirst = false) {
    this.oldestFirst = oldestFirst;
    this.list = [];
    this.size = 0; // rows of all pages: their messages, and a heading wherever the day changes
    this.append(messages);
  }

  get first() {
    return this.list[0]?.first;
  }

  get last() {
    return this.list.at(-1)?.last;
  }

  get isEndEvicted() {
    return this.list.at(-1)?.messages === null;
  }

  /** True if the message with one id stands above the message with another. */
  precedes(id, otherId) {
    return this.oldestFirst ? id < otherId : id > otherId;
  }

  /** Merge messages in the list's order, without duplicates. Usually `added` is ascending and newer than the rest. */
  merged(messages, added) {
    const newestId = messages.at(this.oldestFirst ? -1 : 0)?.id ?? "";
    const isNewer = added.every(({ id }, at) => id > (at ? added[at - 1].id : newestId));
    if (isNewer) return this.oldestFirst ? messages.concat(added) : [...added].reverse().concat(messages);
    const known = new Set();
    return [...added, ...messages]
      .sort((a, b) => (this.precedes(a.id, b.id) ? -1 : 1))
      .filter(({ id }) => !known.has(id) && known.add(id));
  }

  get count() {
    return this.list.reduce((sum, page) => sum + page.count, 0);
  }

  /** Add a page at the end. */
  append(messages) {
    if (messages.length) this.list.push(this.page(messages));
    this.lay();
  }

  page(messages) {
    return {
      messages,
      first: messages[0],
      last: messages.at(-1),
      count: messages.length,
      rows: null,
      before: null,
      top: 0,
      size: 0,
    };
  }

  /** Add messages, most of them new, wherever they belong; one that is known already changes nothing. */
  insert(messages) {
    // A forgotten page is read again only down to its last message, so those below it need a page of their own.
    const lastPlace = this.list.at(-1)?.messages ? this.list.length - 1 : this.list.length;
    const places = new Map();
    for (const message of messages) {
      const found = this.list.findIndex((page) => !this.precedes(page.last.id, message.id));
      const place = found < 0 ? lastPlace : found;
      if (!places.has(place)) places.set(place, []);
      places.get(place).push(message);
    }
    for (const [place, added] of [...places].sort(([a], [b]) => b - a)) {
      // from the end: places stay valid
      const page = this.list[place];
      const isForgotten = page && !page.messages; // it is read again anyway, but only up to its first message
      const all = this.merged(
        (!isForgotten && page?.messages) || [],
        isForgotten ? added.filter(({ id }) => this.precedes(id, page.first.id)) : added,
      );
      if (!all.length) continue;
      const parts = [];
      while (all.length > 2 * SIZE) parts.unshift(this.page(all.splice(-SIZE)));
      this.list.splice(place, isForgotten ? 0 : 1, this.page(all), ...parts);
    }
    this.lay();
  }

  /** Drop the pages beyond the first `most` messages. Return true if any was dropped. */
  shorten(most) {
    let count = 0;
    const lastKept = this.list.findIndex((page) => {
      count += page.count;
      return count >= most;
    });
    if (lastKept < 0 || lastKept === this.list.length - 1) return false;
    this.list.length = lastKept + 1;
    this.lay();
    return true;
  }

  /** Drop the messages before a time. Return true if there were any. */
  dropBefore(time) {
    if (!(this.first?.time < time || this.last?.time < time)) return false;
    this.list = this.list.filter(({ first, last }) => first.time >= time || last.time >= time);
    const oldestPlace = this.oldestFirst ? 0 : -1;
    const kept = this.list.at(oldestPlace)?.messages?.filter((message) => message.time >= time);
    if (kept) this.list.splice(oldestPlace, 1, ...(kept.length ? [this.page(kept)] : []));
    this.lay();
    return true;
  }

  /** Compute each page's rows, with a heading for each new day, and its offset in the list. */
  lay() {
    let [top, before] = [0, ""];
    for (const page of this.list) {
      if (page.messages && page.before !== before) {
        page.rows = [];
        let day = before;
        for (const message of page.messages) {
          const own = dayOf(message.time);
          if (own !== day && day) page.rows.push({ day: own, id: own });
          day = own;
          page.rows.push(message);
        }
        page.size = page.rows.length;
        page.day = day;
        page.before = before;
      }
      page.top = top;
      top += page.size;
      before = page.day;
    }
    this.size = top;
  }

  /** The rows from one place to another; undefined where the messages have to be read again. */
  between(begin, end) {
    return this.list
      .filter((page) => page.top < end && page.top + page.size > begin)
      .flatMap((page) => {
        const [from, to] = [Math.max(begin - page.top, 0), Math.min(end - page.top, page.size)];
        return page.rows ? page.rows.slice(from, to) : Array.from({ length: to - from });
      });
  }

  /** The place of a message, -1 if it is not here. */
  indexOf(id) {
    const page = this.list.find(({ first, last }) => !this.precedes(id, first.id) && !this.precedes(last.id, id));
    const place = page?.rows?.findIndex((row) => row.id === id) ?? -1;
    return place < 0 ? -1 : page.top + place;
  }

  /** Free the messages that are far from a row; returns the pages near it that have to be read again. */
  near(row) {
    const place = this.list.findIndex((page) => row < page.top + page.size);
    this.list.forEach((page, at) => {
      if (Math.abs(at - place) > NEAR) page.messages = page.rows = null;
    });
    return this.list.filter((page, at) => !page.messages && Math.abs(at - place) <= 1);
  }

  /** Give a page its messages back; it may have lost some that were too old. */
  fill(page, messages) {
    page.messages = messages;
    page.count = messages.length;
    page.before = null;
    this.lay();
  }
}
