// Shows the lines that explain an occurrence of an error: those of the same request in all services, or else those
// just before it. They look and open like the rows of the log.
import { useMemo, useState } from "preact/hooks";
import { html } from "../elements.js";
import { number } from "../format.js";
import { FieldRanking } from "../log/field-ranking.js";
import { fieldsAndMembersOf, Line } from "../log/message-row.js";
import { failedStatusOf } from "../record-values.js";
import { everywhere } from "../search/find-everywhere.js";
import { viewUrl } from "./error-link.js";

const SERVICE_CHARACTERS = 20; // A longer name of a service is truncated.
const NEAR_MS = 1000; // Failures that are further apart may come from different clicks.
const NO_COLUMNS = [];
const STEPS = { ArrowDown: 1, ArrowUp: -1 };

const isFailing = (message) => ["error", "fatal"].includes(message.level) || failedStatusOf(message).startsWith("5");

const isEvent = (message) => Boolean(message.fields?.["sentry.event_id"]);
const isFromBrowser = (message) => message.fields?.["sentry.platform"] === "javascript";
const isNear = (time, other) => Math.abs(Date.parse(time) - Date.parse(other)) <= NEAR_MS;

/** Return the times at which a browser's requests have failed since the visitor's last action. */
function failedRequestTimes(breadcrumbs = []) {
  const lastAction = breadcrumbs.findLastIndex(({ category }) => /^(ui\.|navigation)/.test(category));
  const hasFailed = ({ category, data }) =>
    ["fetch", "xhr"].includes(category) && data.some(({ name, value }) => name === "status_code" && value >= 400);
  return breadcrumbs
    .slice(lastAction + 1)
    .filter(hasFailed)
    .map(({ time }) => time);
}

/**
 * Return the first `line` of another service that failed together with an occurrence; null if there is none.
 * If it `isEarlier`, it is the likely cause. A later one is more often a consequence, such as the 500 of a proxy.
 *
 * The trace id alone is no evidence, because a browser gives one id to all requests of a page view. So the line must be
 * close in time. For a browser's error, it must also coincide with a request that the browser has just seen fail.
 */
export function otherFailure({ occurrence, related }) {
  if (related?.by !== "trace") return null;
  const { message, breadcrumbs } = occurrence;
  const isInBrowser = isFromBrowser(message);
  const times = isInBrowser
    ? failedRequestTimes(breadcrumbs).filter((time) => isNear(time, message.time))
    : [message.time];
  const line = related.messages.find(
    (other) =>
      other.service &&
      other.service !== message.service &&
      isFailing(other) &&
      times.some((time) => isNear(time, other.time)) &&
      // A browser's earlier error belongs to another request, because this one had not been answered yet.
      !(isFromBrowser(other) && other.time <= message.time),
  );
  return line ? { line, isEarlier: line.time <= message.time } : null;
}

/** True if the trace has only events of Sentry's SDKs, which suggests that the logs lack the trace id. */
export const lacksLogLines = ({ by, messages }) => by === "trace" && messages.every(isEvent);

function summaryOf({ by, messages }) {
  if (by !== "trace") return "This occurrence has no trace id, so these lines come from the same source.";
  const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;
  const services = new Set(messages.map(({ service }) => service)).size;
  return `${counted(messages.length, "line")} from ${counted(services, "service")}, ${number(messages.filter(isFailing).length)} failing`;
}

/** `occurrence` is the message that the page shows. The buttons of an open line lead to a search in `topic`. */
export function RelatedLines({ related, occurrence, topic }) {
  const { by, query, messages, more } = related;
  const [openId, setOpenId] = useState("");
  const [focusedId, setFocusedId] = useState(messages[0]?.id);
  const ranking = useMemo(() => new FieldRanking(messages, fieldsAndMembersOf), [messages]);
  const toggle = (id) => setOpenId((last) => (last === id ? "" : id));
  const actions = {
    onTerm: (term, exclude) => location.assign(viewUrl({ topic, q: exclude ? `-${term}` : term })),
    onEverywhere: (field) => location.assign(viewUrl({ topic, q: everywhere(field), order: "asc" })),
  };
  function press(event) {
    const { id } = event.target.dataset;
    if (!id) return;
    if (event.key in STEPS) {
      const index = messages.findIndex((message) => message.id === id) + STEPS[event.key];
      event.currentTarget.querySelectorAll("[data-id]")[index]?.focus();
      setFocusedId(messages[index]?.id ?? id);
    } else if (event.key === "Enter" || event.key === " ") {
      toggle(id);
    } else {
      return;
    }
    event.preventDefault();
  }
  const longest = Math.max(0, ...messages.map(({ service = "" }) => service.length));
  const width = `${Math.min(longest, SERVICE_CHARACTERS)}ch`;
  const search = by === "trace" ? { q: query, order: "asc" } : { q: query, id: occurrence.id };
  return html`<section class="card related" aria-labelledby="related-title">
    <div class="card-title">
      <h2 id="related-title">${by === "trace" ? `The same ${related.is_page_view ? "page view" : "request"}` : "The lines before it"}</h2>
      <p>${summaryOf(related)}</p>
      <a href=${viewUrl({ topic, ...search })}>${more ? "Show more in the log" : "Open in the log"}</a>
    </div>
    <ol class="wrapped" aria-label="Lines, oldest first" style=${{ "--service-width": width, "--service-limit": width }} onKeyDown=${press}>
      ${messages.map(
        (
          message,
        ) => html`<${Line} key=${message.id} message=${message} wraps open=${message.id === openId} current=${message.id === focusedId}
          target=${message.id === occurrence.id} columns=${NO_COLUMNS} ranking=${ranking} onToggle=${toggle} actions=${actions} />`,
      )}
    </ol>
    ${lacksLogLines(related) && html`<p class="dim">No log line has this trace id. To add it to your logs, see “Link logs to errors” in the manual.</p>`}
  </section>`;
}
