// Lets the user ignore or resolve a kind of error. Such a decision is a mark, stored at /v1/marks. The Errors and
// Changes views and the page of an error share these requests and controls.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { ask, jsonOf, mayEdit } from "../requests.js";
import { shortened } from "./short-value.js";
import { html } from "../elements.js";
import { moment, number, visible } from "../format.js";

/** The ways to ignore an error. A surge ends each of them, except the last. */
const IGNORES = {
  "until it surges": { until_surge: true },
  "for a day": { for: "1d", until_surge: true },
  "for a week": { for: "7d", until_surge: true },
  "for 30 days": { for: "30d", until_surge: true },
  permanently: { for: null },
};
const SURGE = "an hour has ten times as many lines as the past week's busiest hour, and at least 100";
/** What a mark can be limited to, each with the member of an error's page that lists its values. */
const LIMITS = { caller: "callers", route: "routes", remote_host: "remote_hosts", host: "hosts" };

function limitText({ by, value }) {
  const name = by.replace("_", " ");
  return value ? `${name} ${shortened(value)}` : `one ${name}`;
}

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
  const values = [...new Set(marks.filter(({ only }) => only).map(({ only }) => limitText(only)))].join(", ");
  const only = values && ` only for ${values}`;
  if (marks[0].next_release) return ` in the next release${places && ` for ${places}`}${only}`;
  return `${places && ` in ${places}`}${only}`;
}

/** Say which surge ends or has ended an ignore, such as ", unless an hour has 120 lines"; "" if none does. */
function surgeText({ surge_lines: lines, surged }) {
  if (surged) return `, ended by a surge on ${moment(surged, false)}`;
  return lines ? `, unless an hour has ${number(lines)} lines` : "";
}

export function markText(mark) {
  const { state, author, time, until } = mark;
  const parts = [
    `${state}${limitsOf([mark])}`,
    `on ${moment(time, false)}`,
    author && `by ${visible(author)}`,
    until && `until ${moment(until, false)}`,
  ];
  return parts.filter(Boolean).join(" ") + surgeText(mark);
}

/** Say where a new mark will apply. The server limits it to the environments that a `query` names. */
function placeText(environment, query) {
  if (environment) return `in ${shortened(environment)} only`;
  return query ? "in all environments (unless your search names some)" : "in all environments";
}

/** The limits that a row offers. Only an error's page knows them. */
function limitChoices(row) {
  return Object.entries(LIMITS).flatMap(([by, member]) =>
    (row[member] ?? []).map(({ value }) => ({ by, value })),
  );
}

const keyOf = (limit) => (limit ? `${limit.by}=${limit.value}` : "");

/** Ask to which caller, route or host the next mark is limited. */
function LimitSelect({ choices, limit, onChoose }) {
  const choose = ({ target }) => onChoose(choices.find((choice) => keyOf(choice) === target.value));
  return html`<select aria-label="Which part to resolve or ignore" value=${keyOf(limit)} onChange=${choose}>
    <option value="">The whole error</option>
    ${choices.map((choice) => html`<option key=${keyOf(choice)} value=${keyOf(choice)}>Only for ${limitText(choice)}</option>`)}
  </select>`;
}

/** Ask where and for how long to ignore a row, and say what that will hide. */
function IgnoreChoices({ row, environment, query, limit, onIgnore }) {
  const [chosen, setChosen] = useState(environment ?? "");
  const environments = [...new Set([environment, ...(row.environments ?? [])].filter(Boolean))];
  const services = [...new Set(row.sources.map(({ service }) => service ?? "unnamed services"))];
  const box = useRef(null);
  useLayoutEffect(() => {
    box.current.scrollIntoView({ block: "nearest" });
  }, []);
  return html`<div ref=${box} class="mark-choices" role="group" aria-label="Ignore it">
    <p>
      This hides every line of this kind from <bdi>${services.map(shortened).join(", ")}</bdi> ${placeText(chosen, query)}${limit && html`, but only for <bdi>${limitText(limit)}</bdi>`}.
      ${" "}That affects Errors, Changes and the rules for new kinds, but not searches.
      ${" "}Unless you choose “permanently”, it comes back when it surges: when ${SURGE}.
    </p>
    <span class="mark-actions">
      ${
        environments.length > 0 &&
        html`<select aria-label="Where to ignore it" value=${chosen} onChange=${({ target }) => setChosen(target.value)}>
        <option value="">In all environments</option>
        ${environments.map((name) => html`<option key=${name} value=${name}>Only in ${shortened(name)}</option>`)}
      </select>`
      }
      ${Object.entries(IGNORES).map(([label, ending]) => html`<button type="button" onClick=${() => onIgnore({ ...ending, environment: chosen })}>${label}</button>`)}
    </span>
  </div>`;
}

/**
 * The actions for a row, which has a `kind`, its `sources` and a `title`, and perhaps `except`, `environments` and
 * `releases`. A hidden row also has its `marks`. `environment` and `query` are what the user has filtered by, if any.
 */
export function MarkActions({ row, environment, query, marking, isHidden, canResolve }) {
  const [isChoosing, setChoosing] = useState(false);
  const [chosenLimit, setLimit] = useState();
  if (!mayEdit() || !row.sources.length) return null;
  if (isHidden) {
    return html`<span class="mark-actions"><button type="button" onClick=${() => marking.unmark(row.marks)}>Reopen</button></span>`;
  }
  const choices = limitChoices(row);
  const limit = choices.find((choice) => keyOf(choice) === keyOf(chosenLimit));
  function mark(decision) {
    setChoosing(false);
    marking.mark(row, { environment, query, ...(limit && { only: { [limit.by]: limit.value } }), ...decision });
  }
  const hides = `Hide it ${limit ? `for ${limitText(limit)} ` : ""}${placeText(environment, query)} until it occurs`;
  return html`<span class="mark-actions">
    ${canResolve && html`<button type="button" class="resolve" title="${hides} again" onClick=${() => mark({ state: "resolved" })}>Resolve</button>`}
    ${canResolve && row.releases?.length > 0 && html`<button type="button" title="${hides} in a release that has not had it yet" onClick=${() => mark({ state: "resolved", next_release: true })}>Resolve in the next release</button>`}
    <button type="button" title="Hide it until ${SURGE}, or permanently" aria-expanded=${isChoosing} onClick=${() => setChoosing(!isChoosing)}>Ignore</button>
    ${choices.length > 0 && html`<${LimitSelect} choices=${choices} limit=${limit} onChoose=${setLimit} />`}
  </span>
  ${isChoosing && html`<${IgnoreChoices} row=${row} environment=${environment} query=${query} limit=${limit} onIgnore=${(choice) => mark({ state: "ignored", ...choice })} />`}`;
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
    You ${marks[0].state} ${subject ?? html`“<bdi>${visible(title.slice(0, 80))}</bdi>”`}${limitsOf(marks)}${surgeText(marks[0])}. ${notes.map((note) => `${visible(note)} `)}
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
