// The page: the log, or by its path the pinned searches (/overview), the /cluster, the /alerts or the /sources.
import { render } from "preact";
import { loadSession, session } from "./access.js";
import { html } from "./elements.js";
import { Explorer } from "./explorer.js";
import { LinkedSearch } from "./saved.js";
import { SignInView } from "./signin.js";
import { State, useCluster } from "./state.js";

function Log() {
  return html`<${LinkedSearch}><${Explorer} state=${html`<${State} ...${useCluster()} />`} /><//>`;
}

async function loadView(path) {
  if (session.required && !session.name) return SignInView;
  if (path.endsWith("/cluster")) return (await import("./cluster.js")).ClusterView;
  if (path.endsWith("/alerts")) return (await import("./alerts.js")).AlertsView;
  if (path.endsWith("/overview")) return (await import("./overview.js")).Overview;
  if (path.endsWith("/sources")) return (await import("./sourceview.js")).SourcesView;
  return Log;
}

await loadSession();
const View = await loadView(location.pathname);
render(html`<${View} />`, document.getElementById("app"));
