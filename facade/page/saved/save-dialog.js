// The dialog that saves the current search and lists the saved ones, and the opening of a link to one.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { isFinal } from "../requests.js";
import { EditFailures, useEditing } from "../conflict.js";
import { Dialog, html } from "../elements.js";
import { visible } from "../format.js";
import { loadOutline } from "../search/query-outline.js";
import {
  currentSearch,
  expandLink,
  linkedName,
  linkOf,
  openedVersion,
  removeSearch,
  saveSearch,
  togglePin,
  useSearches,
} from "./searches.js";

const RETRY_MS = 1000;
const UNFILTERED = 8; // a longer list gets a filter

/** The query, the levels and the topics of a search, in one line. */
export function Query({ query, topic, view: { levels } }) {
  const filters = [query, levels && `level ${levels}`, topic && `in ${topic}`];
  const text = visible(filters.filter(Boolean).join(" · ") || "all messages");
  return html`<code class="saved-query" title=${text}>${text}</code>`;
}

function SaveForm({ searches, change, onInput }) {
  const [typed, setTyped] = useState("");
  const [choice, setChoice] = useState(null); // whether to pin, once the user has chosen
  const input = useRef(null);
  useLayoutEffect(() => input.current.focus(), []);
  const name = typed.trim();
  const replaced = searches.find((search) => search.name === name);
  const isForbidden = replaced?.may_change === false;
  const pinned = choice ?? replaced?.pinned ?? false;
  const isPinned = useRef(pinned); // After a conflict, the list has a colleague's pin, which is kept.
  isPinned.current = pinned;
  function save(seen) {
    async function request() {
      const search = currentSearch();
      const { error } = await loadOutline(search.query);
      if (error) throw error;
      await saveSearch({ name, ...search, pinned: isPinned.current }, seen);
      setTyped("");
      input.current?.focus();
    }
    const link = html`<a href=${linkOf(name)}>${new URL(linkOf(name), location.href).href}</a>`;
    change("saved", request, { confirmation: html`Saved. Its link is ${link}`, override: save });
  }
  function submit(event) {
    event.preventDefault();
    if (!isForbidden) save([openedVersion(name)].filter(Boolean));
  }
  return html`<form onSubmit=${submit} onInput=${onInput}>
    <${Query} ...${currentSearch()} />
    <input ref=${input} type="text" aria-label="Name" placeholder="Name this search" required maxlength="100" autocomplete="off"
      pattern=" *[^.\\/ ][^\\/]*" title="A name without a slash or a leading dot, such as Slow checkouts"
      value=${typed} onInput=${({ target }) => setTyped(target.value)} />
    <label><input type="checkbox" checked=${pinned} onChange=${() => setChoice(!pinned)} /> Pin to the overview</label>
    ${isForbidden ? html`<p>This name is taken by somebody else. Choose another one.</p>` : html`<button>${replaced ? "Replace" : "Save"}</button>`}
  </form>`;
}

function Entry({ search, change }) {
  const { name, pinned } = search;
  const remove = (seen) =>
    change("removed", () => removeSearch(name, seen), { confirmation: `Removed ${visible(name)}.`, override: remove });
  const askToRemove = () => confirm(`Remove ${name} for everybody?`) && remove([search.etag]);
  return html`<li>
    <a href=${linkOf(name)}><bdi>${visible(name)}</bdi><${Query} ...${search} /></a>
    ${
      search.may_change &&
      html`<button type="button" aria-label=${`Pin ${name}`} aria-pressed=${pinned} onClick=${() => change("saved", () => togglePin(search))}>${pinned ? "Pinned" : "Pin"}</button>
    <button type="button" aria-label=${`Remove ${name}`} onClick=${askToRemove}>Remove</button>`
    }
  </li>`;
}

function SavedSearches() {
  const { searches = [], error, reload } = useSearches();
  const editing = useEditing();
  const [{ confirmation, override, listError = error?.message }, setResult] = useState({});
  const [filter, setFilter] = useState("");
  const box = useRef(null);
  useLayoutEffect(() => {
    // The button that has removed a search is gone with it.
    if (confirmation && document.activeElement === document.body) box.current.querySelector("input").focus();
  });
  /** Make a change, and read the list again. `result` has its `confirmation`, and how to `override` a conflict. */
  function change(verb, request, result = {}) {
    editing.attempt(verb, async () => {
      const failure = await request().then(
        () => null,
        (reason) => reason,
      );
      const outdated = await reload().catch(({ message }) => `The list is out of date: ${message}`);
      setResult({ ...result, listError: outdated, ...(failure && { confirmation: null }) });
      if (failure) throw failure;
    });
  }
  const shown = searches.filter(({ name, query }) => `${name} ${query}`.toLowerCase().includes(filter.toLowerCase()));
  return html`<div ref=${box} class="saved">
    <${SaveForm} searches=${searches} change=${change} onInput=${editing.dismiss} />
    <p role="status">${confirmation}</p>
    <${EditFailures} ...${editing} onOverride=${override && (([{ etags }]) => override(etags))} />
    ${listError && !editing.failures && html`<p class="wrong" role="alert">${visible(listError)}</p>`}
    ${(filter || searches.length > UNFILTERED) && html`<input aria-label="Filter saved searches" placeholder="Filter" value=${filter} onInput=${({ target }) => setFilter(target.value)} />`}
    <ul>${shown.map((search) => html`<${Entry} key=${search.name} search=${search} change=${change} />`)}</ul>
    <p>Your team shares these searches. Pinned ones appear in the <a href="overview">overview</a>.</p>
  </div>`;
}

/** Each opening reads the list anew. It first runs a query that was typed without Enter, so that this one is saved. */
export function SavedButton({ runTyped }) {
  const dialog = useRef(null);
  const [openings, setOpenings] = useState(0);
  function open() {
    runTyped();
    dialog.current.showModal();
    setOpenings(openings + 1);
  }
  return html`<button type="button" class="open-saved" title="Save this search, or open a saved one" onClick=${open}>Saved</button>
    <${Dialog} dialog=${dialog} title="Saved searches">${openings > 0 && html`<${SavedSearches} key=${openings} />`}<//>`;
}

/** Holds back its children until the address bar has the search that a link names. It retries during a failover. */
export function LinkedSearch({ children }) {
  const [{ isReady, error }, setState] = useState({ isReady: !linkedName() });
  useEffect(() => {
    if (isReady || (error && isFinal(error))) return undefined;
    const open = () =>
      expandLink().then(
        () => setState({ isReady: true }),
        (failure) => setState({ error: failure }),
      );
    const timer = setTimeout(open, error ? RETRY_MS : 0);
    return () => clearTimeout(timer);
  }, [error]);
  if (isReady) return children;
  return html`<header><a class="name" href="./">Threefold</a></header>
    <main><section class="empty">
      <h1><bdi>${visible(linkedName())}</bdi></h1>
      ${error && html`<p class="wrong" role="alert">Not opened: ${visible(error.message)}</p>`}
      <p>${error && isFinal(error) ? html`<a href="./">Show all messages</a>` : "Opening …"}</p>
    </section></main>`;
}
