// Saved searches: the requests to /v1/searches, and the conversion between a search and the page's URL.
import { useEffect, useState } from "preact/hooks";
import { isFinal, jsonOf } from "../requests.js";
import { sendEdit } from "../writes.js";

const TIME = ["range", "from", "to", "id", "step"]; // the parameters of a URL that choose the time
const NOT_IN_VIEW = ["q", "topic", "saved"];
const OPENED_KEY = "threefold-opened-search:"; // in the session storage, before a name

const pathOf = (name) => `v1/searches/${encodeURIComponent(name)}`;
export const linkOf = (name) => `./?${new URLSearchParams({ saved: name })}`;
const loadSearch = (name) => jsonOf(pathOf(name));

/**
 * The entity tag of the version that this tab has opened or saved last, or null. The address bar loses the name with
 * the first edit, while the session storage outlasts edits, Back and reloads.
 */
export const openedVersion = (name) => sessionStorage.getItem(OPENED_KEY + name);
const noteOpened = ({ name, etag }) => sessionStorage.setItem(OPENED_KEY + name, etag);

function editSearch(method, name, seen, body) {
  async function explain({ message }) {
    const { query } = await loadSearch(name);
    return `${message}. Its query is ${query ? `“${query}”` : "empty"}.`;
  }
  return sendEdit(method, pathOf(name), { seen, body, explain });
}

/** Store a search in place of a version that the user has `seen`, which is a list of entity tags. */
export async function saveSearch({ name, query, topic, view, pinned }, seen) {
  noteOpened((await editSearch("PUT", name, seen, { query, topic, view, pinned })).answer);
}

/** Pin or unpin a search of the list. That may be newer than the version that this tab has opened. */
export async function togglePin({ name, query, topic, view, pinned, etag }) {
  const { answer } = await editSearch("PUT", name, [etag], { query, topic, view, pinned: !pinned });
  if (openedVersion(name) === etag) noteOpened(answer);
}

export async function removeSearch(name, seen) {
  await editSearch("DELETE", name, seen);
  sessionStorage.removeItem(OPENED_KEY + name);
}

/**
 * The `searches`, sorted by name. They are read whenever `round` changes, and on `reload`. During an outage, the last
 * ones stay, together with the `error`.
 */
export function useSearches(round) {
  const [state, setState] = useState({});
  async function reload() {
    const { searches } = await jsonOf("v1/searches");
    searches.sort((a, b) => a.name.localeCompare(b.name, undefined, { numeric: true }));
    setState({ searches });
  }
  useEffect(() => {
    reload().catch((error) => setState((last) => ({ ...(!isFinal(error) && last), error })));
  }, [round]);
  return { ...state, reload };
}

/** The query, topic and view in the address bar. */
export function currentSearch() {
  const given = new URLSearchParams(location.search);
  const names = [...given.keys()].filter((name) => !NOT_IN_VIEW.includes(name));
  const valuesOf = (name) => (given.getAll(name).length > 1 ? given.getAll(name) : given.get(name));
  return {
    query: given.get("q") ?? "",
    topic: given.getAll("topic").join() || null,
    view: Object.fromEntries(names.map((name) => [name, valuesOf(name)])),
  };
}

/** The URL parameters that show a search. `time`, such as `{ range: "1h" }`, replaces its range and step. */
export function parametersOf({ query, topic, view }, time) {
  const kept = Object.entries(view).filter(([name]) => !(time && TIME.includes(name)));
  const added = Object.entries({ topic: topic?.join(), q: query, ...time }).filter(([, value]) => value);
  return new URLSearchParams(
    [...added, ...kept].flatMap(([name, values]) => [values].flat().map((value) => [name, value])),
  );
}

/** The name in a link such as `?saved=errors`. It stays in the address bar until the view changes. */
export const linkedName = () => new URLSearchParams(location.search).get("saved") ?? "";

/** Put the linked search into the address bar. A time in the link replaces the saved one. */
export async function expandLink() {
  const time = [...new URLSearchParams(location.search)].filter(([name]) => TIME.includes(name));
  const search = await loadSearch(linkedName());
  noteOpened(search);
  const parameters = parametersOf(search, time.length ? Object.fromEntries(time) : null);
  history.replaceState(null, "", `${linkOf(search.name)}&${parameters}`);
}
