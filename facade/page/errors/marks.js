// Lets the user ignore or resolve a kind of error. Such a decision is a mark, stored at /v1/marks. The Errors and
// Changes views and the page of an error share these requests and controls.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { jsonOf, mayEdit } from "../requests.js";
import { EditFailures, isConflict } from "../conflict.js";
import { ABSENT, isUnknown, sendEdit, write } from "../writes.js";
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

const DECISIONS_PER_REQUEST = 20; // Each may search the log, so a request with many could take too long.
const CHANGES_PER_REQUEST = 1000; // the server's limit
const TITLE_CHARACTERS = 80;
const UTC_TIME = /\d{4}-\d\d-\d\dT[\d:.]+Z/g;

const titleOf = (row) => row.headline ?? row.title;

/**
 * Post items to a route at which each succeeds or fails by itself. An item has its `row` and its `topic`, and
 * `post` sends some of them to a URL. Returns the `answers`, each with its `items`, and
 * the items that have `failed`, each with a `status` and a `message`.
 */
async function postInParts(path, items, size, post) {
  const answers = [];
  const failed = [];
  for (const topic of new Set(items.map((item) => item.topic))) {
    const ofTopic = items.filter((item) => item.topic === topic);
    for (let start = 0; start < ofTopic.length; start += size) {
      const part = ofTopic.slice(start, start + size);
      try {
        const { answer } = await post(`${path}?${new URLSearchParams(topic ? { topic } : {})}`, part);
        answers.push({ ...answer, items: part });
        failed.push(...answer.failed.map(({ index, ...failure }) => ({ ...part[index], ...failure })));
      } catch ({ status, message }) {
        failed.push(...part.map((item) => ({ ...item, status, message })));
      }
    }
  }
  return { answers, failed };
}

/** Return the decisions for some rows: one for each topic and service in which a row's kind occurs. */
function decisionsFor(rows, { environment, query, ...decision }) {
  return rows.flatMap((row) => {
    const { kind, except } = row;
    const limits = { ...(except?.length && { except }), ...(environment && { environment }), ...(query && { query }) };
    return row.sources.map(({ topic, service }) => {
      const shown = row.marks.filter((mark) => mark.service === service);
      const seen = [ABSENT, ...shown.map(({ etag }) => etag)];
      return { row, topic, seen, body: { kind, service, ...limits, ...decision } };
    });
  });
}

/** Store decisions, each with the marks that the user has `seen`. The outcome's `notes` say what else they hide. */
async function storeMarks(decisions) {
  const { answers, failed } = await postInParts("v1/marks/batch", decisions, DECISIONS_PER_REQUEST, (url, part) =>
    sendEdit("POST", url, {
      seen: part.flatMap(({ seen }) => seen),
      body: { decisions: part.map(({ body }) => body) },
    }),
  );
  const stored = answers.flatMap(({ items, results }) => results.map((made) => ({ ...items[made.index], ...made })));
  return {
    verb: decisions[0].body.state,
    rows: [...new Set(stored.map(({ row }) => row))],
    marks: stored.flatMap(({ marks }) => marks),
    changes: stored.flatMap(({ row, topic, undo }) => undo.map((change) => ({ row, topic, change }))),
    notes: [...new Set(stored.map(({ note }) => note).filter(Boolean))],
    failed,
  };
}

/** Remove marks, each with its `row`, `id`, `topic` and the version that was `seen`. Returns the outcome. */
async function removeMarks(removals) {
  const outcome = { verb: "reopened", rows: [], marks: [], changes: [], notes: [], failed: [] };
  for (const { row, id, topic, seen } of removals) {
    try {
      const { headers } = await sendEdit("DELETE", `v1/marks/${id}?${new URLSearchParams({ topic })}`, { seen });
      const change = headers.get("X-Undo");
      if (change) outcome.changes.push({ row, topic, change });
      outcome.rows = [row];
    } catch ({ status, message, etags, isRemoval }) {
      outcome.failed.push({ row, id, topic, status, message, etags, isRemoval });
    }
  }
  return outcome;
}

/** Undo changes, and return the outcome. Those that failed for a passing reason can be undone again. */
async function undoChanges(changes) {
  const post = (url, part) => write("POST", url, { body: { changes: part.map(({ change }) => change) } });
  const { failed } = await postInParts("v1/marks/undo", changes, CHANGES_PER_REQUEST, post);
  const kept = new Set(failed.map(({ change }) => change));
  const rows = [...new Set(changes.filter(({ change }) => !kept.has(change)).map(({ row }) => row))];
  return { verb: "undone", rows, changes: failed.filter(isUnknown), failed };
}

/**
 * Return the actions on marks, which call `reload` when done, and the `outcome` of the last one. `mark` resolves to
 * that outcome.
 */
export function useMarking(reload) {
  const [outcome, setOutcome] = useState({});
  // What the user has acted on stays on the screen until the next answer replaces it, and must not be acted on again.
  const { current: used } = useRef(new WeakSet());
  async function act(subjects, request) {
    if (subjects.every((subject) => used.has(subject))) return null;
    for (const subject of subjects) used.add(subject);
    setOutcome({ isSaving: true });
    const result = await request();
    if (result.failed.length) for (const subject of subjects) used.delete(subject);
    setOutcome(result);
    reload();
    return result;
  }
  async function override(conflicts) {
    const edits = conflicts.map(({ etags, ...edit }) => ({ ...edit, seen: etags }));
    const result = await (edits[0].isRemoval ? removeMarks(edits) : storeMarks(edits));
    const joined = ["rows", "marks", "changes", "notes"].map((name) => [
      name,
      [...new Set([...outcome[name], ...result[name]])],
    ]);
    const failed = [...outcome.failed.filter((failure) => !isConflict(failure)), ...result.failed];
    return { ...result, ...Object.fromEntries(joined), failed };
  }
  return {
    outcome,
    mark: (rows, decision) =>
      act(
        rows.map(({ marks }) => marks),
        () => storeMarks(decisionsFor(rows, decision)),
      ),
    unmark: (row, marks) =>
      act(marks, () => removeMarks(marks.map(({ id, topic, etag }) => ({ row, id, topic, seen: [etag] })))),
    undo: () => act([outcome], () => undoChanges(outcome.changes)),
    override: (conflicts) => act([outcome], () => override(conflicts)),
    dismiss: () => setOutcome({}),
  };
}

/** Load the marks for rows that only have `mark_ids`, because Reopen must tell the marks of a row apart. */
export function useMarksById(rows) {
  const [marksById, setMarksById] = useState(new Map());
  useEffect(() => {
    if (!rows.some((row) => row.mark_ids?.length)) return;
    const keep = ({ marks }) => setMarksById(new Map(marks.map((mark) => [mark.id, mark])));
    jsonOf("v1/marks").then(keep, () => {}); // Reopen is then missing until the next refresh.
  }, [rows]);
  return marksById;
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
  return Object.entries(LIMITS).flatMap(([by, member]) => (row[member] ?? []).map(({ value }) => ({ by, value })));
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
      This hides every line of ${row.rows?.length > 1 ? "these kinds" : "this kind"} from <bdi>${services.map(shortened).join(", ")}</bdi> ${placeText(chosen, query)}${limit && html`, but only for <bdi>${limitText(limit)}</bdi>`}.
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
 * One button for each decision that hides a row, so that reopening it in production keeps an Ignore in staging. The
 * only decision, or the one without limits, is plainly "Reopen".
 */
function ReopenButtons({ row, marking }) {
  const placeOf = (mark) => limitsOf([{ ...mark, next_release: false }]);
  const places = [...new Set(row.marks.map(placeOf))].sort();
  const reopen = (place) =>
    marking.unmark(
      row,
      row.marks.filter((mark) => placeOf(mark) === place),
    );
  return html`<span class="mark-actions">
    ${places.map((place) => html`<button key=${place} type="button" onClick=${() => reopen(place)}>Reopen${places.length > 1 && place}</button>`)}
  </span>`;
}

/**
 * The actions for a row, which has a `kind`, its `sources`, its `marks` and a `title`, and perhaps `except`,
 * `environments` and `releases`. A row that stands for several has them as `rows`. `environment` and `query` are what
 * the user has filtered by, if any.
 */
export function MarkActions({ row, environment, query, marking, isHidden, canResolve }) {
  const [isChoosing, setChoosing] = useState(false);
  const [chosenLimit, setLimit] = useState();
  if (!mayEdit() || !row.sources.length) return null;
  if (isHidden) return html`<${ReopenButtons} row=${row} marking=${marking} />`;
  const choices = limitChoices(row);
  const limit = choices.find((choice) => keyOf(choice) === keyOf(chosenLimit));
  function mark(decision) {
    setChoosing(false);
    marking.mark(row.rows ?? [row], {
      environment,
      query,
      ...(limit && { only: { [limit.by]: limit.value } }),
      ...decision,
    });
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

const Quoted = ({ row }) => html`“<bdi>${visible(titleOf(row).slice(0, TITLE_CHARACTERS))}</bdi>”`;

/** Prepare a failure for `EditFailures`, by naming its row. */
function withSubject(failure) {
  const { row, body } = failure;
  const place = body && row.sources.length > 1 && html` in <bdi>${shortened(body.service ?? "no service")}</bdi>`;
  const message = failure.message.replace(UTC_TIME, (time) => moment(time)); // as the page shows all other times
  return { ...failure, message, subject: html`<${Quoted} row=${row} />${place}`, mayBeDone: isUnknown(failure) };
}

/**
 * Say what the last action did, and offer to undo it. `subject` names the error; the default is its title. This takes
 * the focus, because the button that was pressed is about to disappear.
 */
export function MarkOutcome({ marking: { outcome, undo, override, dismiss }, subject }) {
  const { verb, rows, marks = [], changes, notes = [], failed } = outcome;
  const box = useRef(null);
  // A failure comes first, so that Tab leads from it to the button that overrides a conflict.
  useLayoutEffect(() => box.current?.querySelector("[tabindex]").focus({ preventScroll: true }), [outcome]);
  if (outcome.isSaving) return html`<div ref=${box} class="mark-outcome"><p tabindex="-1">Saving …</p></div>`;
  if (!verb) return null;
  function summary() {
    if (verb === "undone") return failed.length ? "The rest is undone." : "Undone.";
    const named = rows.length > 1 ? `${number(rows.length)} errors` : (subject ?? html`<${Quoted} row=${rows[0]} />`);
    // Each row has its own threshold for a surge.
    const surge = rows.length > 1 && marks[0]?.surge_lines ? ", each unless it surges" : surgeText(marks[0] ?? {});
    const until = marks[0]?.until && ` until ${moment(marks[0].until, false)}`;
    return html`You ${verb} ${named}${marks.length > 0 && limitsOf(marks)}${until}${surge}.`;
  }
  return html`<div ref=${box} class="mark-outcome">
    <${EditFailures} failures=${failed.map(withSubject)} verb=${verb} onOverride=${override} />
    <p tabindex="-1">
      <span>${rows.length > 0 && summary()} ${notes.map((note) => `${visible(note)} `)}</span>
      ${changes.length > 0 && html`<button type="button" onClick=${undo}>Undo</button> `}
      <button type="button" aria-label="Dismiss" title="Dismiss" onClick=${dismiss}>×</button>
    </p>
  </div>`;
}

/** Says how many rows are hidden, and what the last action did. `noun` is such as "ignored change". */
export function HiddenRows({ count, noun, isShown, onToggle, marking }) {
  const text = isShown ? `The ${noun}s are shown.` : `${number(count)} ${noun}${count === 1 ? " is" : "s are"} hidden.`;
  return html`<div class="hidden-rows" aria-live="polite">
    ${(count > 0 || isShown) && html`<p>${text} <button type="button" onClick=${onToggle}>${isShown ? "Hide again" : "Show hidden"}</button></p>`}
    <${MarkOutcome} marking=${marking} />
  </div>`;
}
