// Asks the server for a query's outline: its search, its stages, and the `places` where terms can be added.
import { useEffect, useMemo, useState } from "preact/hooks";
import { isFinal, jsonOf } from "../requests.js";

const REMEMBERED = 200; // outlines
const RETRY_MS = 2000;
const MAY_HAVE_STAGES = /\||^\s*(?:>|stats)\s/i; // the one stage that may begin a query needs no pipe

const requests = new Map(); // by the text of the query
const answers = new Map();

/** False for a text that can only be a filter, about which the server need not be asked. */
export const mayHaveStages = (text) => MAY_HAVE_STAGES.test(text);

/** The outline of a filter without stages. */
export function plainOutline(text) {
  const place = (filter) => ({ before: "", filter, after: "" });
  const places = { query: place(text), search: place(text), unfiltered: place("") };
  return { search: text, table: null, stages: [], fields: [], places };
}

const knownOutline = (text) => (mayHaveStages(text) ? answers.get(text) : plainOutline(text));

/** The outline of a text. For an invalid one, it is that of a filter, with the `error`. Rejects if a retry may help. */
export async function loadOutline(text) {
  const known = knownOutline(text);
  if (known) return known;
  if (!requests.has(text)) requests.set(text, request(text));
  return requests.get(text);
}

async function request(text) {
  let outline;
  try {
    outline = await jsonOf(`v1/outline?${new URLSearchParams({ q: text })}`);
  } catch (error) {
    if (!isFinal(error) && error.status !== 414) throw error;
    outline = { ...plainOutline(text), error };
  } finally {
    requests.delete(text);
  }
  if (answers.size >= REMEMBERED) answers.delete(answers.keys().next().value);
  answers.set(text, outline);
  return outline;
}

/**
 * The outline of a text, which is requested after `delayMs`. Until it arrives, a substitute `isPending`, and has the
 * `error` of the last attempt.
 */
export function useOutline(text, delayMs = 0) {
  const [last, setLast] = useState({});
  const own = last.text === text ? last : {};
  const outline = useMemo(
    () => own.outline ?? knownOutline(text) ?? { ...plainOutline(text), isPending: true, error: own.error },
    [text, own.outline, own.error],
  );
  if (outline.isPending && !outline.error && !delayMs) loadOutline(text).catch(() => {}); // effects run a frame later
  useEffect(() => {
    if (!outline.isPending) return undefined;
    let isWanted = true;
    const load = () =>
      loadOutline(text).then(
        (loaded) => isWanted && setLast({ text, outline: loaded }),
        (error) => isWanted && setLast({ text, error }),
      );
    const timer = setTimeout(load, outline.error ? RETRY_MS : delayMs);
    return () => {
      isWanted = false;
      clearTimeout(timer);
    };
  }, [outline]);
  return outline;
}

/** A view with the `outline` of its query. Its `search` then selects only the messages, as /v1/messages takes it. */
export const outlined = (view, outline) => ({ ...view, search: outline.search, outline });

/** False while the messages of a view cannot be requested. */
export const isSearchable = ({ error, outline }) => !error && !outline?.isPending && !outline?.error;
