// Draws series over time, counts as stacked bars and statistics as lines. Drag over them to choose a range.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { timeTicks, valueAxis } from "./axes.js";
import { sum } from "./change-detection.js";
import { html } from "../elements.js";
import { between, moment, number } from "../format.js";
import { ReleaseMarks, releaseText } from "./releases.js";
import { withUnit, withUnitInFull } from "./values-with-units.js";
import { Value } from "../log/highlighted-text.js";

const LEAST = 0.04; // of the height, for a bar that has a message: a single error has to be seen
const THINNEST = 0.012; // of the height, for a part of a bar: about a pixel
const GAP = 0.15; // of the width of a bar
const RHYTHM = 5; // pauses between the points of a line, from which their median counts as usual
const LANE_LEAST = 0.1; // of the height of a lane, for a step that has a message
const LANE_MESSAGES = 5; // A lane reaches at least this number, so that a single error does not fill it.
const MARK_PX = 96; // Changes that are closer than this share a label.
const TIP_SERIES = 16; // the highest ones

/** Return the axis and an SVG path for each series, as stacked bars. A bar is 1 wide, and the plot is 1 high. */
export function stacked(times, series) {
  const bars = times.map((time) => series.map(({ points }) => points.get(time) ?? 0));
  const axis = valueAxis(bars.map(sum));
  const paths = series.map(() => "");
  bars.forEach((counts, at) => {
    const height = Math.max(axis.placeOf(sum(counts)), LEAST);
    // The minimum shrinks with the bar. Otherwise one error and a dozen would look alike in the bars beside a burst.
    const leastPart = Math.max(LEAST * height, THINNEST);
    const parts = counts.map((count) => count && Math.max(axis.placeOf(count), leastPart));
    const scale = sum(parts) / height; // the whole bar stays true to the axis
    let y = 1;
    parts.forEach((part, index) => {
      if (!part) return;
      y -= part / scale;
      paths[index] += `M${at + GAP / 2} ${y.toFixed(4)}h${1 - GAP}v${(part / scale).toFixed(4)}h${GAP - 1}z`;
    });
  });
  return { paths, axis };
}

/** Like `stacked`, as lines. A gap of over twice the usual one breaks a line, and a single point is a dash. */
function lined(times, series, unit) {
  const axis = valueAxis(
    series.flatMap(({ points }) => [...points.values()]),
    unit,
  );
  const paths = series.map(({ points }) => {
    const steps = times.flatMap((time, at) => (points.has(time) ? [at] : []));
    const pauses = steps.slice(1).map((at, index) => at - steps[index]);
    const usual = pauses.length < RHYTHM ? 1 : pauses.toSorted((a, b) => a - b)[Math.floor(pauses.length / 2)];
    return steps
      .map((at, index) => {
        const y = (1 - axis.placeOf(points.get(times[at]))).toFixed(4);
        return pauses[index - 1] <= 2 * usual ? `L${at + 0.5} ${y}` : `M${at + 0.3} ${y}h.2`;
      })
      .join("");
  });
  return { paths, axis };
}

/** Low bars for one series, on a scale of their own. */
function Lane({ times, series: { name, kind, points } }) {
  const counts = times.map((time) => points.get(time) ?? 0);
  const highest = Math.max(...counts);
  const bars = counts.map((count, at) => {
    const height = Math.max(count / Math.max(highest, LANE_MESSAGES), LANE_LEAST);
    return count ? `M${at + GAP / 2} 1h${1 - GAP}v-${height.toFixed(3)}h${GAP - 1}z` : "";
  });
  return html`<div class="lane" role="img" aria-label="${name}: up to ${number(highest)} in a step">
    <span>${name}</span>
    <svg viewBox=${`0 0 ${times.length} 1`} preserveAspectRatio="none"><path class=${kind} d=${bars.join("")} /></svg>
  </div>`;
}

/** Marks where the rows of Changes began, with their numbers. The plot is `width` pixels wide. */
export function Marks({ changes, begin, end, width }) {
  const marks = [];
  const placed = changes
    .map(({ began, important }, at) => ({ place: (Date.parse(began) - begin) / (end - begin), important, row: at + 1 }))
    .filter(({ place }) => place >= 0 && place <= 1)
    .sort((one, other) => one.place - other.place);
  for (const { place, important, row } of placed) {
    if (!marks.length || (place - marks.at(-1).place) * width >= MARK_PX) marks.push({ place, rows: [], offsets: [] });
    const mark = marks.at(-1);
    if (mark.rows.length) mark.offsets.push((place - mark.place) * width);
    mark.rows.push(row);
    mark.important ||= important;
  }
  function label(rows) {
    if (rows.length > 2) return `${rows.length} changes`;
    return rows.length === 1 ? `Change ${rows[0]}` : `Changes ${Math.min(...rows)} and ${Math.max(...rows)}`;
  }
  /** How far a label is moved to the left, in percent of its width, so that it stays within the chart. */
  function shift(place) {
    if (place * width < MARK_PX / 2) return 0;
    return (1 - place) * width < MARK_PX / 2 ? -100 : -50;
  }
  return marks.map(
    ({ place, rows, offsets, important }) =>
      html`<div class="marker ${important ? "important" : ""}" style=${{ left: `${100 * place}%` }} aria-hidden="true">
        ${offsets.map((offset) => html`<i style=${{ left: `${offset}px` }}></i>`)}
        <span class="mark" style=${{ translate: `${shift(place)}%` }}>${label(rows)}</span>
      </div>`,
  );
}

function Tip({ series, changes, releases, unit, precision, time, end, place, isLines }) {
  const shown = series.filter(({ points }) => (isLines ? points.has(time) : points.get(time)));
  shown.sort((a, b) => b.points.get(time) - a.points.get(time));
  const isInStep = (text) => Date.parse(text) >= time && Date.parse(text) < end;
  const begun = changes.filter(({ began, finding }) => finding !== "release" && isInStep(began));
  const released = releases.filter((release) => isInStep(release.time));
  return html`<div class="tip" role="status" style=${{ left: `${100 * place}%`, transform: `translateX(${-100 * place}%)` }}>
    ${between({ from: time, to: end })}${shown.length ? " " : ": none"}
    ${shown.slice(0, TIP_SERIES).map(({ name, kind, points }) => html`<div class=${kind}><b>${withUnitInFull(points.get(time), unit, precision)}</b> <${Value} value=${name} /></div>`)}
    ${shown.length > TIP_SERIES && `and ${shown.length - TIP_SERIES} more`}
    ${released.slice(0, TIP_SERIES).map((release) => html`<p><b>release</b> <${Value} value=${`${releaseText(release)}, replaces ${release.previous}`} /></p>`)}
    ${released.length > TIP_SERIES && `and ${released.length - TIP_SERIES} more releases`}
    ${begun.map(({ finding, service, title }) => html`<p><b>${finding}</b> <${Value} value=${service ? `${service}: ${title}` : title} /></p>`)}
  </div>`;
}

/**
 * `times` are the begins of the steps, and the last one lasts until `end`. `pointed` is the name of a series to
 * highlight. `subject` and the name of the `step` are for screen readers.
 * `onRange`, if there is one, is called with `from` and `to` of the range that was chosen. `lanes`
 * are series to draw below the others, `changes` are the rows of a report, and `releases` come from `useReleases`.
 */
export function Plot({
  subject,
  times,
  end,
  step,
  series,
  lanes = [],
  changes = [],
  releases = [],
  unit,
  precision,
  pointed,
  isLines,
  isBusy,
  onRange,
}) {
  const place = useRef(null);
  const [pointer, setPointer] = useState(null); // bars at which it is, and at which it was pressed
  const [plotWidth, setPlotWidth] = useState(0);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([{ contentRect }]) => setPlotWidth(contentRect.width));
    observer.observe(place.current);
    return () => observer.disconnect();
  }, []);
  const { paths, axis } = (isLines ? lined : stacked)(times, series, unit);
  const begin = times[0];
  const edge = (at) => times[at] ?? end; // Steps differ in length: a day may have 23 or 25 hours.
  const within = (at) => Math.min(Math.max(at, 0), times.length - 1);
  const barAt = ({ clientX }) => {
    const { left, width } = place.current.getBoundingClientRect();
    return within(Math.floor(((clientX - left) / width) * times.length));
  };
  function press(event) {
    if (event.button || !onRange) return;
    place.current.setPointerCapture(event.pointerId);
    setPointer({ at: barAt(event), from: barAt(event) });
  }
  function choose(...ends) {
    const chosen = ends.sort((a, b) => a - b);
    setPointer(null);
    const [from, to] = [chosen[0], chosen[1] + 1].map((at) => new Date(edge(at)).toISOString());
    onRange?.({ from, to });
  }
  // A double click zooms once. Only mouse events count clicks, and pointer events do not.
  const dropSecondPress = ({ detail }) => detail > 1 && setPointer(null);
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
  const ticks = timeTicks(begin, end, plotWidth);
  const hasPointed = series.some(({ name }) => name === pointed);
  const classOf = ({ name, kind, change }) =>
    [kind, change && "changed", hasPointed && name !== pointed && "faded"].filter(Boolean).join(" ");
  const statuses = lanes.filter(({ name }) => name !== "errors"); // The tip has the errors among the levels.
  const label = `${subject}; the chart is from ${moment(begin)} to ${moment(end)}, and reaches ${withUnit(axis.highest, unit)}${isLines ? "" : ` per ${step}`}`;
  return html`<figure class="bars" aria-busy=${isBusy} aria-label=${label}>
    <div class="plot" ref=${place} tabindex="0" role="group" aria-label="Steps: arrow keys move${onRange ? ", Shift extends, Enter zooms in" : ""}" onKeyDown=${type} onBlur=${() => setPointer(null)}
      onPointerDown=${press} onMouseDown=${dropSecondPress} onPointerUp=${release} onPointerCancel=${() => setPointer(null)}
      onPointerMove=${(event) => setPointer({ ...pointer, at: barAt(event) })} onPointerLeave=${() => pointer?.from === undefined && setPointer(null)}>
      <div class="scaled">
        <svg class=${isLines ? "lined" : ""} viewBox=${`0 0 ${times.length} 1`} preserveAspectRatio="none" aria-hidden="true">
          ${axis.ticks.map((tick) => html`<line x2=${times.length} y1=${1 - tick.place} y2=${1 - tick.place} />`)}
          ${ticks.map((tick) => html`<line x1=${tick.place * times.length} x2=${tick.place * times.length} y2="1" />`)}
          ${chosen && html`<rect class="chosen" x=${chosen[0]} width=${chosen[1] - chosen[0] + 1} height="1" />`}
          ${series.map((line, at) => html`<path class=${classOf(line)} d=${paths[at]} />`)}
        </svg>
        <div class="value-ticks" aria-hidden="true">
          ${axis.ticks.map((tick) => html`<span style=${{ bottom: `${100 * tick.place}%` }}>${tick.text}</span>`)}
        </div>
      </div>
      ${lanes.map((lane) => html`<${Lane} key=${lane.name} times=${times} series=${lane} />`)}
      <${ReleaseMarks} releases=${releases} begin=${begin} end=${end} width=${plotWidth} />
      <${Marks} changes=${changes} begin=${begin} end=${end} width=${plotWidth} />
      ${pointer?.at < times.length && html`<${Tip} series=${[...series, ...statuses]} changes=${changes} releases=${releases} unit=${unit} precision=${precision} time=${times[pointer.at]} end=${edge(pointer.at + 1)} place=${(pointer.at + 0.5) / times.length} isLines=${isLines} />`}
    </div>
    <div class="ticks" aria-hidden="true">
      ${ticks.map((tick) => html`<span style=${{ left: `${100 * tick.place}%` }}>${tick.text}</span>`)}
    </div>
  </figure>`;
}
