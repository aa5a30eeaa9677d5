// How the numbers of a field are distributed, in the field list. Click a range to filter by it.
import { html } from "../elements.js";
import { amount, number, precise, precisionOf } from "../format.js";
import { useAnswer } from "../log/refresh.js";
import { nameTerm } from "./query-builder.js";
import { allSteps } from "../chart/series.js";

const BINS = 12;

export function Distribution({ counts, name, onTerm }) {
  const { answer, error, stale } = useAnswer(counts, name, (get) =>
    allSteps(get, counts.view, { step: "all", of: name, bins: BINS, percentiles: "50,95" }),
  );
  const { stats, distribution = [] } = answer?.[0] ?? {};
  if (!stats) return html`<p>${error || (answer ? "No numbers." : "Loading …")}</p>`;
  const highest = Math.max(...distribution.map(({ messages }) => messages));
  const termOf = ({ from, to }) => `(${nameTerm(name)}>=${from} ${nameTerm(name)}<${to})`;
  return html`<ul class="distribution" aria-label=${`Distribution of ${name}`} aria-busy=${stale}>
    ${distribution.map(
      (bin) => html`<li key=${bin.from}>
      <button type="button" class="top" disabled=${!bin.messages} style=${{ "--share": `${bin.messages && Math.max((100 * bin.messages) / highest, 2)}%` }}
        onClick=${(event) => onTerm(termOf(bin), event.shiftKey)}>
        <bdi>${amount(bin.from, 6)} – ${amount(bin.to, 6)}</bdi> <span>${number(bin.messages)}</span>
      </button>
    </li>`,
    )}
    <li class="rest">${["p50", "p95", "max"].map((statistic) => `${statistic}\u00a0${precise(stats[statistic], precisionOf(statistic))}`).join(" · ")}</li>
  </ul>`;
}
