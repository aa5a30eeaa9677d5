// The Sources page: shows how the lines of each service, file and container are parsed. A remedy is the server's advice
// on how to parse a source better.
import { useEffect, useMemo, useState } from "preact/hooks";
import { isLocked, jsonOf } from "../requests.js";
import { Badge, html, Navigation, Table, useTitle } from "../elements.js";
import { moment, number, visible } from "../format.js";
import { noteRemedies } from "./remedy-notice.js";
import { Range } from "../search/time-range.js";
import { urlOf } from "../search/query-builder.js";
import { Command } from "../log/send-form.js";
import { Account, SignIn } from "../signin.js";
import { useOutage } from "../log/refresh.js";
import { Stale } from "../stale.js";
import { ClusterState } from "../cluster/state-badge.js";
import { TopicSelector, useTopics } from "../search/topic-picker.js";
import { Declined } from "./declined.js";
import { Uncollected } from "./uncollected.js";
import { Uploads } from "./uploads.js";
import { useView } from "../log/url-state.js";

const COLUMNS = ["service", "file or container", "lines", "last seen", "format", "level", "time", "remedy"];

/** Rounded down, so that 100% means all. */
function percent(share) {
  if (share === null) return "–";
  return share > 0 && share < 0.01 ? "<1%" : `${Math.floor(100 * share + 1e-9)}%`;
}

const Name = ({ text }) => html`<bdi>${visible(text ?? "–")}</bdi>`;

/** The server's sentences mark code with backticks. */
const withCode = (text) =>
  visible(text)
    .split(/`([^`]+)`/)
    .map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));

function linkTo(q, { topic, range, from, to }) {
  const parameters = Object.entries({ topic, q, ...(range ? { range } : { from, to }) });
  return `./?${new URLSearchParams(parameters.filter(([, value]) => value))}`;
}

function remedyCell({ remedy, lacks, sampled }, index) {
  if (!sampled) return html`<${Badge} status="suspect" text="not checked" />`;
  if (!remedy) return lacks?.length ? `none found for ${lacks.join(" and ")}` : "–";
  return html`<a href=${`#source-${index}`}>${remedy.kind}</a>${remedy.is_important ? "" : " (optional)"}`;
}

function rowOf(source, index, view) {
  const cells = [
    html`<${Name} text=${source.service} />`,
    html`<span class="origin"><${Name} text=${source.file ?? source.container} /></span>`,
    html`<a href=${linkTo(source.query, view)}>${number(source.lines)}</a>`,
    html`<time datetime=${source.last_seen}>${moment(source.last_seen, true)}</time>`,
    html`<${Name} text=${source.format} />`,
    percent(source.level_share),
    percent(source.time_share),
    remedyCell(source, index),
  ];
  return { key: index, cells };
}

/** Show a source's remedy with its configuration, query and command, or how to parse its older lines. */
function Remedy({ source, index, view }) {
  const { service, file, container, format, remedy } = source;
  const query = remedy?.query ?? source.older_query;
  const command = remedy?.command ?? source.older_command;
  const levels = Object.entries(remedy?.levels ?? {}).map(([level, count]) => `${count} ${level}`);
  const isOfSender = ["zone", "service", "encoding"].includes(remedy?.kind); // No query mends the stored lines.
  const title = [service, file, container].filter(Boolean).join(", ") || "No service";
  return html`<section class="remedy" id=${`source-${index}`}>
    <h2><${Name} text=${title} /></h2>
    <p>${withCode(remedy?.advice ?? `Older lines are stored without the format ${format}.`)}</p>
    ${remedy && html`<pre><samp>${visible(remedy.example)}</samp></pre>`}
    ${levels.length > 0 && html`<p>Levels with it: ${levels.join(", ")}.</p>`}
    ${remedy?.collector_config && html`<${Command} label="Source" text=${remedy.collector_config.trimEnd()} />`}
    ${
      remedy?.config &&
      html`<p>Add this to the configuration of each host, and restart it:</p>
        <${Command} label="Configuration" text=${remedy.config.trimEnd()} />`
    }
    ${
      !isOfSender &&
      query &&
      html`<p>
        ${remedy?.kind === "description" ? "After that, this" : "This"} query reads the stored lines:${" "}
        <a href=${linkTo(query, view)}><code>${visible(query)}</code></a>
      </p>`
    }
    ${
      command &&
      html`<p>To store them again with the remedy, run this where the file is. It erases nothing; see “Read files again” in the manual.</p>
        <${Command} label="Command" text=${command} />`
    }
  </section>`;
}

/** Load /v1/sources, and show the table of sources followed by their remedies. */
function Listing({ view }) {
  const [{ answer, error }, setState] = useState({});
  const outage = useOutage();
  useEffect(() => {
    const askedAtMs = Date.now();
    const stopped = new AbortController();
    jsonOf(urlOf("sources", view), { cache: "no-store", signal: stopped.signal }).then(
      (listed) => {
        if (!(view.search || view.topic || view.from || view.to || view.levels.length)) noteRemedies(listed, askedAtMs);
        setState({ answer: listed });
      },
      (failure) => stopped.signal.aborted || setState({ error: failure }),
    );
    return () => stopped.abort();
  }, []);
  if (error && isLocked(error)) return html`<${SignIn} error=${error.message} />`;
  if (error) return html`<p class="wrong" role="alert">${visible(error.message)}</p>`;
  if (!answer) return html`<p role="status">Reading the sources …</p>`;
  const { sources, notes, hint } = answer;
  const rows = sources.map((source, index) => rowOf(source, index, view));
  const caption =
    "Level and time are the shares of the lines that have a level, and a time of their own. Time leaves out the lines that predate a format.";
  return html`
    <${Stale} reason=${outage} />
    ${[hint, ...notes].filter(Boolean).map((note) => html`<p class="notice">${withCode(note)}</p>`)}
    ${rows.length ? html`<section><${Table} caption=${caption} columns=${COLUMNS} rows=${rows} /></section>` : html`<p>No messages found.</p>`}
    <${Declined} totals=${answer.declined} />
    <${Uncollected} logs=${answer.uncollected} />
    <${Uploads} uploads=${answer.uploads} />
    ${sources.map((source, index) => (source.remedy || source.older_query) && html`<${Remedy} key=${index} source=${source} index=${index} view=${view} />`)}`;
}

export function SourcesView() {
  const [latest, , go] = useView();
  const view = useMemo(() => latest, [location.search]); // a jump to a remedy is a step in the history, too
  const topics = useTopics();
  useTitle("Sources");
  return html`
    <header><${Navigation} current="Sources" /><${ClusterState} /><${Account} /></header>
    <main class="cluster sources">
      <div class="overview-tools">
        <h1>Sources</h1>
        <small>${view.search ? html`of <code>${visible(view.search)}</code>` : "How each log is read"}</small>
        <${TopicSelector} topics=${topics} topic=${view.topic} onTopic=${(topic) => go({ topic })} />
        <${Range} view=${view} onRange=${go} />
      </div>
      ${view.error ? html`<p class="wrong" role="alert">${visible(view.error)}</p>` : html`<${Listing} key=${view} view=${view} />`}
    </main>`;
}
