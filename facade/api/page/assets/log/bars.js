// The bars over time, by level: drag over them to choose a range.
import { useRef, useState } from "preact/hooks";
import { html } from "./elements.js";
import { between, moment, number } from "./format.js";
import { LEVELS } from "./levels.js";

const LEAST = 0.04; // of the height, for a bar that has a message: a single error has to be seen
const GAP = 0.15; // of the width of a bar
const TICK_PX = 110; // between two times below the bars
const TICKS = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200, 86400, 172800, 604800, 1209600, 2592000, 7776000]; // s

/** One path for each level; a bar is 1 wide, and the highest one is 1 high. */
function drawn(bars) {
  const highest = Math.max(...bars.map((bar) => LEVELS.reduce((sum, level) => sum + (bar[level] || 0), 0)), 1);
  const heights = bars.map((bar) => LEVELS.map((level) => (bar[level] ? Math.max(bar[level] / highest, LEAST) : 0)));
  const scale = Math.max(...heights.map((parts) => parts.reduce((sum, part) => sum + part, 0)), 1);
  const paths = LEVELS.map(() => "");
  heights.forEach((parts, at) => {
    let y = 1;
    parts.forEach((part, level) => {
      if (!part) return;
      y -= part / scale;
      paths[level] += `M${at + GAP / 2} ${y.toFixed(4)}h${1 - GAP}v${(part / scale).toFixed(4)}h${GAP - 1}z`;
    });
  });
  return { paths, highest };
}

/** Round times between two others, in the time zone of the user, each with its place from 0 to 1. */
function ticksOf(begin, end, width) {
  const most = Math.max(Math.floor(width / TICK_PX), 2);
  const length = 1000 * (TICKS.find((seconds) => (end - begin) / 1000 / seconds <= most) || Math.ceil((end - begin) / 1000 / most / TICKS.at(-1)) * TICKS.at(-1));
  const offset = new Date(begin).getTimezoneOffset() * 60000;
  const found = [];
  for (let time = Math.ceil((begin - offset) / length) * length + offset; time < end; time += length) {
    const at = new Date(time);
    const midnight = at.getHours() + at.getMinutes() + at.getSeconds() === 0;
    const text = midnight || length >= 864e5 ? moment(time, false).split(",")[0] : at.toLocaleTimeString("en-GB").slice(0, length < 60000 ? 8 : 5);
    found.push({ time, text, place: (time - begin) / (end - begin) });
  }
  return found.filter(({ place }) => place > 0.02 && place < 0.97);
}

function Tip({ bar, length, place }) {
  const counts = LEVELS.filter((level) => bar[level]).map((level) => `${number(bar[level])} ${level}`);
  return html`<div class="tip" style=${{ left: `${100 * place}%`, transform: `translateX(${-100 * place}%)` }}>
    ${between({ from: bar.time, to: bar.time + length })}: ${counts.join(", ") || "none"}
  </div>`;
}

/** `onRange` is called with `from` and `to` of the range that was chosen. */
export function Bars({ counts, onRange }) {
  const place = useRef(null);
  const [pointer, setPointer] = useState(null); // bars at which it is, and at which it was pressed
  if (!counts.scale || counts.error) {
    return html`<div class="bars">
      <div class="plot">${counts.error && html`<p class="wrong" role="alert">${counts.error} <button type="button" onClick=${() => counts.start()}>Count again</button></p>`}</div>
      <div class="ticks"></div>
    </div>`;
  }
  const { view, scale } = counts;
  const bars = counts.bars();
  const { paths, highest } = drawn(bars);
  const [begin, end] = [bars[0].time, bars.at(-1).time + scale.length];
  const barAt = ({ clientX }) => {
    const { left, width } = place.current.getBoundingClientRect();
    return Math.min(Math.max(Math.floor(((clientX - left) / width) * bars.length), 0), bars.length - 1);
  };
  function press(event) {
    if (event.button) return;
    place.current.setPointerCapture(event.pointerId);
    setPointer({ at: barAt(event), from: barAt(event) });
  }
  function release(event) {
    if (pointer?.from === undefined) return;
    const chosen = [pointer.from, barAt(event)].sort((one, other) => one - other);
    setPointer(null);
    const [from, to] = [chosen[0], chosen[1] + 1].map((at) => new Date(begin + at * scale.length).toISOString());
    onRange({ from: from < view.from ? view.from : from, to: view.to && to > view.to ? view.to : to }); // the outer bars may be partial
  }
  const chosen = pointer && [Math.min(pointer.at, pointer.from ?? pointer.at), Math.max(pointer.at, pointer.from ?? pointer.at)];
  const total = bars.flatMap((bar) => LEVELS.map((level) => bar[level])).reduce((sum, part) => sum + part);
  return html`<figure class="bars" aria-busy=${!counts.done} aria-label=${`${number(total)} messages from ${moment(begin)} to ${moment(end)}, at most ${number(highest)} in ${scale.step}`}>
    <div class="plot" ref=${place} onPointerDown=${press} onPointerUp=${release} onPointerCancel=${() => setPointer(null)}
      onPointerMove=${(event) => setPointer({ ...pointer, at: barAt(event) })} onPointerLeave=${() => pointer?.from === undefined && setPointer(null)}>
      <svg viewBox=${`0 0 ${bars.length} 1`} preserveAspectRatio="none" aria-hidden="true">
        ${chosen && html`<rect class="chosen" x=${chosen[0]} width=${chosen[1] - chosen[0] + 1} height="1" />`}
        ${LEVELS.map((level, at) => html`<path key=${level} class=${level} d=${paths[at]} />`)}
      </svg>
      <span class="highest" aria-hidden="true">${number(highest)} per ${scale.step}</span>
      ${pointer && bars[pointer.at] && html`<${Tip} bar=${bars[pointer.at]} length=${scale.length} place=${(pointer.at + 0.5) / bars.length} />`}
    </div>
    <div class="ticks" aria-hidden="true">
      ${ticksOf(begin, end, place.current?.clientWidth || 800).map(({ time, text, place: left }) => html`<span key=${time} style=${{ left: `${100 * left}%` }}>${text}</span>`)}
    </div>
  </figure>`;
}
