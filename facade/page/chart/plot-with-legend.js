// A plot with the legend of its series, for the chart above the messages and for tiles.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { Plot } from "./plot.js";
import { changeText, SERIES } from "./change-detection.js";
import { html } from "../elements.js";
import { useFailures } from "./failure-counts.js";
import { number, unrounded, visible } from "../format.js";
import { LEVELS } from "./level-legend.js";
import { withUnit } from "./values-with-units.js";
import { useAnswer } from "../log/refresh.js";
import { useReleases } from "./releases.js";
import { loadSeries } from "./series.js";
import { Value } from "../log/highlighted-text.js";
import { chartedStep, loadTimeline, measureOf } from "../table/timeline.js";

/** The `answer` with the series, or an `error`. Null if the chart shows the levels, which the counts have already. */
function useSeries(counts, table, display) {
  const { by, of, stat, allSeries } = display;
  const measure = table?.answer && measureOf(table.answer, display);
  const subject = table ? measure : (by || of) && [by, of, stat];
  const key = subject && !counts.error ? JSON.stringify([subject, allSeries]) : "";
  const step = chartedStep(counts, table);
  const loaded = useAnswer(counts, key && JSON.stringify([key, step, table?.answer.messages]), async (get) => ({
    key,
    step,
    ...(await (table ? loadTimeline(get, counts, table.answer, display) : loadSeries(get, counts, display))),
  }));
  if (!key) return null;
  const isRefreshing = loaded.counts === counts && loaded.answer?.key === key && loaded.answer.step === step;
  return loaded.stale && !isRefreshing ? {} : loaded;
}

function Key({ series: { name, kind, total, term, change }, unit, precision, onTerm, onPoint }) {
  const hasTotal = total !== null;
  const content = html`<${Value} value=${name} /> <b title=${hasTotal ? unrounded(total, precision) : null}>${hasTotal && withUnit(total, unit, precision)}</b>
    ${change && html` <em>${changeText(change)}</em>`}`;
  return html`<li class=${kind} onPointerEnter=${() => onPoint(name)} onPointerLeave=${() => onPoint(null)}
    onfocusin=${() => onPoint(name)} onfocusout=${() => onPoint(null)}>${
      term && onTerm
        ? html`<button type="button" title="Click: only this value. Shift-click: exclude it" onClick=${(event) => onTerm(term, event.shiftKey)}>${content}</button>`
        : html`<span>${content}</span>`
    }</li>`;
}

/** Says how many of the groups are drawn, and offers the rest. */
function Coverage({ answer: { drawn, available, groups, hasMore }, allSeries, go }) {
  if (drawn === groups && groups <= SERIES && !hasMore) return null;
  const isComplete = allSeries || drawn === available;
  const more = `Show ${available === groups && !hasMore ? "all " : ""}${number(available)}`;
  return html`<p class="coverage">
    ${number(drawn)} of ${hasMore && "over "}${number(groups)} series.
    ${isComplete && (hasMore || drawn < groups) && " Narrow the search to see the others."}
    ${available > SERIES && html`<button type="button" onClick=${() => go({ allSeries: !allSeries })}>${allSeries ? "Show fewer" : more}</button>`}
  </p>`;
}

/** `table` is the result of `useTable`. `go` changes the display. `fields`, `changes` and `onTerm` are optional. */
export function Graph({ counts, table, fields = [], changes, display, go, onRange, onTerm }) {
  const [pointed, setPointed] = useState(null); // the name of the series that is highlighted
  const split = useSeries(counts, table, display);
  const answer = split?.answer;
  const bars = counts.scale && !counts.error ? counts.bars() : [];
  const series = split
    ? (answer?.series ?? [])
    : LEVELS.map((name) => ({ name, kind: name, points: new Map(bars.map((bar) => [bar.time, bar[name]])) }));
  const failures = useFailures(counts, split || table ? [] : bars, fields);
  const { releases, notes: releaseNotes = [] } = useReleases(counts);
  const box = useRef(null);
  const zoomed = useRef(null); // the plot in which the keyboard has chosen a range
  useLayoutEffect(() => {
    // There is no plot while the new range is counted, so the next one has to take the focus back.
    const plot = zoomed.current?.isConnected === false && box.current.querySelector(".plot[tabindex]");
    if (!plot) return;
    zoomed.current = null;
    if (document.activeElement === document.body) plot.focus();
  });
  function narrow({ from, to }) {
    zoomed.current = box.current.querySelector(".plot:focus-visible");
    const { view } = counts; // the outer bars may be partial
    onRange({ from: from < view.from ? view.from : from, to: view.to && to > view.to ? view.to : to });
  }
  const problem = counts.error
    ? html`${counts.error} <button type="button" onClick=${() => counts.start()}>Count again</button>`
    : split?.error;
  return html`<div ref=${box} class="graph ${split || table ? "split" : ""}">
    ${
      problem || !bars.length
        ? html`<div class="bars"><div class="plot">${problem && html`<p class="wrong" role="alert">${problem}</p>`}</div><div class="ticks"></div></div>`
        : html`<${Plot} subject="${number(counts.total())} messages" step=${counts.scale.step} ...${counts.steps(answer?.step)} series=${series} unit=${answer?.unit} precision=${answer?.precision} pointed=${pointed}
            lanes=${failures.lanes} changes=${changes} releases=${releases} isLines=${Boolean(answer?.measure)} isBusy=${!counts.done || Boolean(split && !answer)} onRange=${narrow} />`
    }
    ${
      split &&
      html`<ul class="keys" aria-label="Series" tabindex="0">
      ${series.map((line) => html`<${Key} series=${line} unit=${answer.unit} precision=${answer.precision} onTerm=${onTerm} onPoint=${setPointed} />`)}
      ${!answer && !problem && html`<li>Counting …</li>`}
      ${answer?.measure && !series.length && html`<li>No message has a number in <${Value} value=${answer.measure} />${display.by && " and a value to split by"}.</li>`}
      ${answer?.skipped > 0 && html`<li class="wrong">Unreadable values that are left out: ${number(answer.skipped)}.</li>`}
      ${answer?.caveats?.map((text) => html`<li class="caveat">${visible(text)}</li>`)}
      ${answer?.approximate && html`<li>Approximate: there are too many values to count each.</li>`}
    </ul>`
    }
    ${failures.error && html`<p class="coverage">Failed requests are not counted: ${visible(failures.error)}</p>`}
    ${releaseNotes.map((note) => html`<p class="coverage">${visible(note)}</p>`)}
    ${answer?.groups > 0 && html`<${Coverage} answer=${answer} allSeries=${display.allSeries} go=${go} />`}
  </div>`;
}

/** Says how many lines have no extracted fields, and so are missing from a chart of those. */
export function Unmatched({ counts, table }) {
  const unmatched = table?.answer?.unmatched ?? counts.unmatched; // a table may have stages that its search lacks
  if (!counts.done || !unmatched) return null;
  return html`<p class="notice unmatched">
    ${number(unmatched)} ${unmatched === 1 ? "line does" : "lines do"} not fit the pattern of extract, regexp or format.
  </p>`;
}
