// The list of messages. Only the rows that can be seen are in the document.
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { html } from "../elements.js";
import { clock, dayOf, moment, number, timeOf, visible } from "../format.js";
import { useKeys } from "./keyboard-shortcuts.js";
import { Heights } from "./row-layout.js";
import { Line, fieldsAndMembersOf, fieldsOf } from "./message-row.js";
import { FieldRanking } from "./field-ranking.js";

const BEYOND = 12; // rows above and below what is seen
const NEAR = 40; // rows before the end, where further messages are loaded
const READING = 2; // rows from the top, where new messages no longer move the list
const COLUMN_CHARACTERS = 36; // longer values are cut off
const SERVICE_CHARACTERS = 22; // longer names are cut off
const FIRST_ROWS = 100; // decide the order of the fields and the width of the services
const NO_COLUMNS = [];
const WRAP_KEY = "threefold-wrap"; // in the local storage

/** The widths of the columns as CSS variables. They fit the values seen so far, and only grow, so scrolling is calm. */
function useWidths(columns, rows) {
  const { current: widths } = useRef(new Map());
  for (const { name, value } of columns.length ? rows.flatMap((row) => (row?.time ? fieldsOf(row) : [])) : []) {
    if (columns.includes(name)) widths.set(name, Math.max(widths.get(name) ?? 0, value.length));
  }
  const width = (name) => Math.min(Math.max(widths.get(name) ?? 0, name.length + 2) + 1, COLUMN_CHARACTERS);
  return Object.fromEntries(columns.map((name, at) => [`--column-${at}`, `${width(name)}ch`]));
}

/**
 * The `ranking` of the fields, and the `serviceWidths` as CSS variables. Both come from the first messages of a list, so
 * that no row moves when more arrive. A later service with a longer name widens only its own rows.
 */
function useRowFormat(pages) {
  return useMemo(() => {
    const messages = pages.between(0, FIRST_ROWS).filter((row) => row?.time);
    const longest = Math.max(0, ...messages.map(({ service = "" }) => service.length));
    const serviceWidths = {
      "--service-width": `${Math.min(longest, SERVICE_CHARACTERS)}ch`,
      "--service-limit": `${SERVICE_CHARACTERS}ch`,
    };
    return { ranking: new FieldRanking(messages, fieldsAndMembersOf), serviceWidths };
  }, [pages, pages.size > 0]);
}

function Headings({ columns, onColumn }) {
  return (
    columns.length > 0 &&
    html`<div class="headings" role="group" aria-label="Columns">
    ${columns.map(
      (
        name,
        at,
      ) => html`<button key=${name} type="button" style=${{ width: `var(--column-${at})` }} aria-label=${`Remove the column ${name}`}
      title="Remove this column" onClick=${() => onColumn(name)}><bdi>${visible(name)}</bdi> ×</button>`,
    )}
  </div>`
  );
}

/** What stands below the last message. */
function End({ feed, onAnyTime, onResume }) {
  const { search, levels, to, oldestFirst } = feed.view;
  const { from, waiting } = feed;
  const [further, towards] = oldestFirst ? ["newer", "up to"] : ["older", "back to"];
  const isSearch = search || levels.length > 0;
  if (feed.error)
    return html`<p class="wrong">${feed.error} ${feed.below && html`<button type="button" onClick=${() => feed.more("below", true)}>Try again</button>`}</p>`;
  if (feed.below && feed.needsConfirmation) {
    return html`<p>Nothing found ${towards} ${moment(timeOf(feed.below.after))}. <button type="button" onClick=${() => feed.more("below", true)}>Search ${further} messages</button></p>`;
  }
  if (feed.below || !feed.loaded) {
    return html`<p>${isSearch ? "Searching" : "Loading"} …${isSearch && feed.below ? ` ${towards} ${moment(timeOf(feed.below.after))}` : ""}</p>`;
  }
  const endsAtNewest = oldestFirst || !feed.pages.count;
  if (endsAtNewest && waiting && (feed.paused || feed.held))
    return html`<p><button type="button" onClick=${onResume}>Show ${number(waiting)} new ${waiting === 1 ? "message" : "messages"}</button></p>`;
  if (endsAtNewest && (feed.missed || feed.isBehind)) return html`<p>Catching up …</p>`;
  if (oldestFirst && feed.pages.count) {
    if (feed.outage) return html`<p>Newer messages cannot be read now.</p>`;
    const mayHaveGrown = Date.parse(to) > feed.readMs; // A range with an end is read only once.
    return html`<p>No newer message ${isSearch ? "found" : "was stored"}${from || to ? " in this range" : ""}${mayHaveGrown ? ` as of ${clock(feed.readMs)}` : ""}.</p>`;
  }
  const what = feed.pages.count ? "No older message" : "No message";
  // A screen reader must not announce each move of a range's start.
  if (from)
    return html`<p>${what} ${isSearch ? "found " : ""}since <span aria-live="off">${moment(from)}</span>. <button type="button" onClick=${onAnyTime}>${isSearch ? "Search" : "Show"} any time</button></p>`;
  return html`<p>${isSearch ? `${what} found.` : "This is the start of the log."}</p>`;
}

/**
 * `top` is a reference through which the caller shows the new messages. Nothing moves while it `isCovered`.
 * `actions` has onTerm(term, exclude), onEverywhere(field), and optionally onColumn(name), onContext(message), onAnyTime().
 */
export function List({ feed, hint, top = {}, columns = NO_COLUMNS, isCovered, actions }) {
  const { onContext, onColumn, onAnyTime } = actions;
  const box = useRef(null);
  const [seen, setSeen] = useState({ top: 0, height: 800, row: 26 });
  const [open, setOpen] = useState("");
  const [current, setCurrent] = useState("");
  const [wraps, setWraps] = useState(() => Boolean(localStorage.getItem(WRAP_KEY)));
  const anchor = useRef(null); // the first row that is seen, which stays where it is when others come above it
  const focus = useRef(false); // the current line gets the focus when it is drawn
  const { pages } = feed;
  const { oldestFirst } = feed.view;
  const heights = useMemo(() => new Heights(), [pages, wraps, seen.row]);
  const layout = heights.layout(pages, seen.row, open);
  const first = Math.min(layout.rowAt(seen.top), Math.max(pages.size - 1, 0));
  const begin = Math.max(first - BEYOND, 0);
  const end = Math.min(layout.rowAt(seen.top + seen.height) + BEYOND, pages.size);
  const rows = pages.between(begin, end);
  const widths = useWidths(columns, rows);
  const { ranking, serviceWidths } = useRowFormat(pages);

  const extracted = feed.view.outline?.fields;
  const scrolled = box.current?.scrollTop; // A list that becomes shorter may lose this position.
  const focused = box.current?.querySelector(".what:focus-visible");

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
    // A line leaves the document when it is scrolled far away, as by Page Down. The keyboard then stays in the list.
    const successor = focused && !focused.isConnected && pages.between(first, end).find((row) => row?.time);
    if (successor && !focus.current) {
      box.current.querySelector(`[data-id="${successor.id}"]`).focus({ preventScroll: true });
      setCurrent(successor.id);
    }
    const line = focus.current && box.current.querySelector(`[data-id="${current}"]`);
    if (line) {
      focus.current = false;
      line.focus({ preventScroll: true });
    }
  });
  useLayoutEffect(() => {
    const list = box.current;
    const isResized = heights.measure(rows, list.querySelector("ol").children, seen.row, open);
    const drawn = isResized ? heights.layout(pages, seen.row, open) : layout;
    const at = anchor.current?.pages === pages ? pages.indexOf(anchor.current.id) : -1;
    let shift = 0;
    if (at >= 0 && (feed.held || !feed.live || (oldestFirst && scrolled > 0))) {
      shift = layout.top(at) - anchor.current.top;
      // Rows that turn out higher must not push the anchor away, unless the user has jumped elsewhere.
      const staysNear = shift !== 0 || (at < end && scrolled > 0);
      if (staysNear) shift += drawn.top(at) - layout.top(at);
    }
    if (shift) list.scrollTop = scrolled + shift;
    const place = drawn.rowAt(list.scrollTop);
    const row = pages.between(place, place + 2).find((message) => message?.time);
    anchor.current = row ? { pages, id: row.id, top: drawn.top(pages.indexOf(row.id)) } : null;
    if (isResized || shift) measure();
  });
  const hasLeftNewest = !oldestFirst && seen.top > READING * seen.row; // New messages at the end move no row.
  useLayoutEffect(() => feed.hold(isCovered || Boolean(open) || hasLeftNewest)); // at once: the next key depends on it
  useEffect(() => {
    if (end + NEAR >= pages.size) feed.more("below");
    feed.see(first);
  });
  useLayoutEffect(() => {
    // a new list begins at its top, or with the linked message open
    if (!feed.loaded) return;
    setOpen("");
    anchor.current = null;
    box.current.scrollTop = 0;
    if (!feed.view.id) return;
    const { id } = feed.view;
    if (onContext) setOpen(id); // but not in a context, where the neighbours need the room
    setCurrent(id);
    anchor.current = { pages, id, top: heights.layout(pages, seen.row, open).top(pages.indexOf(id)) };
    box.current.scrollTop = Math.max(anchor.current.top - box.current.clientHeight / 3, 0);
    measure();
  }, [feed, feed.loaded]);
  top.current = () => {
    if (!box.current) return; // the patterns have taken the place of the list
    setOpen("");
    if (!oldestFirst) box.current.scrollTop = 0;
    feed.hold(false);
  };
  function resume() {
    feed.pause(false);
    top.current();
  }

  function show(row) {
    const [above, below] = [layout.top(row), layout.top(row + 1)];
    if (above < box.current.scrollTop) box.current.scrollTop = above;
    else if (below > box.current.scrollTop + seen.height - 2 * seen.row)
      box.current.scrollTop = below - seen.height + 2 * seen.row;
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
  function toggleWrap() {
    localStorage.setItem(WRAP_KEY, wraps ? "" : "1");
    setWraps(!wraps);
  }
  const inList = ({ target }) => box.current.contains(target);
  const onLine = ({ target }) => target.matches(".what") && toggle(target.dataset.id);
  useKeys(
    {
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
    },
    box,
  );

  const tabbed = rows.some((row) => row?.id === current) ? current : rows.find((row) => row?.time)?.id; // Tab goes there
  const day = pages.between(first, first + 1)[0];
  return html`<div class="listed" style=${{ ...widths, ...serviceWidths }}>
    ${hint && html`<p class="notice hint" role="status">${hint}</p>`}
    <${Headings} columns=${columns} onColumn=${onColumn} />
    <label class="option wrap"><input type="checkbox" checked=${wraps} onChange=${toggleWrap} /> Wrap</label>
    <div class="list ${wraps ? "wrapped" : ""} ${feed.loaded ? "" : "stale"}" ref=${box} onScroll=${measure} aria-busy=${feed.loading}>
      <p class="day">${day ? day.day || dayOf(day.time) : " "}</p>
      ${
        feed.view.id &&
        html`<p class="newer">
        ${feed.loaded && html`<button type="button" onClick=${() => feed.newer()}>${feed.above ? "Newer messages" : `No newer message as of ${clock(feed.readMs)}. Check again`}</button>`}
      </p>`
      }
      <ol onToggleCapture=${measure} aria-label="Messages, the ${oldestFirst ? "oldest" : "newest"} first" style=${{ paddingTop: `${layout.top(begin)}px`, paddingBottom: `${layout.top(pages.size) - layout.top(end)}px` }}>
        ${rows.map((row, at) => {
          if (!row) return html`<li key=${begin + at} class="row">…</li>`;
          if (row.day) return html`<li key=${row.id} class="row heading">${row.day}</li>`;
          return html`<${Line} key=${row.id} message=${row} open=${row.id === open} current=${row.id === tabbed} target=${row.id === feed.view.id}
            wraps=${wraps} extracted=${extracted} search=${feed.view.search} onToggle=${toggle} columns=${columns} ranking=${ranking} actions=${actions} />`;
        })}
      </ol>
      <div class="end" role="status">
        <${End} feed=${feed} onAnyTime=${onAnyTime} onResume=${resume} />
      </div>
    </div>
  </div>`;
}
