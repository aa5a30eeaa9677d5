// The part of an error's page that says how often it occurs, since when, where, and for how many users.
import { html } from "../elements.js";
import { between, moment, number } from "../format.js";
import { Ago } from "./age.js";
import { errorUrl, viewUrl } from "./error-link.js";
import { ShortValue } from "./short-value.js";

const SHOWN_VALUES = 4; // Further values of a list are folded.
const LEAST_HEIGHT = 0.05; // A single occurrence stays visible beside a burst.

function TrendChart({ trend: { from, step_s: stepS, occurrences: counts } }) {
  const highest = Math.max(...counts, 1);
  const timeAt = (index) => Date.parse(from) + index * stepS * 1000;
  const rangeAt = (index) => between({ from: timeAt(index), to: timeAt(index + 1) });
  function bar(count, index) {
    const height = Math.max(count / highest, LEAST_HEIGHT);
    return (
      count > 0 &&
      html`<rect x=${index + 0.1} y=${1 - height} width="0.8" height=${height}><title>${rangeAt(index)}: ${number(count)}</title></rect>`
    );
  }
  const label = `Trend: the peak is ${number(highest)}, ${rangeAt(Math.max(counts.indexOf(highest), 0))}`;
  return html`<div class="error-trend">
    <svg role="img" aria-label=${label} viewBox=${`0 0 ${counts.length} 1`} preserveAspectRatio="none">${counts.map(bar)}</svg>
    <p><span>${moment(from, false)}</span><span>peak ${number(highest)}</span><span>now</span></p>
  </div>`;
}

/** List values with their share of the error's `total` occurrences. If `linkOf` is given, it returns a value's URL. */
function Affected({ title, values, total, linkOf }) {
  if (!values.length) return null;
  function item({ value, occurrences, first, last }) {
    const name = html`<${ShortValue} value=${value} />`;
    return html`<li style=${{ "--share": `${(100 * occurrences) / total}%` }} title=${between({ from: first, to: last })}>
      ${linkOf ? html`<a href=${linkOf(value)}>${name}</a>` : name}<span>${number(occurrences)}</span>
    </li>`;
  }
  const rest = values.slice(SHOWN_VALUES);
  return html`<div class="affected" role="group" aria-label=${title}>
    <h3>${title}</h3>
    <ul>${values.slice(0, SHOWN_VALUES).map(item)}</ul>
    ${rest.length > 0 && html`<details><summary>${number(rest.length)} more</summary><ul>${rest.map(item)}</ul></details>`}
  </div>`;
}

const Seen = ({ label, time, release }) => html`<div><dt>${label}</dt><dd>
  <${Ago} time=${time} /> <small>${moment(time, false)}</small>
  ${release && html`<small>in <${ShortValue} value=${release} /></small>`}
</dd></div>`;

const Users = ({ count }) => html`<div class="users"><dt>Users affected</dt><dd>
  ${count === null ? html`<b>Unknown</b><small>no user is logged</small>` : html`<b>${number(count)}</b>`}
</dd></div>`;

/** `page` is the response of GET /v1/error, and `error` has the parameters of its link. */
export function Impact({ page, error }) {
  const { occurrences, trend, first, last, environment } = page;
  const firstRelease = page.releases.toSorted((a, b) => a.first.localeCompare(b.first))[0]?.value;
  const inEnvironment = (name) => errorUrl({ ...error, environment: name });
  return html`<section class="card impact" aria-labelledby="impact-title">
    <div class="card-title">
      <h2 id="impact-title">${number(occurrences)} ${occurrences === 1 ? "occurrence" : "occurrences"}</h2>
      <a href=${viewUrl({ topic: error.topic, q: page.query })}>List them</a>
    </div>
    <div class="impact-parts">
      ${trend && html`<${TrendChart} trend=${trend} />`}
      <dl class="seen">
        ${first && html`<${Seen} label="First seen" time=${first} release=${firstRelease} /><${Seen} label="Last seen" time=${last} />`}
        <${Users} count=${page.users} />
      </dl>
      <${Affected} title="Releases" values=${page.releases} total=${occurrences} />
      <${Affected} title="Environments" values=${page.environments} total=${occurrences} linkOf=${!environment && inEnvironment} />
      <${Affected} title="Hosts" values=${page.hosts} total=${occurrences} />
      <${Affected} title="Callers" values=${page.callers} total=${occurrences} />
      <${Affected} title="Routes" values=${page.routes} total=${occurrences} />
      <${Affected} title="Remote hosts" values=${page.remote_hosts} total=${occurrences} />
      <${Affected} title="Browsers" values=${page.browsers} total=${occurrences} />
    </div>
  </section>`;
}
