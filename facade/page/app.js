// The entry point of the web UI: checks the session, and renders the page that the URL names.
import { render } from "preact";
import { useErrorBoundary } from "preact/hooks";
import { loadSession, session, signInByLink } from "./requests.js";
import { dropSecondClicks } from "./double-click.js";
import { html, Navigation } from "./elements.js";
import { requestErrorEarly } from "./errors/error-request.js";
import { Explorer } from "./log/explorer.js";
import { LinkedSearch } from "./saved/save-dialog.js";
import { SignInView } from "./signin.js";
import { ClusterState } from "./cluster/state-badge.js";

function Log() {
  return html`<${LinkedSearch}><${Explorer} state=${html`<${ClusterState} />`} /><//>`;
}

/** Replace a view that has thrown while it was drawn. Otherwise it would hang, and then be drawn a second time. */
function Guarded({ children }) {
  const [error] = useErrorBoundary((thrown) => reportError(thrown));
  if (!error) return children;
  return html`<header><${Navigation} /></header>
    <main><section class="empty"><p class="wrong" role="alert">This page has failed: ${error.message}. Reload it.</p></section></main>`;
}

async function loadView(path) {
  if (path.endsWith("/cluster")) return (await import("./cluster/cluster.js")).ClusterView;
  if (path.endsWith("/alerts")) return (await import("./alerts/alerts.js")).AlertsView;
  if (path.endsWith("/overview")) return (await import("./saved/overview.js")).Overview;
  if (path.endsWith("/sources")) return (await import("./sources/sources.js")).SourcesView;
  if (new URLSearchParams(location.search).get("view") === "error") {
    requestErrorEarly();
    return (await import("./errors/error-page.js")).ErrorPage;
  }
  return Log;
}

dropSecondClicks();
// A view may fetch stylesheets or data, which need not wait for the session.
const [LinkedView] = await Promise.all([loadView(location.pathname), loadSession().then(signInByLink)]);
addEventListener("hashchange", signInByLink); // A link that is pasted into an open tab does not load the page again.
const View = session.required && !session.name ? SignInView : LinkedView;
const container = document.getElementById("app");
container.replaceChildren(); // removes "Loading"
render(html`<${Guarded}><${View} /><//>`, container);
