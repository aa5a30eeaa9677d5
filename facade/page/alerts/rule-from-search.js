// The dialog that creates an alert rule from the current search. It is loaded when it is first opened.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { isLocked, jsonOf, needsToken } from "../requests.js";
import { html } from "../elements.js";
import { errorsSearch } from "../errors/errors.js";
import { NO_SEARCHES } from "../log/refresh.js";
import { hasQuery } from "../log/url-state.js";
import { loadOutline } from "../search/query-outline.js";
import { RuleForm } from "./rule-form.js";
import { change, NoDestinations } from "./shared.js";
import { levelFilter, withTerm } from "../search/query-builder.js";
import { SignIn } from "../signin.js";

/** Combine all that selects the lines on the screen into one query. A rule has no time range. */
async function queryOf(view, { errors, environment }) {
  const { levels } = view;
  const search = errors ? errorsSearch({ ...view, outline: await loadOutline(view.search) }, environment) : view.search;
  const filter = levelFilter(levels);
  if (!filter) return search;
  const { places } = await loadOutline(search);
  return withTerm(places.query, levels.length > 1 ? `(${filter})` : filter);
}

/** Show the rule form, filled in from the search, and after saving a link to the new rule. */
function Form({ view, query, destinations }) {
  const [name, setName] = useState(""); // of the saved rule
  const link = useRef(null);
  useLayoutEffect(() => link.current?.focus(), [name]);
  if (name)
    return html`<p role="status">The alert ${name} is on. <a ref=${link} href=${`alerts?name=${name}`}>Show it</a></p>`;
  const notify = destinations.length === 1 ? [destinations[0].name] : [];
  // Without a search, every message would match, so the form proposes the most useful rule instead.
  const condition = hasQuery(view) ? { cooldown: "5m", query } : { new: "30d", query: query || "level>=error" };
  const initial = { ...condition, topic: view.topic, notify };
  return html`<${RuleForm} initial=${initial} destinations=${destinations} onSaved=${setName} />`;
}

/** Load the destinations and the query for the form. A dry run checks first that the user may create a rule. */
async function prepare(view, display) {
  const { destinations } = await jsonOf("v1/alerts", { headers: NO_SEARCHES, cache: "no-store" });
  if (needsToken() && destinations.length)
    await change("PUT", "alert-me?dry_run=true", { query: "", notify: [destinations[0].name] });
  return { destinations, query: await queryOf(view, display) };
}

/** The dialog's content: the form, or the reason why no rule can be made. */
export function AlertMe({ view, display }) {
  const [{ destinations, query, error }, setAnswer] = useState({});
  useEffect(() => {
    prepare(view, display).then(setAnswer, (failure) => setAnswer({ error: failure }));
  }, []);
  if (error && isLocked(error)) return html`<${SignIn} error=${`You cannot create an alert: ${error.message}`} />`;
  if (error) return html`<p class="wrong" role="alert">${error.message}</p>`;
  if (!destinations) return html`<p>Loading …</p>`;
  return destinations.length
    ? html`<${Form} view=${view} query=${query} destinations=${destinations} />`
    : html`<${NoDestinations} />`;
}
