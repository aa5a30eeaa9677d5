// Offers the server's correction of a query. It runs unasked only for a query that the user has just typed.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { jsonOf } from "../requests.js";
import { durationMs } from "../durations.js";
import { html } from "../elements.js";
import { visible } from "../format.js";
import { loadOutline, plainOutline } from "./query-outline.js";
import { urlOf } from "./query-builder.js";
import { LIST } from "../log/url-state.js";

/** The changes of the view that run a response's suggestion. */
function changesOf({ suggestion, suggested_parameters: { from } = {}, suggestion_is_table: isTable }) {
  const time = from && (durationMs(from) ? { range: from } : { from });
  return { search: suggestion, ...time, ...(isTable && LIST) };
}

/** Ask about the query of a view, in its topic and range. A failure gives `{}`, because the search itself reports it. */
function suggestionFor(view, signal) {
  return jsonOf(urlOf("suggestion", { ...view, levels: [] }), { signal }).catch(() => ({}));
}

/**
 * Returns the function that searches for a typed text, and the `correction` of the view's query, if it has one. That is
 * either an `offer`, which is a response with a suggestion, or the `typed` text and the changes that run it `literally`.
 */
export function useCorrection(view, go) {
  const [correction, setCorrection] = useState(null);
  const typed = useRef(null); // the text whose suggestion may run
  const latest = useRef(null);
  latest.current = { view, go };

  function run(answer) {
    const { search: text, range, from, to } = view;
    const time = answer.suggested_parameters?.from && { range, from, to };
    setCorrection({ search: answer.suggestion, typed: text, literally: { search: text, ...time } });
    latest.current.go(changesOf(answer), { replaces: true });
  }

  async function search(text) {
    typed.current = text;
    const outline = await loadOutline(text).catch(() => plainOutline(text));
    if (typed.current !== text || latest.current.view !== view) return; // the user has gone on
    setCorrection(null);
    latest.current.go({ search: text, ...(outline.table && LIST) });
  }

  useLayoutEffect(() => {
    const wasTyped = typed.current === view.search;
    typed.current = null;
    if (correction?.search === view.search) return undefined;
    setCorrection(null);
    if (!view.search) return undefined;
    const stopped = new AbortController();
    suggestionFor(view, stopped.signal).then((answer) => {
      if (stopped.signal.aborted || !answer.suggestion) return;
      const mayRun = wasTyped && answer.run_suggestion && typed.current === null;
      if (mayRun) run(answer);
      else setCorrection({ search: view.search, offer: answer });
    });
    return () => stopped.abort();
  }, [view]);

  return [search, correction?.search === view.search ? correction : null];
}

/** The line that says what was run instead of the typed text, or offers the suggestion. */
export function Correction({ correction: { search, offer, typed, literally }, go }) {
  const code = (query) => html`<code><bdi>${visible(query)}</bdi></code>`;
  const button = (query, changes) => html`<button type="button" onClick=${() => go(changes)}>${code(query)}</button>`;
  if (offer) {
    return html`<p class="notice correction" role="status">Did you mean ${button(offer.suggestion, changesOf(offer))}? ${visible(offer.suggestion_reasons ?? "")}</p>`;
  }
  return html`<p class="notice correction ran" role="status">Showing <span>${code(search)}.</span> Search instead for ${button(typed, literally)}</p>`;
}
