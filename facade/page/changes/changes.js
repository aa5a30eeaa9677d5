// The Changes view: lists what was unusual in a time range, the most serious first. A click shows a row's messages.
import { useMemo } from "preact/hooks";
import { html } from "../elements.js";
import { between, clock, dayOf, moment, number, visible } from "../format.js";
import { HiddenRows, MarkActions, useMarking, useMarksById } from "../errors/marks.js";
import { Title } from "../log/patterns.js";
import { iso } from "../chart/default-range.js";
import { Value } from "../log/highlighted-text.js";
import { Stale } from "../stale.js";

const FALLS = ["fell", "stopped"];
const BEFORE_FALL_MS = 3e5; // The messages of a fall begin at least this long before it.

/** `report` is the result of `useReport`. `onChoose` gets the `search`, `from` and `to` of a finding's messages. */
export function Changes({ view, report, hint, onChoose, children }) {
  const { answer, error, reload, showsIgnored, toggleIgnored } = report;
  const marking = useMarking(reload);
  return html`<div class="changes" aria-busy=${!answer && !error}>
    ${children}
    <${Stale} reason=${answer && error?.message} />
    ${hint && html`<p class="notice hint">${visible(hint)}</p>`}
    <${HiddenRows} count=${answer?.hidden ?? 0} noun="ignored change" isShown=${showsIgnored} onToggle=${toggleIgnored} marking=${marking} />
    ${answer && html`<${Report} view=${view} marking=${marking} answer=${answer} onChoose=${(finding) => onChoose(messagesOf(finding, answer))} />`}
    ${error && !answer && html`<p class="end wrong" role="alert">${visible(error.message)} <button type="button" onClick=${reload}>Try again</button></p>`}
    ${!answer && !error && html`<p class="end" role="status">Looking for changes …</p>`}
  </div>`;
}

/**
 * Return the search and time range that show a finding's messages. For a drop, the range includes the time before it.
 */
function messagesOf({ finding, query: search, from, to, example }, report) {
  if (finding === "rare" || finding === "new") return { search, from: report.from, to: report.to };
  if (!FALLS.includes(finding)) return { search, from, to };
  if (finding === "stopped" && !example) return { search, from: "", to }; // A job may have last run a week ago.
  const lastSeen = Math.min(Date.parse(from), Date.parse(example?.time ?? from));
  const length = Date.parse(to) - Date.parse(from);
  return { search, from: iso(lastSeen - Math.max(length, BEFORE_FALL_MS)), to };
}

/** Show the rows of a report of changes, and which times were compared. */
function Report({ view, answer, marking, onChoose }) {
  const { changes, notes, left_out: leftOut, earlier_days: days } = answer;
  const marksById = useMarksById(changes);
  const timeText = dayOf(answer.from) === dayOf(answer.to) ? clock : (time) => moment(time, true);
  const earlier = days ? ` and ${days} earlier ${days === 1 ? "day" : "days"}` : "";
  return html`
    <p class="compared">
      ${between(answer)}, compared with the time before${earlier}.
      ${!view.from && " For more than the last hour, choose a range or drag across the chart."}
    </p>
    ${!changes.length && html`<p class="unchanged" role="status">${answer.hidden ? "Only ignored kinds have changed." : "Nothing has changed."}</p>`}
    <ol aria-label="Changes, most serious first">
      ${changes.map((row, at) => html`<${Row} key=${row.finding + row.query} row=${row} topic=${view.topic} marking=${marking} marksById=${marksById} mark=${at + 1} timeText=${timeText} onChoose=${onChoose} />`)}
    </ol>
    ${leftOut > 0 && html`<p class="left-out">${number(leftOut)} less important ${leftOut === 1 ? "change is" : "changes are"} left out. Narrow the range or the search to see more.</p>`}
    ${notes.map((note) => html`<p class=${answer.approximate ? "notice" : "note"}>${visible(note)}</p>`)}`;
}

/** Show one change with the related ones, and its Ignore button. `mark` is the number of its marker on the chart. */
function Row({ row, mark, topic, marking, marksById, ...shared }) {
  const marks = useMemo(() => (row.mark_ids ?? []).flatMap((id) => marksById.get(id) ?? []), [row, marksById]);
  const marked = { ...row, sources: [{ topic, service: row.service }], marks };
  const others = row.also.length + row.more_also;
  return html`<li class="change">
    <${Finding} finding=${row} mark=${mark} ...${shared} />
    ${row.kind && html`<${MarkActions} row=${marked} marking=${marking} isHidden=${row.mark_ids?.length > 0} />`}
    ${
      row.preceded_by?.length > 0 &&
      html`<div class="preceded">
        <p>Shortly before:</p>
        ${row.preceded_by.map((line) => html`<${Finding} finding=${{ ...line, example: null }} ...${shared} />`)}
      </div>`
    }
    ${
      others > 0 &&
      html`<details open=${others <= 2}>
        <summary>Also: ${number(others)} related ${others === 1 ? "change" : "changes"}</summary>
        ${row.also.map((finding) => html`<${Finding} finding=${finding} ...${shared} />`)}
        ${row.more_also > 0 && html`<p>and ${number(row.more_also)} more</p>`}
      </details>`
    }
  </li>`;
}

/** Show one finding as a button that opens its messages. */
function Finding({ finding, mark, timeText, onChoose }) {
  const { began, finding: type, service, title, summary, important, example } = finding;
  return html`<button type="button" class=${important ? "important" : ""} title="Show these messages" onClick=${() => onChoose(finding)}>
    <span class=${mark && "mark"}>${mark}</span>
    <time datetime=${began}>${timeText(began)}</time>
    <b>${type}</b>
    <span class="services">${service !== null && html`<${Value} value=${service} />`}</span>
    <${Title} title=${title} />
    <span class="figures">${summary}</span>
    ${example && example.msg !== title && html`<span class="example">${FALLS.includes(type) ? "Last before" : "Example"}: <${Value} value=${example.msg} /></span>`}
  </button>`;
}
