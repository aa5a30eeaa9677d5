// Draws series over time, counts as stacked bars and statistics as lines. Drag over them to choose a range.
import { useRef, useState } from "preact/hooks";
import { html } from "./elements.js";
import { amount, between, moment, number } from "./format.js";
import { Value } from "./text.js";

const LEAST = 0.04; // of the height, for a bar that has a message: a single error has to be seen
const GAP = 0.15; // of the width of a bar
const TICK_PX = 110; // between two times below the bars
const TICKS = [
  1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200, 86400, 172800, 604800, 1209600,
  2592000, 7776000,
]; // s

/** One path for each series; a bar is 1 wide, and the highest one is 1 high. */
function stacked(times, series) {
  const bars = times.map((time) => series.map(({ points }) => points.get(time) ?? 0));
  const sum = (parts) => parts.reduce((total, part) => total + part, 0);
  const highest = Math.max(...bars.map(sum), 1);
  const heights = bars.map((parts) => parts.map((part) => part && Math.max(part / highest, LEAST)));
  const scale = Math.max(...heights.map(sum), 1);
  const paths = series.map(() => "");
  heights.forEach((parts, at) => {
    let y = 1;
    parts.forEach((part, index) => {
      if (!part) return;
      y -= part / scale;
      paths[index] += `M${at + GAP / 2} ${y.toFixed(4)}h${1 - GAP}v${(part / scale).toFixed(4)}h${GAP - 1}z`;
    });
  });
  return { paths, highest, lowest: 0 };
}

/** The same as lines. A step without a number interrupts its line, and a lone point is a dash. */
function lined(times, series) {
  const values = series.flatMap(({ points }) => [...points.values()]);
  const [lowest, highest] = [Math.min(...values, 0), Math.max(...values, 0)];
  const paths = series.map(({ points }) =>
    times
      .map((time, at) => {
        if (!points.has(time)) return "";
        const y = (1 - (points.get(time) - lowest) / (highest - lowest || 1)).toFixed(4);
        return points.has(times[at - 1]) ? `L${at + 0.5} ${y}` : `M${at + 0.3} ${y}h.2`;
      })
      .join(""),
  );
  return { paths, highest, lowest };
}

/** Round times between two others, in the time zone of the user, each with its place from 0 to 1. */
function ticksOf(begin, end, width) {
  const most = Math.max(Math.floor(width / TICK_PX), 2);
  const length =
    1000 *
    (TICKS.find((seconds) => (end - begin) / 1000 / seconds <= most) ||
      Math.ceil((end - begin) / 1000 / most / TICKS.at(-1)) * TICKS.at(-1));
  const offset = new Date(begin).getTimezoneOffset() * 60000;
  const found = [];
  for (let time = Math.ceil((begin - offset) / length) * length + offset; time < end; time += length) {
    const at = new Date(time);
    const midnight = at.getHours() + at.getMinutes() + at.getSeconds() === 0;
    const text =
      midnight || length >= 864e5
        ? moment(time, false).split(",")[0]
        : at.toLocaleTimeString("en-GB").slice(0, length < 60000 ? 8 : 5);
    found.push({ time, text, place: (time - begin) / (end - begin) });
  }
  return found.filter(({ place }) => place > 0.02 && place < 0.97);
}

function Tip({ series, time, length, place, isNumber }) {
  const shown = series.filter(({ points }) => (isNumber ? points.has(time) : points.get(time)));
  return html`<div class="tip" role="status" style=${{ left: `${100 * place}%`, transform: `translateX(${-100 * place}%)` }}>
    ${between({ from: time, to: time + length })}${shown.length ? " " : ": none"}
    ${shown.map(({ name, kind, points }) => html`<div key=${kind} class=${kind}>${amount(points.get(time))} <${Value} value=${name} /></div>`)}
  </div>`;
}

/**
 * `times` are the begins of the steps, and `of` is the numeric field that the series are about, if any.
 * `onRange` is called with `from` and `to` of the range that was chosen.
 */
export function Plot({ counts, times, series, of, isBusy, onRange }) {
  const place = useRef(null);
  const [pointer, setPointer] = useState(null); // bars at which it is, and at which it was pressed
  const { view, scale } = counts;
  const { paths, highest, lowest } = (of ? lined : stacked)(times, series);
  const [begin, end] = [times[0], times.at(-1) + scale.length];
  const within = (at) => Math.min(Math.max(at, 0), times.length - 1);
  const barAt = ({ clientX }) => {
    const { left, width } = place.current.getBoundingClientRect();
    return within(Math.floor(((clientX - left) / width) * times.length));
  };
  function press(event) {
    if (event.button) return;
    place.current.setPointerCapture(event.pointerId);
    setPointer({ at: barAt(event), from: barAt(event) });
  }
  function choose(...ends) {
    const chosen = ends.sort((a, b) => a - b);
    setPointer(null);
    const [from, to] = [chosen[0], chosen[1] + 1].map((at) => new Date(begin + at * scale.length).toISOString());
    onRange({ from: from < view.from ? view.from : from, to: view.to && to > view.to ? view.to : to }); // the outer bars may be partial
  }
  const release = (event) => pointer?.from !== undefined && choose(pointer.from, barAt(event));
  function type(event) {
    const last = times.length - 1;
    const at = pointer?.at ?? last;
    const next = { ArrowLeft: pointer ? at - 1 : at, ArrowRight: at + 1, Home: 0, End: last }[event.key];
    if (next !== undefined) setPointer({ at: within(next), from: event.shiftKey ? (pointer?.from ?? at) : undefined });
    else if (event.key === "Enter" && pointer) choose(pointer.from ?? at, at);
    else if (event.key === "Escape") setPointer(null);
    else return;
    event.preventDefault();
  }
  const chosen = pointer && [
    Math.min(pointer.at, pointer.from ?? pointer.at),
    Math.max(pointer.at, pointer.from ?? pointer.at),
  ];
  const top = of
    ? `${lowest < 0 ? `${amount(lowest)} to ` : ""}${amount(highest)}`
    : `${number(highest)} per ${scale.step}`;
  const label = `${number(counts.total())} messages; the chart is from ${moment(begin)} to ${moment(end)}, and reaches ${top}`;
  return html`<figure class="bars" aria-busy=${isBusy} aria-label=${label}>
    <div class="plot" ref=${place} tabindex="0" role="group" aria-label="Steps: arrow keys move, Shift extends, Enter zooms in" onKeyDown=${type} onBlur=${() => setPointer(null)}
      onPointerDown=${press} onPointerUp=${release} onPointerCancel=${() => setPointer(null)}
      onPointerMove=${(event) => setPointer({ ...pointer, at: barAt(event) })} onPointerLeave=${() => pointer?.from === undefined && setPointer(null)}>
      <svg class=${of ? "lined" : ""} viewBox=${`0 0 ${times.length} 1`} preserveAspectRatio="none" aria-hidden="true">
        ${chosen && html`<rect class="chosen" x=${chosen[0]} width=${chosen[1] - chosen[0] + 1} height="1" />`}
        ${series.map(({ kind }, at) => html`<path key=${kind} class=${kind} d=${paths[at]} />`)}
      </svg>
      ${series.length > 0 && html`<span class="highest" aria-hidden="true">${top}</span>`}
      ${pointer?.at < times.length && html`<${Tip} series=${series} time=${times[pointer.at]} length=${scale.length} place=${(pointer.at + 0.5) / times.length} isNumber=${Boolean(of)} />`}
    </div>
    <div class="ticks" aria-hidden="true">
      ${ticksOf(begin, end, place.current?.clientWidth || 800).map(({ time, text, place: left }) => html`<span key=${time} style=${{ left: `${100 * left}%` }}>${text}</span>`)}
    </div>
  </figure>`;
}
