// Polls the cluster's status, and shows it as a badge in the header.
import { useEffect, useState } from "preact/hooks";
import { isFinal, jsonOf, mayAdminister } from "../requests.js";
import { html } from "../elements.js";

const POLL_MS = 1000; // between a response to /v1/cluster and the next request for it
const ANSWER_MS = 3000; // timeout of such a request

/** The last known status of the cluster, the error of the last request, and whether a token is missing for it. */
export function useCluster() {
  const [cluster, setCluster] = useState({ view: null, error: "", locked: false });
  useEffect(() => {
    let timer;
    async function poll() {
      try {
        const view = await jsonOf("v1/cluster", { cache: "no-store", signal: AbortSignal.timeout(ANSWER_MS) });
        setCluster({ view, error: "", locked: false });
      } catch (error) {
        if (isFinal(error)) {
          setCluster({ view: null, error: error.message, locked: true });
          return;
        }
        setCluster((last) => ({
          view: last.view,
          error: error.status ? error.message : "this server does not answer",
          locked: false,
        }));
      }
      timer = setTimeout(poll, POLL_MS);
    }
    poll();
    return () => clearTimeout(timer);
  }, []);
  return cluster;
}

/** Summarise the status as [CSS class, a word or two, a sentence]. */
export function judged({ view, error, locked }) {
  if (locked) return ["", "cluster", error];
  if (error) return ["bad", "down", error];
  if (!view) return ["", "cluster", "Asking the cluster …"];
  const ready = view.logging_nodes.some((node) => node.state === "ready" && node.status !== "down");
  if (!ready) return ["bad", "down", `nothing can be stored or read: ${view.reason}`];
  // A single host is never safe, but its one copy is intended, and the sentence mentions it.
  return view.safe || view.one_copy ? ["good", "healthy", view.reason] : ["warn", "at risk", view.reason];
}

/** The link to the cluster's page. There is none for a user who may not see that page. */
export function State(cluster) {
  if (cluster.locked || !(cluster.view || mayAdminister())) return null;
  const [kind, word, sentence] = judged(cluster);
  const warnings = (!cluster.error && cluster.view?.warnings) || [];
  return html`<a class="state ${kind}" href="cluster" title=${[sentence, ...warnings].join("\n")} aria-label=${`State of the cluster: ${kind ? `${word}, ` : ""}${sentence}`}>
    ${word}${warnings.length > 0 && html` <small>${warnings.length} ${warnings.length === 1 ? "warning" : "warnings"}</small>`}
  </a>`;
}

/** A badge that polls by itself, so that a response does not redraw the page around it. */
export function ClusterState() {
  return html`<${State} ...${useCluster()} />`;
}
