// The state of the cluster, as this facade sees it.
import { Charts } from "./charts.js";
import { html, Navigation, useTitle } from "../elements.js";
import { Placement } from "./placement.js";
import { Account, SignIn } from "../signin.js";
import { Stale } from "../stale.js";
import { judged, State, useCluster } from "./state-badge.js";
import { inSyncSet, Members, Nodes, Others, Timeline, Topics } from "./tables.js";

function Banner(cluster) {
  const { view, error } = cluster;
  const [kind, word, sentence] = judged(cluster);
  const nodes = view ? view.logging_nodes : [];
  const ready = nodes.filter((node) => node.state === "ready" && node.status !== "down").length;
  const set = inSyncSet(nodes);
  const inSync = nodes.filter((node) => node.status !== "down" && set.includes(node.address)).length;
  return html`<div class="banner ${kind}">
    <p role="status"><strong>${word}</strong> <span>${sentence}</span></p>
    ${view && !error && html`<p>${ready}/${nodes.length} nodes ready, ${inSync}/${nodes.length} in sync</p>`}
  </div>`;
}

export function ClusterView() {
  useTitle("Cluster");
  const cluster = useCluster();
  const { view, error, locked } = cluster;
  return html`
    <header><${Navigation} /><${State} ...${cluster} /><${Account} /></header>
    <main class="cluster">
      <h1>Cluster</h1>
      <${Banner} ...${cluster} />
      ${locked && html`<${SignIn} error=${error} />`}
      <${Stale} reason=${view && error} />
      ${
        view &&
        html`
        ${view.warnings.map((warning) => html`<p class="notice" role="note" key=${warning}>${warning}</p>`)}
        <${Nodes} view=${view} />
        <${Placement} view=${view} />
        ${view.topics && html`<${Topics} view=${view} />`}
        <${Members} view=${view} />
        <${Charts} sample=${view.traffic} />
        <${Timeline} view=${view} />
        <${Others} view=${view} />`
      }
      <footer><a href="api">HTTP interface</a> <a href="v1/cluster">JSON</a> <a href="metrics">metrics</a></footer>
    </main>`;
}
