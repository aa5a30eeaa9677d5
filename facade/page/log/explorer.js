// The main page: the search box, the chart, and the messages or another view of them. `go` changes the URL state.
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { isLocked, mayEdit, mayWrite } from "../requests.js";
import { Chart, Omitted } from "../chart/chart.js";
import { Correction, useCorrection } from "../search/correction.js";
import { Counts } from "../chart/counts.js";
import { durationMs } from "../durations.js";
import { Downloads } from "./download.js";
import { Dialog, html, Navigation, useRedraw, useTitle } from "../elements.js";
import { everywhere } from "../search/find-everywhere.js";
import { useFeed } from "./feed.js";
import { FieldList, useFields } from "../search/field-list.js";
import { Firing } from "../alerts/firing-banner.js";
import { number, visible } from "../format.js";
import { Unmatched } from "../chart/plot-with-legend.js";
import { Help, useKeys } from "./keyboard-shortcuts.js";
import { Legend } from "../chart/level-legend.js";
import { List } from "./message-list.js";
import { outlined, useOutline } from "../search/query-outline.js";
import { SourcesPointer } from "../sources/remedy-notice.js";
import { Range } from "../search/time-range.js";
import { useReport } from "../changes/report.js";
import { caveatsOf, useTable } from "../table/rows.js";
import { SavedButton } from "../saved/save-dialog.js";
import { withTerm } from "../search/query-builder.js";
import { QueryError, SearchBox, Syntax } from "../search/search-box.js";
import { linkedName } from "../saved/searches.js";
import { Connect, Send } from "./send-form.js";
import { SignedIn, SignIn } from "../signin.js";
import { useOutage } from "./refresh.js";
import { Stale } from "../stale.js";
import { ServerErrors } from "../search/server-errors-button.js";
import { TableView } from "../table/table.js";
import { TopicSelector, useTopics } from "../search/topic-picker.js";
import { LIST, read, sectionUrl, setsChartOrFields, showsChanges, showsList, upToDate, useView } from "./url-state.js";

const NARROW = matchMedia("(max-width: 50rem)"); // as in style.css: the field list covers the messages
const TICK_MS = 1000; // how often a live chart moves its end to the present
// The start of a range moves on after this share of its length, within these limits: every 5 s for 15 minutes.
const ADVANCE = { share: 1 / 180, leastMs: 1000, mostMs: 30000 };
const NO_FIELDS_KEY = "threefold-fields-off"; // in the local storage

/** The feed and the counts of a view. Counting starts after the first page, and again when the stream was broken. */
function useMessages(view) {
  const redraw = useRedraw();
  const counts = useMemo(() => new Counts(view, redraw), [view]);
  const feed = useFeed(view, (messages) => counts.arrived(messages));
  useLayoutEffect(() => () => counts.stop(), [counts]);
  useLayoutEffect(() => {
    if (feed.loaded) counts.start();
  }, [counts, feed.loaded, Math.max(feed.connections, 1)]);
  useLayoutEffect(() => {
    if (feed.skips) counts.catchUp();
  }, [counts, feed.skips]);
  useLayoutEffect(() => {
    if (!feed.connected) return undefined; // without the stream, empty steps would not mean silence
    const timer = setInterval(() => counts.tick(), TICK_MS);
    return () => clearInterval(timer);
  }, [counts, feed.connected]);
  useLayoutEffect(() => {
    if (!view.range || !feed.connected) return undefined;
    function advance() {
      const later = upToDate(view);
      counts.advance(later);
      feed.advance(later.from);
    }
    const pauseMs = Math.min(Math.max(ADVANCE.share * durationMs(view.range), ADVANCE.leastMs), ADVANCE.mostMs);
    const timer = setInterval(advance, pauseMs);
    return () => clearInterval(timer);
  }, [counts, feed.connected]);
  return [feed, counts];
}

function Total({ counts }) {
  const total = counts.total();
  if (counts.error) return html`<p class="total">Not counted</p>`;
  if (!counts.done)
    return html`<p class="total">Counting … ${counts.progress > 0 && `${Math.floor(100 * counts.progress)} %`}</p>`;
  return html`<p class="total"><b>${number(total)}</b> ${total === 1 ? "message" : "messages"}</p>`;
}

/** Chooses between the messages or their table and the other views, with the option of the chosen one. */
function Switch({ view, isTable, display, go }) {
  const { changes, errors, patterns, compare, onlyNew } = display;
  return html`<div class="switch" role="group" aria-label="View">
      <button type="button" aria-pressed=${showsList(display)} onClick=${() => go(LIST)}>${isTable ? "Table" : "List"}</button>
      <button type="button" aria-pressed=${changes} onClick=${() => go({ ...LIST, changes: true })}>Changes</button>
      <button type="button" class="section" aria-pressed=${errors} onClick=${() => go({ ...LIST, errors: true })}>Errors</button>
      <button type="button" aria-pressed=${patterns} onClick=${() => go({ ...LIST, patterns: true })}>Patterns</button>
      <button type="button" aria-pressed=${compare} onClick=${() => go({ compare: true })}>Compare</button>
    </div>
    ${
      patterns
        ? html`<label class="option"><input type="checkbox" checked=${onlyNew} onChange=${() => go({ onlyNew: !onlyNew })} /> New in this range</label>`
        : showsList(display) &&
          !view.id &&
          !isTable &&
          html`<label class="option"><input type="checkbox" checked=${view.oldestFirst} onChange=${() => go({ oldestFirst: !view.oldestFirst })} /> Oldest first</label>`
    }`;
}

function Failure({ message, isRetried }) {
  return html`<section class="empty"><p class="wrong" role="alert">${message}</p>${isRetried && html`<p>This page keeps trying.</p>`}</section>`;
}

/** The component `name` of a module that is loaded when it is first shown. */
function lazy(name, load) {
  return function LazyView(properties) {
    const [{ [name]: View, hasFailed }, setModule] = useState({});
    useLayoutEffect(() => {
      load().then(setModule, () => setModule({ hasFailed: true }));
    }, []);
    if (hasFailed) return html`<${Failure} message="The view could not be loaded. Reload the page." />`;
    return View && html`<${View} ...${properties} />`;
  };
}

const Changes = lazy("Changes", () => import("../changes/changes.js"));
const Comparison = lazy("Comparison", () => import("../compare/compare.js"));
const Context = lazy("Context", () => import("./context-dialog.js"));
const Errors = lazy("Errors", () => import("../errors/errors.js"));
const Patterns = lazy("Patterns", () => import("./patterns.js"));

/** Says why Compare shows the changes, and offers the errors as its search. */
function NothingToCompare({ counts, go }) {
  const hasErrors = counts.total("fatal") + counts.total("error") > 0;
  return html`<p class="notice">Compare needs a search or a level. Without one, this is what has changed.
    ${hasErrors && html` <button type="button" class="offer" onClick=${() => go({ levels: ["fatal", "error"] })}>Compare error rates</button>`}
  </p>`;
}

const startsWithFields = () => !NARROW.matches && !localStorage.getItem(NO_FIELDS_KEY);

/** The chart, legend, fields and list of one view; `go` changes the view and its display. */
function Results({ topics, feed, counts, display, hasOffer, top, go, runTyped }) {
  const { view } = feed;
  const [hasFields, setHasFields] = useState(startsWithFields);
  const [isUnfolded, setUnfolded] = useState(() => display.errors && setsChartOrFields(view, display));
  const isFolded = display.errors && !isUnfolded; // The errors get the room of the chart and the fields.
  const [context, setContext] = useState(null); // the message whose context is shown
  const summary = useFields(counts);
  const table = useTable(counts);
  const report = useReport(view, showsChanges(view, display));
  const hasFailed = Boolean(feed.error) && !feed.loaded;
  useLayoutEffect(() => setContext(null), [view]);
  useLayoutEffect(() => {
    if (!showsList(display) || table) feed.hold(false); // nobody reads the list
  });
  useLayoutEffect(() => {
    const adapt = () => setHasFields(startsWithFields());
    NARROW.addEventListener("change", adapt);
    return () => NARROW.removeEventListener("change", adapt);
  }, []);
  function toggleFields() {
    localStorage.setItem(NO_FIELDS_KEY, hasFields ? "1" : "");
    setHasFields(!hasFields);
  }
  const latest = useRef(null); // a line keeps its handlers until it is drawn again
  latest.current = { view, display, go };
  function leave(changes) {
    if (NARROW.matches && !changes.expanded) setHasFields(false);
    latest.current.go(changes);
  }
  const onTerm = (term, exclude) =>
    leave({ search: withTerm(latest.current.view.outline.places.query, term, exclude) });
  const onEverywhere = (field) =>
    leave({
      search: everywhere(field),
      levels: [],
      range: "",
      oldestFirst: true,
      ...LIST,
      by: "",
      of: "",
    });
  function onColumn(name) {
    const { columns } = latest.current.display;
    latest.current.go({
      columns: columns.includes(name) ? columns.filter((other) => other !== name) : [...columns, name],
    });
  }
  const actions = { onTerm, onEverywhere, onColumn, onContext: setContext, onAnyTime: () => go({ range: "" }) };
  const showMessages = (terms) => go({ ...LIST, search: withTerm(view.outline.places.search, terms) });
  const showKind = (changes) => go({ ...LIST, ...changes });
  // Buttons stand for a suggestion, and for the part of a hint about 5xx.
  const serverErrorsHint = feed.serverErrorsHint || table?.answer?.server_errors_hint || "";
  const shownHint = (hint = "") => (hasOffer ? "" : hint.replace(serverErrorsHint, "").trim());
  function pane() {
    if (showsChanges(view, display))
      return html`<${Changes} view=${view} report=${report} hint=${shownHint(feed.hint)} onChoose=${showKind}>
        ${display.compare && html`<${NothingToCompare} counts=${counts} go=${go} />`}
      <//>`;
    if (display.compare)
      return html`<${Comparison} counts=${counts} against=${display.against} go=${go} onChoose=${showMessages} />`;
    if (display.errors)
      return html`<${Errors} counts=${counts} environment=${display.environment} order=${display.errorOrder} showsHidden=${display.showsHidden} hint=${shownHint(feed.hint)} go=${go}>
        <button type="button" aria-label="Chart and fields" aria-expanded=${isUnfolded} onClick=${() => setUnfolded(!isUnfolded)}>Chart<span> and fields</span></button>
      <//>`;
    if (display.patterns)
      return html`<${Patterns} counts=${counts} onlyNew=${display.onlyNew} hint=${shownHint(feed.hint)} onChoose=${showKind} />`;
    if (table)
      return html`<${TableView} key=${view.search} counts=${counts} table=${table} display=${display} go=${go} shownHint=${shownHint} onChoose=${showMessages} />`;
    return html`<${List} feed=${feed} hint=${shownHint(feed.hint)} top=${top} columns=${display.columns} isCovered=${Boolean(context)} actions=${actions} />`;
  }
  // The chart still shows the table's numbers while another pane takes the place of the table and its caveats.
  const hasHiddenTable = table?.answer && !showsList(display);
  const notices = hasHiddenTable ? caveatsOf(table.answer, shownHint).filter(Boolean) : [];
  if (hasFailed) return html`<${Failure} message=${feed.error} isRetried=${!feed.refused} />`;
  const chart = html`<${Chart} counts=${counts} table=${table} hasTopics=${topics.length > 0} fields=${summary.answer?.fields ?? []} changes=${report.answer?.changes} display=${display} go=${go} onTerm=${onTerm}>
    <${Downloads} counts=${counts} order=${display.sort} runTyped=${runTyped} />
  <//>`;
  const hasLegend = !isFolded || view.levels.length > 0; // A filter that is in use stays in sight.
  return html`
    ${isFolded ? html`<${Omitted} counts=${counts} display=${display} isAlone go=${go} />` : chart}
    <div class=${isFolded ? "tools folded" : "tools"}>
      ${!isFolded && html`<button type="button" class="toggle" aria-pressed=${hasFields} onClick=${toggleFields}>Fields</button>`}
      <${Switch} view=${view} isTable=${Boolean(table)} display=${display} go=${go} />
      ${!isFolded && html`<${Total} counts=${counts} />`}
      ${serverErrorsHint && html`<${ServerErrors} view=${view} go=${go} />`}
      ${hasLegend && html`<${Legend} counts=${counts} levels=${view.levels} onLevels=${(levels) => go({ levels })} />`}
    </div>
    <${Unmatched} counts=${counts} table=${table} />
    ${notices.map((text) => html`<p class="notice">${visible(text)}</p>`)}
    <div class="panes">
      ${hasFields && !isFolded && html`<${FieldList} summary=${summary} counts=${counts} display=${display} go=${leave} actions=${actions} />`}
      ${pane()}
    </div>
    ${context && html`<${Context} message=${context} found=${view.outline} topic=${view.topic} actions=${{ onTerm, onEverywhere }} onClose=${() => setContext(null)} />`}`;
}

/** The class and the text of the Live button. */
function liveLabel(feed, counts, outage) {
  if (!feed.live) return ["", "Go live"];
  if (feed.view.error || feed.view.outline.error || (feed.refused && !feed.connected)) return ["", "Not live"];
  if (!feed.connected) return ["warn", feed.reconnecting || feed.error ? "Not connected" : "Connecting"];
  if (outage) return ["warn", "Not live"];
  if (feed.paused || feed.held) return ["warn", feed.waiting ? `${number(feed.waiting)} new` : "Paused"];
  if (feed.isBehind || feed.missed || counts.isBehind) return ["warn", "Catching up"];
  return ["good", "Live"];
}

/** Says whether new messages are shown, and changes it. */
function Live({ feed, counts, outage, onTurn }) {
  const waits = feed.paused || feed.held;
  const [kind, text] = liveLabel(feed, counts, outage);
  const title = !feed.live || waits ? "Show new messages as they arrive" : "Pause: new messages are only counted";
  return html`<button type="button" class="live ${kind}" title=${title} aria-keyshortcuts="p" onClick=${onTurn}>${text}</button>`;
}

/** The button and the dialog that make an alert of the view. Each opening starts with an empty form. */
function AlertButton({ view, display, runTyped }) {
  const dialog = useRef(null);
  const [form, setForm] = useState(null);
  async function open() {
    const shown = runTyped() ? read() : { view, display };
    dialog.current.showModal();
    setForm(
      await import("../alerts/rule-from-search.js").then(
        ({ AlertMe }) => html`<${AlertMe} key=${{}} ...${shown} />`,
        () => html`<p class="wrong">The form could not be loaded. Reload the page.</p>`,
      ),
    );
  }
  return html`<button type="button" class="alert-me" title="Get notified of matches for this search, or of new kinds of errors" onClick=${open}>Add alert</button>
    <${Dialog} dialog=${dialog} title="Add an alert">${form}<//>`;
}

/** Stands in place of the results if the URL has an invalid parameter. Any change of the view drops it. */
function InvalidLink({ view, go }) {
  return html`<section class="empty">
    <h1>This link is not valid</h1>
    <p class="wrong" role="alert">${visible(view.error)}</p>
    <button type="button" onClick=${() => go({ search: view.search })}>Search without it</button>
  </section>`;
}

/** `state` is the word that says how the cluster is. */
export function Explorer({ state }) {
  const [view, display, goTo] = useView();
  /** A change of the range, the levels or the topic also runs what has been typed, as the Search button would. */
  function go(changes, options) {
    const changesView = Object.keys(changes).some((name) => name in view);
    goTo(changesView ? { search: input.current.value.trim(), ...changes } : changes, options);
  }
  /** If the box has a text that is not searched yet, search for it and return true. */
  function runTyped() {
    const isNew = input.current.value.trim() !== view.search.trim();
    if (isNew) go({ search: input.current.value.trim() });
    return isNew;
  }
  const [search, correction] = useCorrection(view, go);
  const outline = useOutline(view.search);
  const [feed, counts] = useMessages(useMemo(() => outlined(view, outline), [view, outline]));
  const mistake = outline.error ?? { message: feed.error, position: feed.errorPosition };
  const topics = useTopics();
  const outage = useOutage();
  const [input, help, syntax, sending, top] = [useRef(null), useRef(null), useRef(null), useRef(null), useRef(null)];
  const [hasSyntax, setHasSyntax] = useState(false); // it asks the server, so it is drawn only when it is wanted
  function showSyntax() {
    setHasSyntax(true);
    syntax.current.showModal();
  }
  function turn() {
    if (!feed.live) return go({ oldestFirst: false, range: "" });
    if (!feed.paused && !feed.held) return feed.pause(true);
    feed.pause(false);
    return top.current?.();
  }
  useTitle(
    display.errors && "Errors",
    visible(linkedName() || view.search),
    view.levels.join(", "),
    visible(view.topic),
  );
  useKeys({
    "/": () => input.current.focus(),
    p: turn,
    "?": () => help.current.showModal(),
  });
  const isPlain = !view.search && !view.levels.length && !view.from && !view.to && !view.id;
  const isEmpty = feed.loaded && isPlain && !feed.pages.count && !feed.below;
  function content() {
    if (view.error) return html`<${InvalidLink} view=${view} go=${go} />`;
    if (isEmpty) return html`<${Connect} topic=${view.topic} />`;
    if (feed.locked) return html`<${SignIn} error=${feed.error} />`;
    if (mistake.position !== undefined) {
      return html`<${QueryError} search=${view.search} message=${mistake.message} position=${mistake.position} />`;
    }
    if (outline.error && isLocked(outline.error)) return html`<${SignIn} error=${outline.error.message} />`;
    if (outline.error) return html`<${Failure} message=${outline.error.message} isRetried=${outline.isPending} />`;
    return html`<${Results} topics=${topics} feed=${feed} counts=${counts} display=${display} hasOffer=${Boolean(correction?.offer)} top=${top} go=${go} runTyped=${runTyped} />`;
  }
  // The search and the range go along from the messages to the errors, and back.
  const [section, otherSection] = display.errors ? ["Errors", "Messages"] : ["Messages", "Errors"];
  const otherUrl = sectionUrl(view, { errors: !display.errors });
  return html`
    <header>
      <${Navigation} current=${section} links=${{ [otherSection]: otherUrl }} />
      <${TopicSelector} topics=${topics} topic=${view.topic} onTopic=${(topic) => go({ topic })} />
      <${SearchBox} view=${view} topics=${topics} position=${mistake.position} input=${input} onHelp=${showSyntax} onSearch=${search} />
      <${Range} view=${view} onRange=${go} />
      ${!display.errors && html`<${Live} feed=${feed} counts=${counts} outage=${outage} onTurn=${turn} />`}
      <${SavedButton} runTyped=${runTyped} />
      ${mayEdit() && html`<${AlertButton} view=${view} display=${display} runTyped=${runTyped} />`}
      ${state}
      <button type="button" class="menu" popovertarget="menu" aria-label="More">⋯</button>
      <div id="menu" popover="auto">
        ${mayWrite() && html`<button type="button" onClick=${() => sending.current.showModal()}>Send a message</button>`}
        <button type="button" onClick=${() => help.current.showModal()}>Keyboard shortcuts</button>
        <a class="section" href=${otherUrl}>${otherSection}</a>
        <a class="section" href="overview">Overview</a>
        <a class="section" href="alerts">Alerts</a>
        <a class="section" href="sources">Sources</a>
        <a href="api">HTTP API</a>
        <${SignedIn} />
      </div>
    </header>
    <main class="log">
      <${Stale} reason=${feed.loaded && !feed.locked && (feed.outage || outage || counts.outage)} />
      <${Firing} />
      <${SourcesPointer} />
      ${feed.truncated && html`<p class="notice" role="alert">Retention removed some messages before this page could show them.</p>`}
      ${correction && html`<${Correction} correction=${correction} go=${go} />`}
      ${content()}
    </main>
    <${Dialog} dialog=${sending} title="Send a message"><${Send} topic=${view.topic} /><//>
    <${Dialog} dialog=${syntax} title="Query syntax">${hasSyntax && html`<${Syntax} />`}<//>
    <${Help} dialog=${help} />`;
}
