// The Patterns view: groups the messages of a view by kind. A click shows a pattern's messages.
import { useState } from "preact/hooks";
import { html } from "../elements.js";
import { moment, number, visible } from "../format.js";
import { NO_LEVEL } from "../chart/level-legend.js";
import { hasNumbers } from "../chart/number-extraction.js";
import { useAnswer } from "./refresh.js";
import { upToDate } from "./url-state.js";
import { urlOf } from "../search/query-builder.js";
import { iso } from "../chart/default-range.js";
import { chartOf } from "../chart/chart-from-pattern.js";

const TOP = 100;
const SERVICES = 3; // that a row names
const VARIABLE = "<*>";

/** The URL of the kinds in the range of the chart. */
function kindsUrl(counts, parameters) {
  const range = counts.scale && counts.omitted() && { from: iso(counts.scale.from) };
  return urlOf("patterns", upToDate(counts.view), { by: "kind", with: "services", ...range, ...parameters });
}

/** The numbers of messages over time, as small bars. */
export function Trend({ trend }) {
  const highest = Math.max(...trend, 1);
  const path = trend
    .map((count, at) => (count ? `M${at} 1h.8v-${Math.max(count / highest, 0.12).toFixed(3)}h-.8z` : ""))
    .join("");
  return html`<svg class="trend" viewBox=${`0 0 ${trend.length} 1`} preserveAspectRatio="none" aria-hidden="true"><path d=${path} /></svg>`;
}

/** The text of a kind of messages, with what varies in another colour. */
export function Title({ title }) {
  const parts = visible(title).split(VARIABLE);
  return html`<bdi>${parts.map((part, at) => [at > 0 && html`<i>${VARIABLE}</i>`, part])}</bdi>`;
}

/** A line of dockerd has a container's id as its service. Such an id is shortened as by `docker ps`. */
const shortName = (name) => (/^[0-9a-f]{64}$/.test(name) ? name.slice(0, 12) : name);

export function Services({ names = [] }) {
  const more = names.length > SERVICES ? ` +${number(names.length - SERVICES)}` : "";
  const text = visible(names.slice(0, SERVICES).map(shortName).join(", ")) + more;
  return text && html`<span class="services" title=${visible(names.join(", ").slice(0, 500))}>${text}</span>`;
}

/** Show where an error was raised. A library's frame is labelled, or left out if it has only logged a request. */
export function Frame({ example, category }) {
  const { frame, in_library: isInLibrary } = example?.error ?? {};
  if (!frame || (isInLibrary && category === "request")) return null;
  return html`<span class="frame">${visible(frame) + (isInLibrary ? " (library)" : "")}</span>`;
}

/** Show one pattern with its count, trend and level, and its "Chart numbers" button. */
function Pattern({ pattern, onChoose, onChart }) {
  const { title, headline, services, messages, level, trend, first, example, query, category } = pattern;
  return html`<li class="pattern ${level ?? NO_LEVEL}">
    <button type="button" title=${example && `For example: ${visible(example.msg.slice(0, 500))}`} onClick=${() => onChoose({ search: query })}>
      <b>${number(messages)}</b>
      <${Trend} trend=${trend} />
      <span class="level">${level?.toUpperCase()}</span>
      <${Services} names=${services} />
      <${Title} title=${headline ?? title} />
      <${Frame} example=${example} category=${pattern.category} />
      <span class="since">since <time datetime=${first}>${moment(first, true)}</time></span>
    </button>
    <button type="button" class="chart-numbers" disabled=${category !== "request" && !hasNumbers(example?.text ?? example?.msg ?? "")} onClick=${onChart}>Chart numbers</button>
  </li>`;
}

/** `onChoose` is called with the `search` for a pattern, and with `of` and `by` to chart one of its numbers. */
export function Patterns({ counts, onlyNew, hint, onChoose }) {
  const { view } = counts;
  const lacksRange = onlyNew && !view.from;
  const loaded = useAnswer(counts, lacksRange ? "" : `patterns ${onlyNew}`, (get) =>
    get(kindsUrl(counts, { top: TOP, new_since: onlyNew && counts.view.from })),
  );
  const { answer, error } = loaded.stale ? {} : loaded;
  const [failure, setFailure] = useState(null); // of "Chart numbers"
  function chart(pattern) {
    const listed = answer.patterns.map(({ query }) => query);
    chartOf(view, pattern, listed).then(
      (changes) => counts.stopped.signal.aborted || onChoose(changes),
      ({ message }) => setFailure({ message, counts }),
    );
  }
  function status() {
    if (lacksRange) {
      return "Choose a range, or drag across the chart, to see the kinds of messages that did not occur before it.";
    }
    if (!answer) return error ? "" : "Grouping …";
    const count = answer.patterns.length;
    if (answer.more_patterns) {
      return `There are more than these ${number(count)} patterns. Narrow the search to see the others.`;
    }
    if (answer.approximate) return "";
    if (!onlyNew) return count ? "" : "No messages found.";
    if (!counts.total()) return "No messages found.";
    if (count) return `These kinds did not occur before ${moment(view.from)}.`;
    return `Every kind of message in this range also occurred before ${moment(view.from)}.`;
  }
  return html`<div class="patterns" aria-busy=${!lacksRange && loaded.stale}>
    ${failure?.counts === counts && html`<p class="notice wrong" role="alert">${failure.message}</p>`}
    ${hint && html`<p class="notice hint">${hint}</p>`}
    ${answer?.approximate && html`<p class="notice">Approximate: ${answer.note ?? "patterns may be missing, and counts too low."}</p>`}
    <ol aria-label="Patterns, most frequent first">
      ${answer?.patterns.map((pattern) => html`<${Pattern} key=${pattern.query} pattern=${pattern} onChoose=${onChoose} onChart=${() => chart(pattern)} />`)}
    </ol>
    ${error && html`<p class="end wrong" role="alert">${error}</p>`}
    <p class="end" role="status">${status()}</p>
  </div>`;
}
