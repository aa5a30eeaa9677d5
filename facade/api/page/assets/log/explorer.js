// The log: search, ranges and levels, bars over time, and the list of messages.
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { Bars } from "./bars.js";
import { Context } from "./context.js";
import { Counts } from "./counts.js";
import { Downloads } from "./download.js";
import { Dialog, html, useRedraw } from "./elements.js";
import { useFeed } from "./feed.js";
import { FieldList } from "./fields.js";
import { number } from "./format.js";
import { Help, useKeys } from "./keys.js";
import { Legend } from "./levels.js";
import { List } from "./list.js";
import { Range } from "./range.js";
import { narrowed } from "./search.js";
import { QueryError, SearchBox, Syntax } from "./searchbox.js";
import { Send } from "./send.js";
import { SignIn } from "./signin.js";
import { useView } from "./view.js";

const NARROW = matchMedia("(max-width: 50rem)"); // as in style.css: the field list covers the messages
const NO_FIELDS_KEY = "threefold-fields-off"; // in the local storage

/** The feed and the counts of a view. Counting starts after the first page, and again when the stream was broken. */
function useMessages(view) {
  const redraw = useRedraw();
  const counts = useMemo(() => new Counts(view, redraw), [view]);
  const feed = useFeed(view, (messages) => counts.arrived(messages));
  useLayoutEffect(() => () => counts.stop(), [counts]);
  useLayoutEffect(() => {
    if (feed.loaded) counts.start();
  }, [counts, feed.loaded, Math.max(feed.connections, 1)]);
  return [feed, counts];
}

function Total({ counts }) {
  const total = counts.total();
  if (counts.error) return html`<p class="total">Not counted</p>`;
  if (!counts.done) return html`<p class="total">Counting … ${counts.progress > 0 && `${Math.floor(100 * counts.progress)} %`}</p>`;
  return html`<p class="total"><b>${number(total)}</b> ${total === 1 ? "message" : "messages"}</p>`;
}

/** The bars, legend, fields and list of one view; `go` changes the view. */
function Results({ feed, counts, top, go }) {
  const { view } = feed;
  const [hasFields, setHasFields] = useState(!NARROW.matches && !localStorage.getItem(NO_FIELDS_KEY));
  const [context, setContext] = useState(null); // the message whose context is shown
  const hasFailed = Boolean(feed.error) && !feed.loaded;
  useLayoutEffect(() => setContext(null), [view]);
  function toggleFields() {
    localStorage.setItem(NO_FIELDS_KEY, hasFields ? "1" : "");
    setHasFields(!hasFields);
  }
  function narrow(field, exclude) {
    if (NARROW.matches) setHasFields(false);
    go({ search: narrowed(view.search, field, exclude) });
  }
  if (hasFailed) return html`<section class="empty"><p class="wrong" role="alert">${feed.error}</p></section>`;
  return html`
    <${Bars} counts=${counts} onRange=${go} />
    <div class="tools">
      <button type="button" class="toggle" aria-pressed=${hasFields} onClick=${toggleFields}>Fields</button>
      <${Total} counts=${counts} />
      <${Legend} counts=${counts} levels=${view.levels} onLevels=${(levels) => go({ levels })} />
      <${Downloads} view=${view} />
    </div>
    <div class="panes">
      ${hasFields && html`<${FieldList} counts=${counts} onNarrow=${narrow} />`}
      <${List} feed=${feed} top=${top} isCovered=${Boolean(context)} onAnyTime=${() => go({ range: "" })} onNarrow=${narrow} onContext=${setContext} />
    </div>
    ${context && html`<${Context} message=${context} onNarrow=${narrow} onClose=${() => setContext(null)} />`}`;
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

/** `state` is the word that says how the cluster is. */
export function Explorer({ state }) {
  const [view, go] = useView();
  const [feed, counts] = useMessages(view);
  const [input, help, syntax, sending, top] = [useRef(null), useRef(null), useRef(null), useRef(null), useRef(null)];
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
      <${SearchBox} view=${view} position=${feed.errorPosition} input=${input} onHelp=${() => syntax.current.showModal()} onSearch=${(search) => go({ search })} />
      <${Range} view=${view} onRange=${go} />
      <${Live} feed=${feed} onTurn=${turn} />
      ${state}
      <button type="button" class="menu" popovertarget="menu" aria-label="More">⋯</button>
      <div id="menu" popover="auto">
        <button type="button" onClick=${() => sending.current.showModal()}>Send a message</button>
        <button type="button" onClick=${() => help.current.showModal()}>Keyboard shortcuts</button>
        <a href="api">HTTP API</a>
      </div>
    </header>
    <main class="log">
      ${feed.truncated && html`<p class="notice" role="alert">Retention removed some messages before this page could show them.</p>`}
      ${isEmpty
        ? html`<section class="empty"><h1>No messages yet</h1><p>Send the first one. It appears here at once.</p><${Send} /></section>`
        : feed.locked ? html`<${SignIn} error=${feed.error} />`
        : feed.errorPosition !== undefined ? html`<${QueryError} search=${view.search} message=${feed.error} position=${feed.errorPosition} />`
        : html`<${Results} feed=${feed} counts=${counts} top=${top} go=${go} />`}
    </main>
    <${Dialog} dialog=${sending} title="Send a message"><${Send} /><//>
    <${Dialog} dialog=${syntax} title="Query syntax"><${Syntax} /><//>
    <${Help} dialog=${help} />`;
}
