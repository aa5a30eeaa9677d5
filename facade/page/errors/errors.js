// The Errors view: what is broken, and since when. Click a kind to see its occurrences.
import { useMemo } from "preact/hooks";
import { html } from "./elements.js";
import { moment, number, visible } from "./format.js";
import { ErrorKinds } from "./kinds.js";
import { Services, Title, Trend } from "./patterns.js";
import { useAnswer } from "./refresh.js";

const Seen = ({ label, time }) => html`<span>${label} <time datetime=${time}>${moment(time, true)}</time></span>`;

function Kind({ kind: { title, frame, services, messages, trend, first, last, isNew, query }, onChoose }) {
  return html`<li class="pattern error-kind error">
    <button type="button" onClick=${() => onChoose({ search: query })}>
      <b>${number(messages)}</b>
      <${Trend} trend=${trend} />
      <span class="level">${isNew && "NEW"}</span>
      <span class="about">
        <${Title} title=${title} />
        <span class="place"><${Services} names=${services} /> ${frame && html`<span class="frame">${visible(frame)}</span>`}</span>
      </span>
      <span class="since"><${Seen} label="first" time=${first} /> <${Seen} label="last" time=${last} /></span>
    </button>
  </li>`;
}

function statusOf({ kinds, newSince, notes }) {
  if (!kinds.length) return notes.length ? "" : "No error found.";
  return `New kinds did not occur before ${moment(newSince, false)}.`;
}

/** `onChoose` is called with the `search` for a kind. */
export function Errors({ counts, hint, onChoose }) {
  const source = useMemo(() => new ErrorKinds(counts), [counts]);
  const loaded = useAnswer(counts, counts.error ? "" : "errors", (get) => source.load(get));
  const { answer, error } = loaded.stale ? { error: counts.error } : loaded;
  return html`<div class="patterns" aria-busy=${!answer && !error}>
    ${hint && html`<p class="notice hint">${hint}</p>`}
    ${answer?.notes.map((note) => html`<p class="notice">${note}</p>`)}
    <ol aria-label="Kinds of errors, the new ones first">
      ${answer?.kinds.map((kind) => html`<${Kind} key=${kind.query} kind=${kind} onChoose=${onChoose} />`)}
    </ol>
    ${error && html`<p class="end wrong" role="alert">${error}</p>`}
    <p class="end" role="status">${answer ? statusOf(answer) : !error && "Grouping …"}</p>
  </div>`;
}
