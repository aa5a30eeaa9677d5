// The page of one error, at `?view=error`. It shows the response of GET /v1/error: what is wrong and its state, one
// occurrence, whom it affects, and the lines around it. Notifications link to it.
import "./stylesheet.js";
import { useEffect, useState } from "preact/hooks";
import { ClusterState } from "../cluster/state-badge.js";
import { html, Navigation, useTitle } from "../elements.js";
import { visible } from "../format.js";
import { Value } from "../log/highlighted-text.js";
import { Title } from "../log/patterns.js";
import { isLocked, mayEdit } from "../requests.js";
import { Account, SignIn } from "../signin.js";
import { Stale } from "../stale.js";
import { AnswerAge } from "./age.js";
import { Breadcrumbs } from "./breadcrumbs.js";
import { CopyButton } from "./copy-button.js";
import { errorUrl, linkedError, listUrl, viewUrl } from "./error-link.js";
import { requestError } from "./error-request.js";
import { Impact } from "./impact.js";
import { MarkActions, MarkOutcome, markText, useMarking } from "./marks.js";
import { PageNote } from "./notes.js";
import { Occurrence } from "./occurrence.js";
import { otherFailure, RelatedLines } from "./related-lines.js";
import { ShortValue } from "./short-value.js";
import { culpritOf, Place, sourceOf } from "./stack-trace.js";

const STATES = {
  open: "Open",
  back: "Back",
  resolved: "Resolved",
  ignored: "Ignored",
};

/**
 * Load the error that the address bar names. Returns the last `page` with its `time`, the `failure` of the last
 * request, and whether one `isLoading`. `go` shows another error or occurrence, and `reload` asks again.
 */
function useErrorPage() {
  const [linked, setLinked] = useState(linkedError);
  const [last, setLast] = useState({});
  const reload = () => setLinked(linkedError());
  useEffect(() => {
    addEventListener("popstate", reload);
    return () => removeEventListener("popstate", reload);
  }, []);
  useEffect(() => {
    const request = requestError(linked);
    let isWanted = true;
    request.outcome.then(({ page, time, failure }) => {
      if (isWanted) setLast((earlier) => (failure ? { ...earlier, linked, failure } : { linked, page, time }));
    });
    return () => {
      isWanted = false;
      request.abort();
    };
  }, [linked]);
  function go(error) {
    history.pushState(null, "", errorUrl(error));
    reload();
  }
  return {
    ...last,
    topic: linked.topic,
    isLoading: last.linked !== linked,
    go,
    reload,
  };
}

const Fact = ({ label, name, children }) => html`<div class=${name}><dt>${label}</dt><dd>${children}</dd></div>`;

function OtherFailure({ line, isEarlier }) {
  return html`<${Fact} label="Failed just ${isEarlier ? "before" : "after"} it, in the same trace" name=${isEarlier ? "other-failure" : ""}>
    <b><a href=${errorUrl({ at: line.id })} title="Open the page of that error"><${ShortValue} value=${line.service} /></a></b>
    <small><${Value} value=${line.error?.summary ?? line.text ?? line.msg} /></small>
  <//>`;
}

/** Where to look first: the line of code, and another service that has failed in the same trace. */
function AtAGlance({ page }) {
  const culprit = culpritOf(page.occurrence?.stack);
  const failure = otherFailure(page);
  return html`<dl class="glance">
    ${
      culprit &&
      html`<${Fact} label="Line of code">
      <code><${Place} frame=${culprit} /></code>
      <small><code><bdi>${visible(sourceOf(culprit).split("\n")[0])}</bdi></code></small>
    <//>`
    }
    ${failure && html`<${OtherFailure} ...${failure} />`}
  </dl>`;
}

/** Say which services and environment the page covers. `error` has the parameters of its link. */
function Scope({ page: { sources, environment }, error }) {
  const services = [...new Set(sources.map(({ service }) => service).filter(Boolean))];
  return html`
    ${services.length > 0 && html`<span class="cyan"><${ShortValue} value=${services.join(", ")} /></span>`}
    ${environment && html`<span>in <b><${ShortValue} value=${environment} /></b> · <a href=${errorUrl({ ...error, environment: "" })}>All environments</a></span>`}`;
}

function Content({ page, time, topic, isLoading, go, reload }) {
  const { title, kind, service, except, environment, state, marks, occurrence, related } = page;
  const error = { kind, service, except, environment, topic };
  const link = new URL(errorUrl({ ...error, at: occurrence?.message.id }), location.href); // The server cannot know it.
  const marking = useMarking(reload);
  const hasLines = page.messages > 0;
  const values = (affected) => affected.map(({ value }) => value);
  const marked = {
    ...page,
    environments: values(page.environments),
    releases: values(page.releases),
  };
  return html`
    <div class="error-heading">
      <h1><${Title} title=${title} /></h1>
      <p class="error-scope">
        <span class="badge error-state ${hasLines ? state : ""}" role="status">${hasLines ? STATES[state] : "No lines"}</span>
        <${Scope} page=${page} error=${error} />
        ${marks.map((mark) => html`<span class="marked">${markText(mark)} ${state === "open" && mayEdit() && html`<button type="button" onClick=${() => marking.unmark(page, [mark])}>Reopen there</button>`}</span>`)}
      </p>
      <${PageNote} key=${page.query} page=${page} reload=${reload} />
      <${AtAGlance} page=${page} />
      <div class="error-actions">
        <${MarkActions} row=${marked} environment=${environment} marking=${marking} isHidden=${state === "resolved" || state === "ignored"} canResolve />
        <${CopyButton} label="Copy as Markdown" text=${`${page.markdown}\n[Open the error](<${link}>)\n`} />
      </div>
      <div class="hidden-rows" aria-live="polite"><${MarkOutcome} marking=${marking} subject="this error" /></div>
    </div>
    ${page.notes.map((note) => html`<p class="notice">${visible(note)}</p>`)}
    <div class="error-columns">
      ${occurrence && html`<${Occurrence} occurrence=${occurrence} onShow=${(at) => isLoading || go({ ...error, at })} />`}
      ${hasLines && html`<${Impact} page=${page} error=${error} />`}
      <div class="error-evidence">
        ${occurrence?.breadcrumbs.length > 0 && html`<${Breadcrumbs} key="breadcrumbs ${occurrence.message.id}" breadcrumbs=${occurrence.breadcrumbs} />`}
        ${related && html`<${RelatedLines} key=${occurrence.message.id} related=${related} occurrence=${occurrence.message} topic=${related.by === "trace" ? "" : topic} />`}
      </div>
    </div>
    <${AnswerAge} time=${time} isLoading=${isLoading} onRefresh=${reload} />`;
}

export function ErrorPage() {
  const loaded = useErrorPage();
  const { page, failure, topic, isLoading, reload } = loaded;
  useTitle(page && visible(page.title.slice(0, 200)), "Errors");
  function content() {
    if (failure && isLocked(failure)) return html`<${SignIn} error=${failure.message} />`;
    const problem = failure && html`<p class="wrong" role="alert">${visible(failure.message)}</p>`;
    if (page) return html`<${Stale} reason=${failure?.message} /><${Content} ...${loaded} />`;
    if (isLoading) return html`<p class="end" role="status">Loading the error …</p>`;
    return html`<section class="empty">
      <h1>This error cannot be shown</h1>
      ${problem}
      <p><button type="button" onClick=${reload}>Try again</button> <a href=${viewUrl({ view: "errors", topic })}>List all errors</a></p>
    </section>`;
  }
  return html`
    <header class="error-header"><${Navigation} current="Errors" links=${{ Errors: listUrl(linkedError()) }} /><${ClusterState} /><${Account} /></header>
    <main class="error-page" aria-busy=${isLoading}>${content()}</main>`;
}
