// The page: the log, the state of the cluster at /cluster, or the alerts at /alerts.
import { render } from "preact";
import { html } from "./elements.js";
import { Explorer } from "./explorer.js";
import { State, useCluster } from "./state.js";

function Log() {
  return html`<${Explorer} state=${html`<${State} ...${useCluster()} />`} />`;
}

async function loadView(path) {
  if (path.endsWith("/cluster")) return (await import("./cluster.js")).ClusterView;
  if (path.endsWith("/alerts")) return (await import("./alerts.js")).AlertsView;
  return Log;
}

const View = await loadView(location.pathname);
render(html`<${View} />`, document.getElementById("app"));
