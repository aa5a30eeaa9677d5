// The list of messages. Only the rows that can be seen are in the document; all closed ones are equally high.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { html } from "./elements.js";
import { dayOf, moment, timeOf } from "./format.js";
import { useKeys } from "./keys.js";
import { Line } from "./line.js";

const BEYOND = 12; // rows above and below what is seen
const NEAR = 40; // rows before the end, where older messages are loaded
const READING = 2; // rows from the top, where new messages no longer move the list

/** Where rows are, in pixels. `open` is the place of the open row, -1 if there is none; `extra` what it is higher. */
class Layout {
  constructor(height, size, open, extra) {
    Object.assign(this, { height, size, open, extra });
  }

  top(row) {
    return row * this.height + (this.open >= 0 && row > this.open ? this.extra : 0);
  }

  rowAt(top) {
    const below = this.top(this.open + 1);
    if (this.open < 0 || top < this.top(this.open)) return Math.floor(top / this.height);
    return top < below ? this.open : Math.floor((top - this.extra) / this.height);
  }
}

/** What stands below the oldest message. */
function End({ feed, onAnyTime }) {
  const { search, levels, from } = feed.view;
  const isSearch = search || levels.length > 0;
  if (feed.error) return html`<p class="wrong">${feed.error} ${feed.older && html`<button type="button" onClick=${() => feed.more("older", true)}>Try again</button>`}</p>`;
  if (feed.older && feed.isTired) {
    return html`<p>Nothing found back to ${moment(timeOf(feed.older.after))}. <button type="button" onClick=${() => feed.more("older", true)}>Search older messages</button></p>`;
  }
  if (feed.older || !feed.loaded) {
    return html`<p>${isSearch ? "Searching" : "Loading"} …${isSearch && feed.older ? ` back to ${moment(timeOf(feed.older.after))}` : ""}</p>`;
  }
  const what = feed.pages.count ? "No older message" : "No message";
  if (from) return html`<p>${what} ${isSearch ? "found " : ""}since ${moment(from)}. <button type="button" onClick=${onAnyTime}>${isSearch ? "Search" : "Show"} any time</button></p>`;
  return html`<p>${isSearch ? `${what} found.` : "This is the start of the log."}</p>`;
}

/** `top` is a reference through which the caller scrolls to the newest message. Nothing moves while it `isCovered`. */
export function List({ feed, top = {}, isCovered, onNarrow, onContext, onAnyTime }) {
  const box = useRef(null);
  const [seen, setSeen] = useState({ top: 0, height: 800, row: 26 });
  const [open, setOpen] = useState("");
  const [current, setCurrent] = useState("");
  const extra = useRef(0); // pixels by which the open row is higher than others
  const anchor = useRef(null); // the first row that is seen, which stays where it is when others come above it
  const focus = useRef(false); // the current line gets the focus when it is drawn
  const [, draw] = useState({});
  const { pages } = feed;
  const layout = new Layout(seen.row, pages.size, open ? pages.indexOf(open) : -1, extra.current);
  const first = Math.min(layout.rowAt(seen.top), Math.max(pages.size - 1, 0));
  const begin = Math.max(first - BEYOND, 0);
  const end = Math.min(layout.rowAt(seen.top + seen.height) + BEYOND, pages.size);
  const rows = pages.between(begin, end);

  const measure = () => {
    const row = parseFloat(getComputedStyle(box.current).getPropertyValue("--row"));
    setSeen({ top: box.current.scrollTop, height: box.current.clientHeight, row });
  };
  useLayoutEffect(() => {
    measure();
    const resized = new ResizeObserver(measure);
    resized.observe(box.current);
    return () => resized.disconnect();
  }, []);
  useLayoutEffect(() => {
    const opened = box.current.querySelector(".row.open");
    const higher = opened ? opened.offsetHeight - seen.row : layout.open < 0 ? 0 : extra.current;
    if (higher !== extra.current) {
      extra.current = higher;
      draw({});
    }
    const line = focus.current && box.current.querySelector(`[data-id="${current}"]`);
    if (line) {
      focus.current = false;
      line.focus({ preventScroll: true });
    }
  });
  useLayoutEffect(() => {
    const at = anchor.current?.pages === pages ? pages.indexOf(anchor.current.id) : -1;
    if (at >= 0 && (feed.held || !feed.live)) box.current.scrollTop += (at - anchor.current.at) * seen.row;
    const row = pages.between(first, first + 2).find((one) => one?.time);
    anchor.current = row ? { pages, id: row.id, at: pages.indexOf(row.id) } : null;
  });
  useLayoutEffect(() => feed.hold(isCovered || Boolean(open) || seen.top > READING * seen.row)); // at once: the next key depends on it
  useEffect(() => {
    if (end + NEAR >= pages.size) feed.more("older");
    feed.see(first);
  });
  useLayoutEffect(() => { // a new list begins at its top, or with the linked message open
    if (!feed.loaded) return;
    setOpen("");
    extra.current = 0;
    box.current.scrollTop = 0;
    if (!feed.view.id) return;
    const { id } = feed.view;
    if (onContext) setOpen(id); // but not in a context, where the neighbours need the room
    setCurrent(id);
    box.current.scrollTop = Math.max(pages.indexOf(id) * seen.row - box.current.clientHeight / 3, 0);
  }, [feed, feed.loaded]);
  top.current = () => {
    setOpen("");
    box.current.scrollTop = 0;
    feed.hold(false);
  };

  function show(row) {
    const [above, below] = [layout.top(row), layout.top(row + 1)];
    if (above < box.current.scrollTop) box.current.scrollTop = above;
    else if (below > box.current.scrollTop + seen.height - 2 * seen.row) box.current.scrollTop = below - seen.height + 2 * seen.row;
  }
  function move(step) {
    const at = pages.indexOf(current);
    let next = at < 0 ? first : at + step;
    if (pages.between(next, next + 1)[0]?.day) next += step; // a heading
    const [row] = next < 0 ? [] : pages.between(next, next + 1);
    if (!row) return;
    focus.current = true;
    setCurrent(row.id);
    show(next);
  }
  function toggle(id) {
    setCurrent(id);
    setOpen(open === id ? "" : id);
  }
  const inList = ({ target }) => box.current.contains(target);
  const onLine = ({ target }) => target.matches(".what") && toggle(target.dataset.id);
  useKeys({
    j: () => move(1),
    k: () => move(-1),
    c: () => {
      const message = rows.find((row) => row?.id === current);
      if (message) onContext?.(message);
    },
    ArrowDown: (event) => inList(event) && move(1),
    ArrowUp: (event) => inList(event) && move(-1),
    Enter: (event) => (event.target.matches(".what") ? onLine(event) : false),
    " ": (event) => (event.target.matches(".what") ? onLine(event) : false),
    Escape: () => {
      if (!open) return false;
      focus.current = true;
      setOpen("");
    },
  }, box);

  const tabbed = rows.some((row) => row?.id === current) ? current : rows.find((row) => row?.time)?.id; // Tab goes there
  const day = pages.between(first, first + 1)[0];
  return html`<div class="list ${feed.loaded ? "" : "stale"}" ref=${box} onScroll=${measure} aria-busy=${feed.loading}>
    <p class="day">${day ? day.day || dayOf(day.time) : " "}</p>
    ${feed.view.id && html`<p class="newer">
      ${feed.newer ? html`<button type="button" onClick=${() => feed.more("newer", true)}>Newer messages</button>` : feed.loaded && "No newer message."}
    </p>`}
    <ol aria-label="Messages, the newest first" style=${{ paddingTop: `${layout.top(begin)}px`, paddingBottom: `${layout.top(pages.size) - layout.top(end)}px` }}>
      ${rows.map((row, at) => {
        if (!row) return html`<li key=${begin + at} class="row">…</li>`;
        if (row.day) return html`<li key=${row.id} class="row heading">${row.day}</li>`;
        return html`<${Line} key=${row.id} message=${row} open=${row.id === open} current=${row.id === tabbed} target=${row.id === feed.view.id}
          onToggle=${toggle} onNarrow=${onNarrow} onContext=${onContext} />`;
      })}
    </ol>
    <div class="end" role="status">
      <${End} feed=${feed} onAnyTime=${onAnyTime} />
      ${feed.hint && !pages.count && html`<p class="notice hint">${feed.hint}</p>`}
    </div>
  </div>`;
}
