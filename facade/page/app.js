// The page: the log, the state of the cluster at /cluster, or the alerts at /alerts.
import { render } from "preact";
import { html } from "./elements.js";
import { Explorer } from "./explorer.js";
import { State, useCluster } from "./state.js";

function Log() {
  return html`<${Explorer} state=${html`<${State} ...${useCluster()} />`} />`;
}

const View = location.pathname.endsWith("/cluster") ? (await import("./cluster.js")).ClusterView
  : location.pathname.endsWith("/alerts") ? (await import("./alerts.js")).AlertsView : Log;
render(html`<${View} />`, document.getElementById("app"));
