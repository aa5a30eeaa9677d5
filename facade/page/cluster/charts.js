// Charts of the request rate and the latency in the last five minutes.
import { useEffect, useState } from "preact/hooks";
import { jsonOf } from "../requests.js";
import { Plot } from "../chart/plot.js";
import { html } from "../elements.js";
import { withUnit } from "../chart/values-with-units.js";
import { kindAt } from "../chart/series.js";

const KEPT_S = 300;
const STEP_MS = 1000;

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

/** Lines over time; `members` has the member of the samples for each line's name. */
function Chart({ title, members, unit, samples }) {
  if (!samples.length) return null;
  const stepOf = ({ time }) => Math.floor(Date.parse(time) / STEP_MS) * STEP_MS;
  const times = Array.from({ length: KEPT_S }, (_, at) => stepOf(samples.at(-1)) - (KEPT_S - 1 - at) * STEP_MS);
  const series = Object.entries(members).map(([name, member], at) => ({
    name,
    kind: kindAt(at),
    latest: samples.at(-1)[member],
    points: new Map(
      samples.filter((sample) => sample[member] != null).map((sample) => [stepOf(sample), sample[member]]),
    ),
  }));
  return html`<div class="split">
    <p>${title}</p>
    <${Plot} subject=${title} times=${times} end=${times.at(-1) + STEP_MS} series=${series} unit=${unit} isLines />
    <ul class="keys">
      ${series.map(({ name, kind, latest }) => html`<li class=${kind}><span>${name} <b>${latest != null && withUnit(latest, unit)}</b></span></li>`)}
    </ul>
  </div>`;
}

export function Charts({ sample }) {
  const samples = useSamples(sample);
  return html`<section class="charts">
    <h2>The last five minutes</h2>
    <${Chart} title="Requests per second" members=${{ rate: "requests_per_s" }} samples=${samples} />
    <${Chart} title="Latency" unit="milliseconds" members=${{ p50: "p50_ms", p99: "p99_ms" }} samples=${samples} />
  </section>`;
}
