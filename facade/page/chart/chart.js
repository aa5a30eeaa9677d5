// The chart above the messages: what it shows, the menus that choose it, and the legend of its series.
import { Plot } from "./bars.js";
import { html } from "./elements.js";
import { isNumeric } from "./fields.js";
import { amount, moment, number, visible } from "./format.js";
import { LEVELS } from "./levels.js";
import { useAnswer } from "./refresh.js";
import { isDimension, SOURCES } from "./search.js";
import { changeOf, loadSeries } from "./series.js";
import { iso } from "./span.js";
import { Value } from "./text.js";
import { STATISTICS } from "./view.js";

/** A menu of pairs of a value and a label; it also has a value that only the URL knows. */
function Menu({ label, value, options, onChoose }) {
  const all = options.some(([known]) => known === value) ? options : [...options, [value, value]];
  return html`<select aria-label=${label} value=${value} onChange=${({ target }) => onChoose(target.value)}>
    ${all.map(([key, text]) => html`<option key=${key} value=${key}>${visible(text)}</option>`)}
  </select>`;
}

function Menus({ fields, hasTopics, display: { by, of, stat }, go }) {
  const sorted = [...fields].sort((a, b) => a.name.localeCompare(b.name));
  const hasShapes = (field) =>
    !isNumeric(field) &&
    !/[()]|^msg$/.test(field.name) &&
    (field.values.some(({ value }) => /[\d/]/.test(value)) || by === `@shape(${field.name})`);
  const dimensions = sorted
    .filter(({ name }) => isDimension(name) && !SOURCES.includes(name))
    .flatMap((field) => [
      [field.name, field.name === "level" ? "level as stored" : field.name],
      ...(hasShapes(field) ? [[`@shape(${field.name})`, `shape of ${field.name}`]] : []),
    ]);
  dimensions.unshift(...SOURCES.map((name) => [name, name]));
  if (hasTopics) dimensions.unshift(["@topic", "@topic"]);
  return html`<div class="menus">
    ${of && html`<${Menu} label="Statistic" value=${stat} options=${STATISTICS.map((name) => [name, name])} onChoose=${(name) => go({ stat: name })} /> of`}
    <${Menu} label="Chart" value=${of} options=${[["", "Messages"], ...sorted.filter(isNumeric).map(({ name }) => [name, name])]}
      onChoose=${(name) => go({ of: name, by: by === "@level" ? "" : by })} />
    by
    <${Menu} label="Split by" value=${by} options=${[
      ...(of
        ? [
            ["", "nothing"],
            ["@level", "level"],
          ]
        : [["", "level"]]),
      ...dimensions,
    ]} onChoose=${(name) => go({ by: name })} />
  </div>`;
}

/** Says which messages are before the chart, and so not in the patterns either. */
function Omitted({ counts, patterns, go }) {
  const count = counts.omitted();
  return (
    counts.done &&
    count > 0 &&
    html`<p class="omitted">
    Not in the chart${patterns && " or the patterns"}: ${number(count)} older ${count === 1 ? "message" : "messages"}, from ${moment(counts.oldest, false).split(",")[0]}.
    <button type="button" onClick=${() => go({ chartsAll: true })}>Include</button>
    <button type="button" onClick=${() => go({ to: iso(counts.scale.from) })}>Show only these</button>
  </p>`
  );
}

function Key({ series: { name, kind, total, term, points }, isNumber, onTerm }) {
  const change = isNumber && changeOf(points);
  const content = html`<${Value} value=${name} /> <b>${isNumber ? amount(total) : number(total)}</b>
    ${change && html` <em>${change.ratio > 1 ? `↑ ${amount(change.ratio, 2)}× higher` : `↓ ${amount(1 / change.ratio, 2)}× lower`} since about ${moment(change.time)}</em>`}`;
  return html`<li class=${kind}>${
    term
      ? html`<button type="button" title="Click: only this value. Shift and click: exclude it" onClick=${(event) => onTerm(term, event.shiftKey)}>${content}</button>`
      : html`<span>${content}</span>`
  }</li>`;
}

/** `fields` are those of the field list; `onTerm` adds a term to the query, or excludes it. `children` go beside the menus. */
export function Chart({ counts, fields, hasTopics, display, go, onTerm, children }) {
  const { by, of, stat } = display;
  const key = by || of ? JSON.stringify([by, of, stat, counts.scale?.from]) : "";
  const loaded = useAnswer(counts, counts.error ? "" : key, (get) => loadSeries(get, counts, display));
  const { answer, error } = key && !loaded.stale ? loaded : {};
  const bars = counts.scale && !counts.error ? counts.bars() : [];
  const series = key
    ? (answer?.series ?? [])
    : LEVELS.map((name) => ({ name, kind: name, points: new Map(bars.map((bar) => [bar.time, bar[name]])) }));
  const problem = counts.error
    ? html`${counts.error} <button type="button" onClick=${() => counts.start()}>Count again</button>`
    : error;
  return html`<section class="chart ${key && "split"}" aria-label="Over time">
    <div class="above">
      <${Menus} fields=${fields} hasTopics=${hasTopics} display=${display} go=${go} />
      <${Omitted} counts=${counts} patterns=${display.patterns} go=${go} />
      ${children}
    </div>
    ${
      problem || !bars.length
        ? html`<div class="bars"><div class="plot">${problem && html`<p class="wrong" role="alert">${problem}</p>`}</div><div class="ticks"></div></div>`
        : html`<${Plot} counts=${counts} times=${bars.map(({ time }) => time)} series=${series} of=${of} isBusy=${!counts.done || Boolean(key && !answer)} onRange=${go} />`
    }
    ${
      key &&
      html`<ul class="keys" aria-label="Series">
      ${series.map((line) => html`<${Key} key=${line.kind} series=${line} isNumber=${Boolean(of)} onTerm=${onTerm} />`)}
      ${!answer && !problem && html`<li>Counting …</li>`}
      ${answer && of && !series.length && html`<li>No message has a number in ${visible(of)}${by && ` and a value of ${visible(by)}`}.</li>`}
      ${of && answer?.hasMore && html`<li>Only the groups with the highest ${stat} or the largest change.</li>`}
      ${answer?.approximate && html`<li>Approximate: there are too many values to count each.</li>`}
    </ul>`
    }
  </section>`;
}
