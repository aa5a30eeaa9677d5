// Lets the user ignore or resolve a kind of error. Such a decision is a mark, stored at /v1/marks. The Errors and
// Changes views and the page of an error share these requests and controls.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { ask, jsonOf, mayEdit } from "../requests.js";
import { shortened } from "./short-value.js";
import { html } from "../elements.js";
import { moment, number, visible } from "../format.js";

const DURATIONS = { "for a day": "1d", "for a week": "7d", "for 30 days": "30d", permanently: null };

/**
 * Store a decision for a kind in each topic and service where it occurs. Returns the new `marks`, and the server's
 * `notes` about what else they hide.
 */
async function storeMarks({ kind, except, sources }, { environment, query, ...decision }) {
  const headers = { "Content-Type": "application/json" };
  const limits = { ...(except?.length && { except }), ...(environment && { environment }), ...(query && { query }) };
  const answers = [];
  for (const { topic, service } of sources) {
    const url = `v1/marks?${new URLSearchParams(topic ? { topic } : {})}`;
    const body = JSON.stringify({ kind, service, ...limits, ...decision });
    answers.push(await jsonOf(url, { method: "POST", headers, body }));
  }
  const notes = new Set(answers.map(({ note }) => note).filter(Boolean));
  return { marks: answers.flatMap(({ marks }) => marks), notes: [...notes] };
}

async function removeMarks(marks) {
  for (const { id } of marks) await ask(`v1/marks/${id}`, { method: "DELETE" });
}

/** Return the functions `mark` and `unmark`, which call `reload` when done, and the `outcome` of the last call. */
export function useMarking(reload) {
  const [outcome, setOutcome] = useState({});
  const settle = (request) => request.then(setOutcome, ({ message }) => setOutcome({ error: message })).then(reload);
  return {
    outcome,
    mark: (row, decision) =>
      settle(storeMarks(row, decision).then((stored) => ({ title: row.headline ?? row.title, ...stored }))),
    unmark: (marks) => settle(removeMarks(marks).then(() => ({ isReopened: true }))),
  };
}

/** Describe the limits of the marks of one decision, such as " in the next release for staging"; "" for none. */
function limitsOf(marks) {
  const limited = marks.filter(({ environment }) => typeof environment === "string");
  const names = new Set(limited.map(({ environment }) => environment || "lines without an environment"));
  const places = [...names].map(shortened).join(", ");
  if (marks[0].next_release) return ` in the next release${places && ` for ${places}`}`;
  return places && ` in ${places}`;
}

export function markText(mark) {
  const { state, author, time, until } = mark;
  const parts = [
    `${state}${limitsOf([mark])}`,
    `on ${moment(time, false)}`,
    author && `by ${visible(author)}`,
    until && `until ${moment(until, false)}`,
  ];
  return parts.filter(Boolean).join(" ");
}

/** Say where a new mark will apply. The server limits it to the environments that a `query` names. */
function placeText(environment, query) {
  if (environment) return `in ${shortened(environment)} only`;
  return query ? "in all environments (unless your search names some)" : "in all environments";
}

/** Ask where and for how long to ignore a row, and say what that will hide. */
function IgnoreChoices({ row, environment, query, onIgnore }) {
  const [chosen, setChosen] = useState(environment ?? "");
  const environments = [...new Set([environment, ...(row.environments ?? [])].filter(Boolean))];
  const services = [...new Set(row.sources.map(({ service }) => service ?? "unnamed services"))];
  const box = useRef(null);
  useLayoutEffect(() => {
    box.current.scrollIntoView({ block: "nearest" });
  }, []);
  return html`<div ref=${box} class="mark-choices" role="group" aria-label="Ignore it">
    <p>
      This hides every line of this kind from <bdi>${services.map(shortened).join(", ")}</bdi> ${placeText(chosen, query)}.
      ${" "}That affects Errors, Changes and the rules for new kinds, but not searches.
    </p>
    <span class="mark-actions">
      ${
        environments.length > 0 &&
        html`<select aria-label="Where to ignore it" value=${chosen} onChange=${({ target }) => setChosen(target.value)}>
        <option value="">In all environments</option>
        ${environments.map((name) => html`<option key=${name} value=${name}>Only in ${shortened(name)}</option>`)}
      </select>`
      }
      ${Object.entries(DURATIONS).map(([label, duration]) => html`<button type="button" onClick=${() => onIgnore({ for: duration, environment: chosen })}>${label}</button>`)}
    </span>
  </div>`;
}

/**
 * The actions for a row, which has a `kind`, its `sources` and a `title`, and perhaps `except`, `environments` and
 * `releases`. A hidden row also has its `marks`. `environment` and `query` are what the user has filtered by, if any.
 */
export function MarkActions({ row, environment, query, marking, isHidden, canResolve }) {
  const [isChoosing, setChoosing] = useState(false);
  if (!mayEdit() || !row.sources.length) return null;
  if (isHidden) {
    return html`<span class="mark-actions"><button type="button" onClick=${() => marking.unmark(row.marks)}>Reopen</button></span>`;
  }
  function mark(decision) {
    setChoosing(false);
    marking.mark(row, { environment, query, ...decision });
  }
  const hides = `Hide it ${placeText(environment, query)} until it occurs`;
  return html`<span class="mark-actions">
    ${canResolve && html`<button type="button" class="resolve" title="${hides} again" onClick=${() => mark({ state: "resolved" })}>Resolve</button>`}
    ${canResolve && row.releases?.length > 0 && html`<button type="button" title="${hides} in a release that has not had it yet" onClick=${() => mark({ state: "resolved", next_release: true })}>Resolve in the next release</button>`}
    <button type="button" aria-expanded=${isChoosing} onClick=${() => setChoosing(!isChoosing)}>Ignore</button>
  </span>
  ${isChoosing && html`<${IgnoreChoices} row=${row} environment=${environment} query=${query} onIgnore=${(choice) => mark({ state: "ignored", ...choice })} />`}`;
}

/**
 * Say what the last action did, and offer to undo it. `subject` names the error; the default is its title. This takes
 * the focus, because the button that was pressed is about to disappear.
 */
export function MarkOutcome({ marking: { outcome, unmark }, subject }) {
  const { error, marks, notes, title, isReopened } = outcome;
  const sentence = useRef(null);
  useLayoutEffect(() => sentence.current?.focus({ preventScroll: true }), [outcome]);
  if (error) return html`<p class="wrong" role="alert">${visible(error)}</p>`;
  if (isReopened) return html`<p ref=${sentence} tabindex="-1">Reopened.</p>`;
  if (!marks?.length) return null;
  return html`<p ref=${sentence} tabindex="-1">
    You ${marks[0].state} ${subject ?? html`“<bdi>${visible(title.slice(0, 80))}</bdi>”`}${limitsOf(marks)}. ${notes.map((note) => `${visible(note)} `)}
    <button type="button" onClick=${() => unmark(marks)}>Undo</button>
  </p>`;
}

/** Says how many rows are hidden, and what the last action did. `noun` is such as "ignored change". */
export function HiddenRows({ count, noun, isShown, onToggle, marking }) {
  const text = isShown ? `The ${noun}s are shown.` : `${number(count)} ${noun}${count === 1 ? " is" : "s are"} hidden.`;
  return html`<div class="hidden-rows" aria-live="polite">
    ${(count > 0 || isShown) && html`<p>${text} <button type="button" onClick=${onToggle}>${isShown ? "Hide again" : "Show hidden"}</button></p>`}
    <${MarkOutcome} marking=${marking} />
  </div>`;
}
