// The Errors view: lists the kinds of errors, with when each first occurred. A click opens an error's page.
import "./stylesheet.js";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { html } from "../elements.js";
import { moment, number, visible } from "../format.js";
import { HiddenRows, MarkActions, markText, useMarking } from "./marks.js";
import { Frame, Services, Title, Trend } from "../log/patterns.js";
import { useAnswer } from "../log/refresh.js";
import { upToDate } from "../log/url-state.js";
import { quoted, urlOf, withTerms } from "../search/query-builder.js";
import { iso } from "../chart/default-range.js";
import { allSteps } from "../chart/series.js";
import { ENVIRONMENT } from "../record-values.js";
import { mayEdit, serverNow } from "../requests.js";
import { AnswerAge } from "./age.js";
import { UnmatchedMarks } from "./unmatched-marks.js";
import { errorOfRow, errorUrl } from "./error-link.js";
import { RowNotes } from "./notes.js";
import { SelectedRows, SelectRow, useSelection } from "./selection.js";

const ERRORS = `(${document.querySelector('meta[name="error-condition"]').content})`; // The server fills it in.
const TOP = 500;
const TOP_ENVIRONMENTS = 100;
const NAMED_ENVIRONMENTS = 3; // A row names this many, and counts the others.
const LEFT_OUT = `Only ${TOP} kinds are listed, with the worst and the newest. Narrow the search to see the others.`;

/** The labels of the orders, by their values of `sort`, which are also those in the page's URL. */
const ORDERS = new Map([
  ["", "Back and new first"],
  ["last", "By last seen"],
  ["first", "By first seen"],
  ["count", "By count"],
  ["users", "By users"],
]);

/** The URL of the list of errors in a view. Chosen levels take the place of those of errors. */
export const errorsUrl = (view, parameters) =>
  urlOf("errors", upToDate(view), { all_levels: view.levels.length > 0, ...parameters });

/** The search that charts and rules use for the errors of a view in an environment, or in all if that is "". */
export function errorsSearch(view, environment) {
  const terms = [!view.levels.length && ERRORS, environment && `${ENVIRONMENT} = ${quoted(environment)}`].filter(
    Boolean,
  );
  return terms.length ? withTerms(view.outline.places.search, terms) : view.search;
}

/** Set `hasLookalike` for the kinds that share their title and frame, such as a KeyError in two dictionaries. */
function withLookalikes(kinds) {
  const lookOf = ({ headline, title, example }) => JSON.stringify([headline ?? title, example?.error?.frame]);
  const counts = new Map();
  for (const look of kinds.map(lookOf)) counts.set(look, (counts.get(look) ?? 0) + 1);
  return kinds.map((kind) => ({ ...kind, hasLookalike: counts.get(lookOf(kind)) > 1 }));
}

/** Load the kinds of errors in a view. `marks` is "open", or "hidden" for the ignored and resolved ones. */
async function loadKinds(get, view, marks, environment, sort) {
  const time = iso(serverNow());
  const answer = await get(errorsUrl(view, { top: TOP, sort, marks, environment }));
  const { errors, new_since: newSince, hidden } = answer;
  const notes = [answer.note, answer.left_out && LEFT_OUT].filter(Boolean);
  return { kinds: withLookalikes(errors), newSince, marks, environment, time, hidden, notes };
}

async function loadEnvironments(get, view) {
  const search = errorsSearch(view, "");
  const parts = await allSteps(get, { ...view, search }, { step: "all", by: ENVIRONMENT, top: TOP_ENVIRONMENTS });
  return parts.flatMap((part) => Object.keys(part.by ?? {}));
}

/** The filter for the environment. The rows name all environments, unless one is chosen; then they are counted apart. */
function EnvironmentMenu({ counts, kinds, environment, go }) {
  const counted = useAnswer(counts, environment && "environments", (get) => loadEnvironments(get, counts.view));
  const { current: known } = useRef(new Set()); // The options stay while the next answer loads.
  for (const name of [environment, ...(counted.answer ?? []), ...kinds.flatMap((kind) => kind.environments ?? [])]) {
    if (name) known.add(name);
  }
  return html`<select aria-label="Environment" value=${environment} onChange=${({ target }) => go({ environment: target.value })}>
    <option value="">All environments</option>
    ${[...known].sort().map((name) => html`<option key=${name} value=${name}>${visible(name)}</option>`)}
  </select>`;
}

const OrderMenu = ({ order, go }) =>
  html`<select aria-label="Order" value=${order} onChange=${({ target }) => go({ errorOrder: target.value })}>
    ${[...ORDERS].map(([name, label]) => html`<option key=${name} value=${name}>${label}</option>`)}
  </select>`;

const Seen = ({ label, time }) => html`<span>${label} <time datetime=${time}>${moment(time, true)}</time></span>`;

/** The environments of a row, and its latest release. */
function Deployments({ environments = [], releases = [] }) {
  const others = environments.length - NAMED_ENVIRONMENTS;
  return html`<span class="deployed">
    ${environments.slice(0, NAMED_ENVIRONMENTS).map((name) => html` <span title="Environment">${visible(name)}</span>`)}
    ${others > 0 && html` <span>${number(others)} more</span>`}
    ${releases.length > 0 && html` <span title="The latest release that has this error">release ${visible(releases[0])}</span>`}
  </span>`;
}

/** Say how many occurrences marks hide from an open row. */
function HiddenPart({ kind }) {
  const parts = ["ignored", "resolved"]
    .filter((state) => kind[state] > 0)
    .map((state) => `${number(kind[state])} more ${state}`);
  return parts.length > 0 && html` <span class="marked hidden-part">${parts.join(", ")}</span>`;
}

/** The one button of an open row, which unfolds the ways to mark it. */
function FoldedActions({ children }) {
  const [isUnfolded, setUnfolded] = useState(false);
  const actions = useRef(null);
  useLayoutEffect(() => {
    actions.current?.scrollIntoView({ block: "nearest" });
  }, [isUnfolded]);
  return html`<button type="button" class="unfold" aria-label="Resolve or ignore" title="Resolve or ignore" aria-expanded=${isUnfolded} onClick=${() => setUnfolded(!isUnfolded)}>⋯</button>
    ${isUnfolded && html`<div ref=${actions} class="row-actions">${children}</div>`}`;
}

/** Show one kind of error as a link to its page, with its count, trend and times, and a button to mark it. */
function Kind({ kind, view, environment, isHidden, marking, selection }) {
  const {
    title,
    headline,
    example,
    services,
    occurrences,
    users,
    trend,
    first_ever: first,
    last,
    new: isNew,
    back,
    marks,
  } = kind;
  const origin = kind.hasLookalike
    ? html`<span class="frame">${visible(kind.kind)}</span>`
    : html`<${Frame} example=${example} category=${kind.category} />`;
  const actions = html`<${MarkActions} row=${kind} environment=${environment} query=${view.search} marking=${marking} isHidden=${isHidden} canResolve />`;
  const canMark = mayEdit() && kind.sources.length > 0;
  return html`<li class="pattern error-kind error">
    ${canMark && !isHidden && html`<${SelectRow} row=${kind} selection=${selection} />`}
    <a href=${errorUrl({ ...errorOfRow(kind), environment, topic: view.topic })} referrerpolicy="same-origin">
      <b title="Occurrences">${number(occurrences)}</b>
      <${Trend} trend=${kind.occurrence_trend ?? trend} />
      <span class="level">${back ? "BACK" : isNew && !isHidden && "NEW"}</span>
      <span class="about" title=${visible(headline ?? title)}>
        <${Title} title=${headline ?? title} />
        <span class="whereabouts">
          <span class="place"><${Services} names=${services} /> ${origin}</span>
          <${Deployments} environments=${kind.environments} releases=${kind.releases} />
          <${HiddenPart} kind=${kind} />
          ${marks.length > 0 && html` <span class="marked">${markText(marks[0])}</span>`}
        </span>
        <${RowNotes} notes=${kind.error_notes} />
      </span>
      ${users > 0 && html`<span class="user-count">${number(users)} ${users === 1 ? "user" : "users"}</span>`}
      <span class="since"><${Seen} label="first" time=${first} /> <${Seen} label="last" time=${last} /></span>
    </a>
    ${isHidden ? actions : canMark && html`<${FoldedActions}>${actions}<//>`}
  </li>`;
}

function statusOf({ kinds, newSince, notes, marks, hidden }) {
  if (marks === "hidden") return "";
  if (!kinds.length && hidden) return "No open errors.";
  if (!kinds.length) return notes.length ? "" : "No errors found.";
  return `New kinds did not occur before ${moment(newSince, false)}.`;
}

/**
 * Return the properties for the list that make Back lead to the row that was opened. The browser cannot do that
 * itself, because the rows arrive after the page has loaded.
 */
function useReturnToRow(hasRows) {
  const list = useRef(null);
  useLayoutEffect(() => {
    const opened = hasRows && history.state?.openedError;
    if (!opened) return;
    const link = [...list.current.querySelectorAll("a")].find(({ href }) => href === opened);
    link?.scrollIntoView({ block: "center" });
    link?.focus();
    history.replaceState(null, "");
  }, [hasRows]);
  function remember({ target }) {
    const link = target.closest("a");
    if (link) history.replaceState({ openedError: link.href }, "");
  }
  return { ref: list, onClick: remember };
}

/** `environment` is the chosen one, or "" for all; `order` is one of ORDERS; `go` changes them. `children` go beside their menus. */
export function Errors({ counts, environment, order: asked, showsHidden, hint, go, children }) {
  const order = ORDERS.has(asked) ? asked : "";
  const marks = showsHidden ? "hidden" : "open";
  const [round, setRound] = useState(0);
  const reload = () => setRound((last) => last + 1);
  const marking = useMarking(reload);
  const key = counts.error ? "" : `${marks} ${round} ${order} ${environment}`;
  const loaded = useAnswer(counts, key, (get) => loadKinds(get, counts.view, marks, environment, order));
  // After an action, the list stays until the next one has come, so that it keeps its scroll position.
  const isOutdated = loaded.counts !== counts || (loaded.answer && loaded.answer.environment !== environment);
  const { answer, error } = isOutdated || counts.error ? { error: counts.error } : loaded;
  const isHidden = answer?.marks === "hidden";
  const selection = useSelection(answer && !isHidden ? answer.kinds : []);
  const returnToRow = useReturnToRow(Boolean(answer));
  return html`<div class="patterns errors" aria-busy=${loaded.stale && !error}>
    <div class="errors-tools">
      <${EnvironmentMenu} counts=${counts} kinds=${answer?.kinds ?? []} environment=${environment} go=${go} />
      <${OrderMenu} order=${order} go=${go} />
      ${children}
      <${HiddenRows} count=${answer?.hidden ?? 0} noun="ignored or resolved kind" isShown=${isHidden} onToggle=${() => go({ showsHidden: !isHidden })} marking=${marking} />
      <${AnswerAge} time=${answer?.time} isLoading=${loaded.stale && !counts.error} onRefresh=${counts.error ? () => location.reload() : reload} />
    </div>
    ${hint && html`<p class="notice hint">${hint}</p>`}
    ${answer?.notes.map((note) => html`<p class="notice">${note}</p>`)}
    <ol aria-label=${`Kinds of errors, ${order ? ORDERS.get(order).toLowerCase() : "new ones first"}`} ...${returnToRow}>
      ${answer?.kinds.map((kind) => html`<${Kind} key=${kind.query} kind=${kind} view=${counts.view} environment=${environment} isHidden=${isHidden} marking=${marking} selection=${selection} />`)}
    </ol>
    <${SelectedRows} selection=${selection} marking=${marking} environment=${environment} query=${counts.view.search} />
    ${error && html`<p class="end wrong" role="alert">${error}</p>`}
    <p class="end" role="status">${answer ? statusOf(answer) : !error && "Grouping …"}</p>
    ${answer && html`<${UnmatchedMarks} key=${counts.view.topic} topic=${counts.view.topic} />`}
  </div>`;
}
