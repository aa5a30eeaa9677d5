// The Compare view: lists the field values that set the matches apart from the other messages and from earlier times.
import { useState } from "preact/hooks";
import { html } from "../elements.js";
import { amount, between, number, visible } from "../format.js";
import { useAnswer } from "../log/refresh.js";
import { urlOf } from "../search/query-builder.js";
import { loadStylesheet } from "../stylesheet.js";
import { Spread } from "./affected-values.js";

await loadStylesheet(new URL("compare.css", import.meta.url));

const TOP = 20;

const percent = (share) => `${amount(100 * (share ?? 0))} %`;

/** `onChoose` is called with the terms of a finding. */
export function Comparison({ counts, against, go, onChoose }) {
  const [hasBookkeeping, setBookkeeping] = useState(false);
  const options = { top: TOP, against, by: "kind", bookkeeping: String(hasBookkeeping) };
  const loaded = useAnswer(counts, JSON.stringify(options), (get) => get(urlOf("compare", counts.view, options)));
  const { answer, error } = loaded.stale ? {} : loaded;
  if (error) return html`<div class="comparison"><p class="end wrong" role="alert">${error}</p></div>`;
  if (!answer) return html`<div class="comparison"><p class="end" role="status">Comparing …</p></div>`;
  const { findings, range, before, notes = [] } = answer;
  if (!range)
    return html`<div class="comparison"><p class="end" role="status">There are no messages in this range.</p></div>`;
  const errors = counts.total("fatal") + counts.total("error");
  const references = [
    range.others > 0 && `the ${number(range.others)} others`,
    before && `the time before (${between(before)})`,
  ].filter(Boolean);
  return html`<section class="comparison" aria-label="Comparison" tabindex="0">
    <h2>What is different here?</h2>
    <p>${number(range.matches)} messages${references.length > 0 && `, compared with ${references.join(" and ")}`}.
      ${errors > 0 && errors < counts.total() && html` <button type="button" class="offer" onClick=${() => go({ levels: ["fatal", "error"] })}>Compare error rates</button>`}
    </p>
    ${answer.approximate && html`<p class="notice">Approximate: a rare value may be missing.</p>`}
    <ol aria-label="Findings, strongest first">
      ${findings.map((finding, at) => html`<${Finding} key=${finding.query} counts=${counts} range=${range} finding=${finding} isFirst=${at === 0} onChoose=${onChoose} />`)}
    </ol>
    ${!findings.length && html`<p role="status">Nothing stands out beyond chance.</p>`}
    ${answer.more_findings && html`<p>There are more findings. Narrow the search to see them.</p>`}
    ${notes.map((note) => html`<p>${visible(note)}</p>`)}
    <p><label><input type="checkbox" checked=${against === "others"} onChange=${({ target }) => go({ against: target.checked ? "others" : "" })} /> Ignore the time before, to see what has always stood out</label></p>
    <p><label><input type="checkbox" checked=${hasBookkeeping} onChange=${() => setBookkeeping(!hasBookkeeping)} /> Include bookkeeping fields</label></p>
  </section>`;
}

/** Show one value that stands out, with its share of the matches, of earlier messages and of the others. */
function Finding({ counts, range, finding, isFirst, onChoose }) {
  const [isOpen, setOpen] = useState(isFirst);
  const shares = [
    ["Share here", finding.share],
    ["Before", finding.share_before],
    ["Of the others", finding.share_others],
  ].filter(([, share]) => typeof share === "number");
  return html`<li class="finding">
    <div>
      <button type="button" title="Show these messages" onClick=${() => onChoose(finding.query)}><bdi>${visible(finding.title)}</bdi></button>
      <p><b>${number(finding.matches)}</b> messages. ${explanationOf(finding)}</p>
      ${finding.aliases?.length > 0 && html`<p>The same messages: <bdi>${visible(finding.alias_titles.join("; "))}</bdi></p>`}
    </div>
    <dl class="shares">
      ${shares.map(([name, share]) => html`<div><dt>${name}</dt><dd style=${{ "--share": `${100 * share}%` }}>${percent(share)}</dd></div>`)}
    </dl>
    <details open=${isOpen} onToggle=${({ target }) => setOpen(target.open)}>
      <summary>How many are affected?</summary>
      ${isOpen && html`<${Spread} counts=${counts} range=${range} terms=${finding.query} />`}
    </details>
  </li>`;
}

function explanationOf({ kind, rate, rate_before: rateBefore }) {
  return {
    risen: `Its rate of matches rose from ${percent(rateBefore)} to ${percent(rate)}.`,
    new: `It rarely occurred before, and ${percent(rate)} of its messages match.`,
    higher: `${percent(rate)} of its messages match, which is more than elsewhere.`,
    grown: "Its share of all messages has grown.",
    symptom: "It occurs mostly in the matches, so it may be a symptom.",
  }[kind];
}
