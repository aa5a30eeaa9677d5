// Where the newest messages are: the logging node that received each, and the Hazelcast member that owns it.
import { useEffect, useState } from "preact/hooks";
import { html, Table } from "../elements.js";
import { isFinal, jsonOf } from "../requests.js";

const POLL_MS = 2000; // between a response and the next request
const ANSWER_MS = 15000; // timeout of a request; the server tries the nodes for 10 s

/** The last answer, and the error of the last request. A user who may no longer read loses the answer too. */
function usePlacement() {
  const [state, setState] = useState({ placement: null, error: "" });
  useEffect(() => {
    let timer;
    let isShown = true;
    async function poll() {
      try {
        if (!document.hidden) {
          setState({ placement: await jsonOf("v1/placement", { signal: AbortSignal.timeout(ANSWER_MS) }), error: "" });
        }
      } catch (error) {
        setState((last) => ({ placement: isFinal(error) ? null : last.placement, error: error.message }));
      }
      if (isShown) timer = setTimeout(poll, POLL_MS);
    }
    poll();
    return () => {
      isShown = false;
      clearTimeout(timer);
    };
  }, []);
  return state;
}

function Excerpt({ text }) {
  return html`<span class="excerpt" title=${text}>${text}</span>`;
}

function Received({ messages, downNodes }) {
  const rows = messages.map(({ id, msg, node }) => ({
    key: id,
    cells: [html`<${Excerpt} text=${msg} />`, downNodes.includes(node) ? `${node} (down)` : node || "unknown"],
  }));
  const caption = html`As in <code>threefold cluster received</code>`;
  return html`<div class="received">
    <h3>Which node received them</h3>
    ${rows.length ? html`<${Table} caption=${caption} columns=${["message", "logging node"]} rows=${rows} />` : html`<p>No messages yet.</p>`}
  </div>`;
}

function MapEntries({ entries, problem }) {
  const rows = entries.map(({ key, value, member }) => ({
    key,
    cells: [html`<${Excerpt} text=${value} />`, member || "unknown", key],
  }));
  const caption = html`The other members have backups. <code>threefold cluster map</code> shows more.`;
  return html`<div class="map-entries">
    <h3>Which member owns them in the map</h3>
    ${rows.length > 0 && html`<${Table} caption=${caption} columns=${["value", "member", "key"]} rows=${rows} />`}
    ${problem ? html`<p class="notice" role="note">Entries may be missing: ${problem}.</p>` : !rows.length && html`<p>No entries yet.</p>`}
  </div>`;
}

export function Placement({ view }) {
  const { placement, error } = usePlacement();
  const downNodes = view.logging_nodes.filter((node) => node.status === "down").map((node) => node.address);
  return html`<section class="placement">
    <h2>The newest messages</h2>
    ${error && html`<p class="notice" role="note">${placement ? "These tables are out of date" : "The messages cannot be read"}: ${error}</p>`}
    ${placement && html`<${Received} messages=${placement.messages} downNodes=${downNodes} />`}
    ${placement && view.hazelcast.members.length > 0 && html`<${MapEntries} entries=${placement.map} problem=${placement.map_problem} />`}
  </section>`;
}
