// Charts of the request rate and the latency in the last five minutes.
import { useEffect, useState } from "preact/hooks";
import { jsonOf } from "./access.js";
import { html } from "./elements.js";
import { clock, number } from "./format.js";

const KEPT_S = 300;

/** The samples of the last five minutes, the oldest first: the history at first, then each new sample. */
function useSamples(sample) {
  const [samples, setSamples] = useState([]);
  const add = (found) =>
    setSamples((current) => {
      const times = new Set(current.map((point) => point.time));
      const all = [...current, ...found.filter((point) => !times.has(point.time))].sort((a, b) =>
        a.time < b.time ? -1 : 1,
      );
      return all.slice(-KEPT_S);
    });
  useEffect(() => {
    jsonOf("v1/history")
      .then((found) => add(found.samples))
      .catch(() => {});
  }, []);
  useEffect(() => {
    if (sample) add([sample]);
  }, [sample?.time]);
  return samples;
}

/** Lines over time; `series` has the name of a member of the samples, its label, and the class of its colour. */
function Chart({ title, series, samples }) {
  const highest = Math.max(1, ...samples.flatMap((sample) => series.map(([name]) => sample[name] ?? 0)));
  const path = (name) =>
    samples
      .map((sample, at) =>
        sample[name] == null
          ? ""
          : `${at && samples[at - 1][name] != null ? "L" : "M"}${at} ${(1 - sample[name] / highest / 1.05).toFixed(4)}`,
      )
      .join("");
  const latest = series.map(([name, label]) => `${label} ${samples.at(-1)?.[name] ?? "unknown"}`).join(", ");
  return html`<figure>
    <figcaption>${title}: ${series.map(([name, label, kind]) => html`<span key=${name} class="key ${kind}">${label} ${samples.at(-1)?.[name] ?? ""}</span> `)}</figcaption>
    <div class="lines" role="img" aria-label=${`${title}, now ${latest}`}>
      <svg viewBox=${`0 0 ${Math.max(samples.length - 1, 1)} 1`} preserveAspectRatio="none">
        ${series.map(([name, , kind]) => html`<path key=${name} class=${kind} d=${path(name)} />`)}
      </svg>
      <span class="highest">${number(Math.round(highest))}</span>
    </div>
    ${samples.length > 0 && html`<div class="ends"><span>${clock(samples[0].time)}</span><span>${clock(samples.at(-1).time)}</span></div>`}
  </figure>`;
}

export function Charts({ sample }) {
  const samples = useSamples(sample);
  return html`<section class="charts">
    <h2>The last five minutes</h2>
    <${Chart} title="Requests a second" series=${[["requests_per_s", "rate", "one"]]} samples=${samples} />
    <${Chart} title="Latency in ms" series=${[["p50_ms", "p50", "one"], ["p99_ms", "p99", "two"]]} samples=${samples} />
  </section>`;
}
