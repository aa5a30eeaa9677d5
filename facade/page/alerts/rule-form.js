// The form that creates or changes an alert rule, with a live preview of when the rule would have fired.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { html } from "../elements.js";
import { amount, moment, number, visible } from "../format.js";
import { loadOutline, useOutline } from "../search/query-outline.js";
import { jsonOf } from "../requests.js";
import { EditFailures, useEditing } from "../conflict.js";
import { sendEdit } from "../writes.js";
import { loadRule, Seen } from "./shared.js";

const DAY_MS = 86400000;
const PREVIEW_MS = 400; // after the last change of the form
const OUTLINE_MS = 150; // after the last change of the query
const SEVERITIES = ["critical", "error", "warning", "info"];
const LOCAL_ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;
const DEFAULTS = {
  kind: "any",
  above: "100",
  window: "5m",
  absent: "1h",
  new: "30d",
  changes: "08:00",
  tz: LOCAL_ZONE,
};
// The inputs of each condition: those that are always shown, and those under "More options".
const KINDS = {
  any: { text: "any message matches", main: ["cooldown", "by"], more: [] },
  new: { text: "a new kind of message occurs", main: ["new", "by"], more: ["cooldown"] },
  above: {
    text: "too many messages match",
    main: ["above", "window", "for", "by", "cooldown"],
    more: ["every", "delay", "remind"],
  },
  absent: { text: "no message matches", main: ["absent", "by", "cooldown"], more: ["delay", "remind"] },
  changes: { text: "a day has important changes", main: ["changes", "tz"], more: [] },
  status: { text: "the status has a problem", main: ["status"], more: ["remind"] },
  computed: { text: "the table has a row", main: ["window", "every", "for", "cooldown"], more: ["delay", "remind"] },
};
// An example of a title for each condition, with only the placeholders that every such rule has.
const TITLES = {
  any: "{count} payments failed",
  new: "New: {error}",
  above: "{count} payments failed in {duration}",
  absent: "No backup for {duration}",
  changes: "{count} changes in the shop",
  status: "Threefold: {problem}",
  computed: "Checkouts are slow",
};
const SENDERS = {
  watched: "Watched",
  stopped: "Already stopped, and not watched until they return",
  unwatched: "Not watched until their next match",
};
const INPUTS = {
  above: ["More than", { type: "number", min: 0, required: true }],
  window: ["In a window of", { placeholder: "5m", required: true }],
  absent: ["For", { placeholder: "26h", required: true }],
  new: ["Not seen for", { placeholder: "30d", required: true }],
  changes: ["Send the digest at", { placeholder: "08:00", required: true, pattern: ".*\\S.*" }],
  status: ["Lasting at least", { placeholder: "2m", required: true }],
  tz: ["Time zone", { placeholder: "UTC" }],
  for: ["Lasting at least", { placeholder: "fire at once" }],
  delay: ["Allow a delay of", { placeholder: "learned from the log" }],
  by: ["Separately by", { placeholder: "optional, such as host" }],
  cooldown: ["At most once every", { placeholder: "no cooldown" }],
  every: ["Evaluate every", { placeholder: "automatic" }],
  remind: ["Remind after", { placeholder: "never" }],
  topic: ["Topics", { placeholder: "all" }],
  title: ["Title", {}],
  runbook: ["Runbook", { placeholder: "https://wiki.example.com/disk-full" }],
};

/**
 * Edit a rule. `initial` is the result of `loadRule`, or, for a new rule, some starting values without a name.
 * `onSaved` is called with the rule's name.
 */
export function RuleForm({ initial: opened, destinations, onSaved }) {
  const [initial, setInitial] = useState(opened); // the latest version that the form has taken in
  const isNew = !initial.name;
  const [values, setValues] = useState(() => valuesOf(initial));
  const [notify, setNotify] = useState(initial.notify);
  const editing = useEditing();
  const form = useRef(null);
  useLayoutEffect(() => form.current.elements[0].focus(), []);
  const isStored = !isNew && values.query === initial.query; // then the rule keeps its kind
  const outline = useOutline(values.query, values.query === initial.query ? 0 : OUTLINE_MS);
  const isComputed = useRef(Boolean(initial.computed)); // stays as it is while the query is incomplete
  if (isStored) isComputed.current = Boolean(initial.computed);
  else if (!outline.isPending && !outline.error) isComputed.current = Boolean(outline.is_computed);
  const kinds = initial.status ? ["status"] : kindsOf(isComputed.current);
  const kind = kindAmong(kinds, values);
  const rule = ruleOf(values, kind);
  const mistake = outline.error;
  /** The rule to store. The query may have changed too recently to have its outline. */
  async function finalRule() {
    if (isStored) return rule;
    const { is_computed: computes, error: invalid } = await loadOutline(values.query);
    if (invalid) throw invalid;
    return ruleOf(values, kindAmong(kindsOf(computes), values));
  }
  const missing = initial.notify
    .filter((name) => !destinations.some((destination) => destination.name === name))
    .map((name) => ({ name, kind: "not configured" }));
  const bound = (name) => ({
    name,
    value: values[name],
    autocomplete: "off",
    spellcheck: false,
    onInput({ target }) {
      setValues((last) => ({ ...last, [name]: target.value }));
      if (name === "name") editing.dismiss(); // A conflict concerns the earlier name.
    },
  });
  const input = (name) =>
    html`<label key=${name}>${INPUTS[name][0]} <input placeholder=${name === "title" ? TITLES[kind] : null} ...${INPUTS[name][1]} ...${bound(name)} /></label>`;
  const toggle = (name) =>
    setNotify((last) => (last.includes(name) ? last.filter((other) => other !== name) : [...last, name]));
  /** Take a colleague's changes into the inputs that the user has not changed, and return a text that names them. */
  async function catchUp() {
    const current = await loadRule(values.name);
    if (isNew)
      return `there is already an alert ${current.name} for ${current.query ? `“${current.query}”` : "all messages"}; choose another name`;
    const [before, now] = [comparable(initial), comparable(current)];
    setValues((last) => {
      const untouched = Object.keys(last).filter((name) => last[name] === before[name]);
      return { ...last, ...Object.fromEntries(untouched.map((name) => [name, now[name]])) };
    });
    setNotify((last) => (last.join() === before.notify ? current.notify : last));
    setInitial(current);
    return `${changesText(opened, current)}. The form has that now, except where you have changed the same.`;
  }
  function save(seen) {
    return editing.attempt("saved", async () => {
      if (!notify.length) throw new Error("choose at least one destination");
      const body = { ...(await finalRule()), notify };
      await sendEdit("PUT", `v1/alerts/${values.name}`, { seen, body, explain: catchUp });
      onSaved(values.name);
    });
  }
  function submit(event) {
    event.preventDefault();
    return save(isNew ? [] : [opened.etag]);
  }
  return html`<form class="rule" ref=${form} onSubmit=${submit}>
    ${isNew && html`<label>Name <input required maxlength="64" pattern="[A-Za-z0-9][A-Za-z0-9._\\-]*" title="Letters, digits, dots, hyphens and underscores, such as many-5xx" ...${bound("name")} /></label>`}
    ${!initial.status && html`<label>Query <textarea placeholder="all messages" ...${bound("query")} /></label>`}
    <label>Notify when <select ...${bound("kind")} value=${kind}>${kinds.map((name) => html`<option key=${name} value=${name}>${KINDS[name].text}</option>`)}</select></label>
    ${KINDS[kind].main.map(input)}
    <details open=${!isNew || Boolean(initial.topic)}>
      <summary>More options</summary>
      <div class="rule">
        ${[...KINDS[kind].more, "title", "topic", "runbook"].map(input)}
        <label>Severity <select ...${bound("severity")}><option value="">none</option>${SEVERITIES.map((name) => html`<option key=${name}>${name}</option>`)}</select></label>
        <label>Labels <textarea placeholder="team=billing, one per line" ...${bound("labels")} /></label>
      </div>
    </details>
    <fieldset>
      <legend>Send to</legend>
      ${[...destinations, ...missing].map(({ name, kind }) => html`<label key=${name}><input type="checkbox" checked=${notify.includes(name)} onChange=${() => toggle(name)} /> ${name} (${kind})</label>`)}
    </fieldset>
    ${mistake ? html`<p class="preview" role="status">No preview: ${visible(mistake.message)}</p>` : !initial.status && html`<${Preview} name=${initial.name ?? "preview"} rule=${rule} />`}
    <${EditFailures} ...${editing} onOverride=${([{ etags }]) => form.current.reportValidity() && save(etags)} />
    <button>${isNew ? "Create alert" : "Save changes"}</button>
  </form>`;
}

/** Say who has changed which settings between two versions of a rule. */
export function changesText(earlier, current) {
  const [before, now] = [comparable(earlier), comparable(current)];
  const changed = Object.keys(now).filter((name) => now[name] !== before[name]);
  const changes = changed.map((name) => `${name} is now ${now[name] ? `“${now[name]}”` : "empty"}`).join(", ");
  return `${current.changed_by ?? "somebody"} has changed this alert meanwhile${changes && `: ${changes}`}`;
}

const comparable = (rule) => ({ ...valuesOf(rule), notify: rule.notify.join() });
const kindsOf = (isComputed) => (isComputed ? ["computed"] : ["any", "new", "above", "absent", "changes"]);
const kindAmong = (kinds, { kind }) => (kinds.includes(kind) ? kind : kinds[0]);

/** Convert a rule into the texts of the form's inputs, using defaults for what it lacks. */
function valuesOf(rule) {
  const names = ["name", "query", "kind", "severity", ...Object.keys(INPUTS)];
  const labels = Object.entries(rule.labels ?? {}).map((pair) => pair.join("="));
  return {
    ...Object.fromEntries(names.map((name) => [name, String(rule[name] ?? DEFAULTS[name] ?? "")])),
    ...(rule.new && { kind: "new" }), // the server lists it as "any"
    ...(rule.changes && { kind: "changes" }), // this one too
    skip_down_hosts: rule.skip_down_hosts,
    labels: labels.join("\n"),
  };
}

/** Convert the form's inputs into the rule to send to the server, without its destinations. */
function ruleOf(values, kind) {
  const names = [...KINDS[kind].main, ...KINDS[kind].more, "title", "topic", "runbook", "severity"];
  const options = names.map((name) => [name, values[name].trim()]).filter(([, text]) => text);
  const labels = [...values.labels.matchAll(/^ *(\S.*?) *(?:=(.*))?$/gm)].map(([, name, value = ""]) => [
    name,
    value.trim(),
  ]);
  return {
    query: values.query,
    ...Object.fromEntries(options),
    ...(kind === "above" && { above: Number(values.above) }),
    ...(kind === "absent" && values.by.trim() === "@host" && values.skip_down_hosts && { skip_down_hosts: true }),
    labels: Object.fromEntries(labels),
  };
}

function firingText({ from, worst = {} }) {
  const values = Object.entries(worst).map(([name, value]) => `${visible(name)}=${amount(value)}`);
  return values.length ? `${moment(from, true)} (worst: ${values.join(" ")})` : moment(from, true);
}

/** Summarise the server's preview of a rule in a sentence: how often it would have fired, and when. */
function previewText({ notifications, matches, approximate, from, to, firings }) {
  const span = Date.parse(to) - Date.parse(from) >= DAY_MS ? "In the last day" : `Since ${moment(from, false)}`;
  const times = `${approximate ? "about " : ""}${number(notifications)} ${notifications === 1 ? "time" : "times"}`;
  const matched = `${number(matches)} ${matches === 1 ? "message" : "messages"} matched`;
  const latest = [...new Set(firings.map(firingText))].slice(-3);
  const when = latest.length ? ` Most recently: ${latest.join("; ")}.` : "";
  return `${span} it would have fired ${times}; ${matched}.${when}`;
}

/** Join the warning and the hint of a preview, leaving out a hint that the warning already contains. */
function caveatsOf({ warning = "", hint = "" }) {
  return visible(warning.includes(hint) ? warning : `${warning} ${hint}`.trim());
}

/** For a rule that fires when nothing matches, list which groups it would watch, and which have already stopped. */
function Senders({ senders, hasGroups }) {
  const lists = Object.entries(SENDERS).filter(([key]) => senders[key].count);
  const [only] = senders.watched.groups;
  return html`<div class="senders">
    ${!lists.length && html`<p class="notice">Nothing has matched since ${moment(senders.from, false)}.</p>`}
    ${
      hasGroups
        ? lists.map(([key, title]) => html`<${Seen} key=${key} title=${title} ...${senders[key]} />`)
        : only &&
          html`<p class=${only.overdue ? "notice" : ""}>${only.overdue && "Already stopped, so it will fire. "}Last seen ${moment(only.last_seen, false)}.</p>`
    }
    ${!senders.complete && html`<p class="notice">The search was cut short, so matches before ${moment(senders.from, false)} are left out.</p>`}
  </div>`;
}

/** Show when a rule would have fired, or what is wrong with it. `name` lets a stored rule keep its known groups. */
function Preview({ name, rule }) {
  const [text, setText] = useState("");
  const [senders, setSenders] = useState(null);
  useEffect(() => {
    const abort = new AbortController();
    const request = { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(rule) };
    const timer = setTimeout(
      () =>
        jsonOf(`v1/alerts/${name}/preview`, { ...request, signal: abort.signal }).then(
          (preview) => {
            setText(`${previewText(preview)} ${caveatsOf(preview)}`.trim());
            setSenders(preview.senders);
          },
          (error) => abort.signal.aborted || setText(`No preview: ${visible(error.message)}`),
        ),
      PREVIEW_MS,
    );
    setText("Testing it against the last day …");
    setSenders(null);
    return () => {
      clearTimeout(timer);
      abort.abort();
    };
  }, [JSON.stringify(rule)]);
  return html`<p class="preview" role="status">${text}</p>
    ${senders && html`<${Senders} senders=${senders} hasGroups=${Boolean(rule.by)} />`}`;
}
