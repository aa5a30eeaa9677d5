// The Alerts page: lists the alert rules with their state and history, and lets the user edit, test, mute or remove
// them.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { isLocked, mayAdminister, mayEdit } from "../requests.js";
import { EditFailures, useEditing } from "../conflict.js";
import { sendEdit } from "../writes.js";
import { Badge, Dialog, html, Navigation, useTitle } from "../elements.js";
import { moment, number, visible } from "../format.js";
import { viewUrl } from "../errors/error-link.js";
import { NO_SEARCHES, usePolled } from "../log/refresh.js";
import { bySeverity } from "./firing-banner.js";
import { changesText, RuleForm } from "./rule-form.js";
import { isFiring, unmutedGroups, useRules } from "./rule-list.js";
import { change, loadRule, NoDestinations, Pairs, Seen } from "./shared.js";
import { Stale } from "../stale.js";
import { Account, SignIn } from "../signin.js";
import { State, useCluster } from "../cluster/state-badge.js";

const BADGES = { ok: "up", firing: "down", delivered: "up", pending: "suspect", failed: "down" };
const CHECK_MS = 300_000; // each check searches the log
const SCROLL_MS = 200; // A rule that scrolls past in less time is not checked.
const TROUBLES = 5; // The firing groups beyond these are only counted.
const MUTES = { "1h": "1 hour", "8h": "8 hours", "1d": "1 day", "7d": "7 days" };

/** A link to the search of a rule, or the server's `link` to one of its groups or notifications. */
function SearchLink({ rule, link, children }) {
  if (rule.status) return mayAdminister() && html`<a href="./cluster">Show the status</a>`; // such a rule reads no messages
  const { query, topic, computed, window, changes } = rule;
  const range = changes ? "1d" : computed && window;
  const search = { q: query, topic: topic?.join(), range, view: changes && "changes" };
  return html`<a href=${link ?? `./${viewUrl(search)}`}>${children}</a>`;
}

/** The badge of a rule. It is green only if the rule can do its job. */
function RuleState({ rule: { state, muted_until: mutedUntil, unmuted, pending, failed, error } }) {
  if (state === "muted") return html`<${Badge} status="" text=${`muted until ${moment(mutedUntil, false)}`} />`;
  if (state === "firing" && !unmuted) return html`<${Badge} status="" text="groups muted" />`;
  if (state === "ok" && pending + failed > 0) return html`<${Badge} status="down" text="not delivered" />`;
  if (state === "ok" && error) return html`<${Badge} status="suspect" text="needs attention" />`;
  return html`<${Badge} status=${BADGES[state] ?? ""} text=${state} />`;
}

/** Describe a rule's condition, options and destinations in one line, such as "Any match, by host; to ops". */
function conditionOf(rule) {
  const { kind, computed, above, window, every, absent, delay, cooldown, remind, by, topic, notify } = rule;
  const conditions = {
    any: rule.new ? `Each kind of message not seen for ${rule.new}` : "Any match",
    above: `More than ${above} ${above === 1 ? "match" : "matches"} in ${window}`,
    absent: `No match for ${absent}`,
    computed: `Each row for a window of ${window}`,
  };
  if (rule.status) conditions.any = `Each problem that the status has had for ${rule.status}`;
  const parts = [
    rule.changes ? `A digest of changes at ${rule.changes} ${rule.tz}` : conditions[computed ? "computed" : kind],
    rule.skip_down_hosts && "without hosts that are down",
    every && `every ${every}`,
    rule.for && `lasting ${rule.for}`,
    delay && `records may be ${delay} late`,
    topic?.length && `in the topic ${topic}`,
    by?.length && `by ${by}`,
    cooldown && `at most once every ${cooldown}`,
    remind && `reminds after ${remind}`,
  ];
  return visible(`${parts.filter(Boolean).join(", ")}; to ${notify.join(", ")}`);
}

/** Show for each destination whether a notification was delivered, with any error and the number of attempts. */
function Deliveries({ deliveries }) {
  return deliveries.map(
    ({ destination, state, attempts, error }) => html`<span class="delivery" key=${destination}>
    ${destination} <${Badge} status=${BADGES[state]} text=${state} />
    ${error && html` <bdi>${visible(error)}</bdi>`}${attempts > 1 && ` (${number(attempts)} attempts)`}
  </span>`,
  );
}

/** True while an element of the list of rules is on the screen, or within two screens of it. */
function useIsNear(elementRef) {
  const [isNear, setNear] = useState(false);
  useEffect(() => {
    let timer = 0;
    function onChange(changes) {
      clearTimeout(timer);
      timer = setTimeout(setNear, SCROLL_MS, changes.at(-1).isIntersecting);
    }
    // The root must be the element that scrolls, or the margin has no effect.
    const root = elementRef.current.closest("main");
    const observer = new IntersectionObserver(onChange, { root, rootMargin: "200%" });
    observer.observe(elementRef.current);
    return () => {
      observer.disconnect();
      clearTimeout(timer);
    };
  }, []);
  return isNear;
}

/**
 * Show a rule's warning, and the groups that have stopped sending. The list of rules has only the evaluator's warning,
 * so this also polls GET /v1/alerts/NAME, which searches the log for mistakes. Only rules near the screen are
 * checked. A browser sends few requests at a time, so hundreds of checks would delay the request of a clicked button.
 */
function Warning({ rule, isNear, onRetire }) {
  const [checked, , refresh] = usePolled(isNear ? `v1/alerts/${rule.name}` : null, CHECK_MS);
  const warning = checked?.warning?.includes(rule.warning ?? "") ? checked.warning : rule.warning;
  return html`${warning && html`<p class="notice"><bdi>${visible(warning)}</bdi></p>`}
    ${checked?.stopped && html`<${Seen} title="Already stopped" ...${checked.stopped} onRetire=${mayEdit() && ((group) => onRetire(group).then(refresh))} />`}`;
}

/** Poll a rule's groups and history while it is near the screen. That is too often to search the log for warnings. */
const useDetails = (rule, isNear) => usePolled(isNear ? `v1/alerts/${rule.name}` : null, undefined, NO_SEARCHES);

/** Say in words why a rule fires. This is for a group whose sentence the server could not make from a title. */
function troubleOf({ kind, computed, above, window, absent, new: unseenFor }) {
  if (computed) return `Its condition is met over the last ${window}`;
  if (kind === "above") return `More than ${number(above)} ${above === 1 ? "match" : "matches"} in ${window}`;
  if (kind === "absent") return `No matching message for ${absent}`;
  return unseenFor ? "A new kind of message has appeared" : "Matching messages have arrived";
}

/** Say what is wrong, with a line for each of the first groups of a rule that fire. */
function Trouble({ rule, isNear }) {
  // The table of a computed rule has a row for each group, so all of them link to it.
  const [answer, error] = useDetails(rule, isNear);
  const listed = answer?.groups?.length ? answer.groups : null;
  const groups = listed ? unmutedGroups({ ...rule, groups: listed }) : [{}];
  const more = rule.firing - (listed ? listed.length - groups.length : 0) - TROUBLES;
  return html`<div class="trouble" role="group" aria-label="What is wrong">
    <${Stale} reason=${answer && error?.message} />
    ${groups.slice(0, TROUBLES).map(
      ({ title, group = {}, values, since, link }) => html`<p key=${JSON.stringify(group)}>
      <b><bdi>${visible(title ?? troubleOf(rule))}</bdi></b>
      ${!title && html`<${Pairs} pairs=${{ ...group, ...values }} />`}${" "}
      <span>${since && `since ${moment(since, false)} · `}<${SearchLink} rule=${rule} link=${rule.computed ? null : link}>Show messages<//></span>
    </p>`,
    )}
    ${!groups.length && html`<p>Only muted groups meet its condition.</p>`}
    ${more > 0 && html`<p>and ${number(more)} more</p>`}
  </div>`;
}

/** Sort the rules that fire to the top, the most urgent first, and then those that cannot do their job. */
function inOrder(rules) {
  const firing = rules.filter(isFiring).sort(bySeverity);
  const others = rules.filter((rule) => !isFiring(rule));
  return [...firing, ...others.filter(({ error }) => error), ...others.filter(({ error }) => !error)];
}

/** List the past notifications of a rule, each with a link to its matches. */
function History({ rule, isNear }) {
  const [answer, error] = useDetails(rule, isNear);
  if (!answer) return html`<p>${error ? visible(error.message) : "Loading …"}</p>`;
  if (!answer.history?.length)
    return html`<p>${answer.state === "unknown" ? "Unknown while no node evaluates it." : "No notifications yet."}</p>`;
  const [singular, plural] = rule.changes ? ["change", "changes"] : ["match", "matches"];
  return html`<div><${Stale} reason=${error?.message} /><ol class="events">${answer.history.map(
    (entry) => html`<li key=${entry.id}>
    <time datetime=${entry.time}>${moment(entry.time, true)}</time> <span class="kind">${entry.occasion}</span>${" "}
    ${entry.count > 0 && html`<${SearchLink} rule=${rule} link=${entry.link}>${number(entry.count)} ${entry.count === 1 ? singular : plural}<//>`}
    <${Pairs} pairs=${{ ...entry.group, ...entry.values }} />
    <${Deliveries} deliveries=${entry.deliveries} />
  </li>`,
  )}</ol></div>`;
}

/** The firing and the muted groups of a rule. `onMute` takes a group, and whether its mute is to end. */
function Groups({ rule, isNear, onMute, onRetire }) {
  const [answer, error] = useDetails(rule, isNear);
  if (!answer) return html`<p>${error ? visible(error.message) : "Loading …"}</p>`;
  const unmuted = unmutedGroups({ ...rule, groups: answer.groups });
  const firing = answer.firing - (answer.groups.length - unmuted.length);
  const named = unmuted.filter(({ group }) => Object.keys(group).length);
  return html`<div><${Stale} reason=${error?.message} />
  <p>${number(firing)} firing${named.length < firing && `, ${number(named.length)} listed`}</p>
  <ol class="events">
    ${named.map(
      ({ group, values }) => html`<li key=${JSON.stringify(group)}>
      <${Pairs} pairs=${{ ...group, ...values }} />${" "}
      ${
        mayEdit() &&
        html`<button type="button" onClick=${() => onMute(group, false)}>Mute group</button>${" "}
      <button type="button" hidden=${rule.kind === "any" && !rule.computed} onClick=${() => onRetire(group)}>Retire</button>`
      }
    </li>`,
    )}
    ${rule.muted_groups.map(
      ({ group, until, muted_by }) => html`<li key=${JSON.stringify(group)}>
      <${Pairs} pairs=${group} /> muted until ${moment(until, false)}${muted_by && ` by ${visible(muted_by)}`}${" "}
      ${mayEdit() && html`<button type="button" onClick=${() => onMute(group, true)}>Unmute group</button>`}
    </li>`,
    )}
  </ol></div>`;
}

/** The dialog that changes a rule. It is not part of the rule's row, so it outlasts the removal of the rule. */
function Edit({ rule, onSaved, list: { alerts, destinations }, onClose }) {
  const dialog = useRef(null);
  useLayoutEffect(() => dialog.current.showModal(), []);
  function close() {
    dialog.current.close();
    onSaved();
  }
  return html`<${Dialog} dialog=${dialog} title=${`Edit ${rule.name}`} onClose=${onClose}>
    ${!alerts.some(({ name }) => name === rule.name) && html`<p class="notice" role="status">Somebody has removed this alert meanwhile.</p>`}
    <${RuleForm} initial=${rule} destinations=${destinations} onSaved=${close} />
  <//>`;
}

/**
 * Show one rule with its state and its action buttons. `isEvaluated` is false while no node evaluates the rules, and
 * `onChange` reloads the list after an action.
 */
function Rule({ rule, isEvaluated, onChange, onEdit, onRemoved }) {
  const { name, state } = rule;
  const [isOpen, setOpen] = useState(new URLSearchParams(location.search).get("name") === name);
  const [showsGroups, setShowsGroups] = useState(false);
  const [result, setResult] = useState("");
  const [section, length] = [useRef(null), useRef(null)];
  const isNear = useIsNear(section);
  const editing = useEditing();
  useEffect(() => {
    if (isOpen) section.current.scrollIntoView({ block: "nearest" }); // the URL names this rule
  }, []);
  /** Run an action, and show the text that it returns. `verb` is such as "muted". */
  function act(verb, work) {
    return editing.attempt(verb, async () => {
      setResult("");
      try {
        setResult(await work());
      } finally {
        onChange();
      }
    });
  }
  const isMuted = state === "muted";
  const mute = (group, ends) =>
    act(ends ? "unmuted" : "muted", () =>
      change("POST", `${name}/mute`, { for: ends ? "0s" : length.current.value, group }).then(() => ""),
    );
  const retire = (group) => act("retired", () => change("POST", `${name}/retire`, { group }).then(() => ""));
  const test = () => act("sent", async () => html`Test: <${Deliveries} ...${await change("POST", `${name}/test`)} />`);
  const edit = () =>
    act("opened", async () => onEdit({ rule: await loadRule(name), onSaved: () => act("saved", () => "Saved.") }));
  const explain = async () => changesText(rule, await loadRule(name));
  const remove = (seen) =>
    act("removed", () => sendEdit("DELETE", `v1/alerts/${name}`, { seen, explain }).then(onRemoved));
  const askToRemove = () => confirm(`Remove the alert ${name} and its history?`) && remove([rule.etag]);
  const facts =
    !isEvaluated || state === "unknown"
      ? []
      : [
          ...(rule.status ? [] : [["last matched", rule.last_matched ? moment(rule.last_matched, true) : "not yet"]]),
          ["last fired", rule.last_fired ? moment(rule.last_fired, true) : "never"],
          ["lag", rule.lag_s >= 1 ? `${number(Math.round(rule.lag_s))} s, ${number(rule.behind)} records` : "none"],
          [
            "deliveries",
            `${number(rule.pending)} being retried, ${number(rule.failed)} failed`,
            rule.pending + rule.failed > 0,
          ],
        ];
  if (rule.changed_by) facts.push(["changed", `${moment(rule.changed, false)} by ${visible(rule.changed_by)}`]);
  if (isMuted && rule.muted_by) facts.push(["muted by", visible(rule.muted_by)]);
  const wrongFacts = facts.filter(([, , isWrong]) => isWrong); // These need attention, so they are not folded.
  const fact = ([what, text, isWrong]) =>
    html`<div key=${what}><dt>${what}</dt><dd class=${isWrong ? "wrong" : ""}>${text}</dd></div>`;
  return html`<section ref=${section} class="alert ${isFiring(rule) ? "is-firing" : ""}" aria-label=${name}>
    <h2>${name} <${RuleState} rule=${rule} /></h2>
    ${state === "firing" && html`<${Trouble} rule=${rule} isNear=${isNear} />`}
    <p>
      ${conditionOf(rule)}
      <${Pairs} pairs=${{ ...(rule.severity && { severity: rule.severity }), ...rule.labels }} />
      ${rule.runbook && html` <a href=${rule.runbook} rel="noreferrer">Runbook</a>`}
    </p>
    ${wrongFacts.length > 0 && html`<dl>${wrongFacts.map(fact)}</dl>`}
    <details>
      <summary>Query and counters</summary>
      <p><${SearchLink} rule=${rule}><code><bdi>${visible(rule.query) || "all messages"}</bdi></code><//></p>
      <dl>${facts.filter((entry) => !wrongFacts.includes(entry)).map(fact)}</dl>
    </details>
    ${isEvaluated && rule.error && html`<p class="notice"><bdi>${visible(rule.error)}</bdi></p>`}
    <${Warning} key=${`${conditionOf(rule)} ${rule.query} ${Boolean(rule.last_matched)} ${Boolean(rule.last_fired)}`} rule=${rule} isNear=${isNear} onRetire=${retire} />
    ${rule.missed && html`<p class="notice">Retention removed records before this rule saw them, last on ${moment(rule.missed)}.</p>`}
    <div class="actions">
      <button type="button" aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)}>History</button>
      ${rule.by.length > 0 && html`<button type="button" aria-expanded=${showsGroups} onClick=${() => setShowsGroups(!showsGroups)}>Groups</button>`}
      ${
        mayEdit() &&
        html`${(!rule.status || mayAdminister()) && html`<button type="button" onClick=${edit}>Edit</button>`}
      <button type="button" onClick=${test}>Test</button>
      <span>
        <button type="button" onClick=${() => mute(null, isMuted)}>${isMuted ? "Unmute" : "Mute"}</button>${" "}
        <select ref=${length} aria-label="Mute for" hidden=${isMuted}>${Object.entries(MUTES).map(([value, text]) => html`<option key=${value} value=${value}>for ${text}</option>`)}</select>
      </span>
      <button type="button" onClick=${askToRemove}>Remove</button>`
      }
    </div>
    <p role="status">${editing.isBusy ? "Working …" : result}</p>
    <${EditFailures} ...${editing} onOverride=${([{ etags }]) => remove(etags)} />
    ${showsGroups && html`<${Groups} rule=${rule} isNear=${isNear} onMute=${mute} onRetire=${retire} />`}
    ${isOpen && html`<${History} rule=${rule} isNear=${isNear} />`}
  </section>`;
}

export function AlertsView() {
  const [answer, error, refresh] = useRules();
  const cluster = useCluster();
  useTitle("Alerts");
  const heading = useRef(null);
  const [editing, setEditing] = useState(null); // the `rule` in the dialog, and what to call `onSaved`
  const locked = error && isLocked(error) ? error.message : !mayEdit() && "Changing alerts needs the scope edit.";
  return html`
    <header><${Navigation} current="Alerts" /><${State} ...${cluster} /><${Account} /></header>
    <main class="alerts">
      <h1 ref=${heading} tabindex="-1">Alerts</h1>
      ${error && !answer && !isLocked(error) && html`<p class="notice" role="alert">The alerts could not be loaded: ${visible(error.message)}</p>`}
      <${Stale} reason=${answer && error?.message} />
      ${
        answer &&
        html`
        ${answer.alerts.length > 0 && !answer.evaluator && html`<p class="notice" role="alert">No messages node is evaluating the rules. Notifications wait until one starts.</p>`}
        ${!answer.destinations.length && html`<${NoDestinations} />`}
        ${!answer.alerts.length && html`<p>No alerts yet. <a href="./">Search the messages</a>, and choose Add alert.</p>`}
        ${inOrder(answer.alerts).map((rule) => html`<${Rule} key=${rule.name} rule=${rule} onEdit=${setEditing} isEvaluated=${Boolean(answer.evaluator)} onChange=${refresh} onRemoved=${() => heading.current.focus()} />`)}`
      }
      ${locked && html`<${SignIn} error=${locked} />`}
    </main>
    ${answer && editing && html`<${Edit} ...${editing} list=${answer} onClose=${() => setEditing(null)} />`}`;
}
