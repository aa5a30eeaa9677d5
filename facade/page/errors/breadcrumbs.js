// Shows the breadcrumbs of a Sentry event: what its program did before it, the oldest first.
import { html } from "../elements.js";
import { full, number, stamp, visible } from "../format.js";

const SHOWN = 10; // Earlier breadcrumbs are folded.

function Breadcrumb({ breadcrumb: { time, level, category, message, data } }) {
  const isFailure = level === "error" || level === "fatal";
  return html`<li class=${isFailure ? "failure" : ""}>
    ${time ? html`<time datetime=${time} title=${full(time)}>${stamp(time)}</time>` : html`<span />`}
    <bdi class="category">${visible(category ?? "")}</bdi>
    <span class="said">
      ${level && level !== "info" && html`<b><bdi>${visible(level)}</bdi></b> `}
      ${message && html`<bdi>${visible(message)}</bdi> `}
      ${data.map(({ name, value }) => html`<bdi><span class="dim">${visible(name)}=</span>${visible(value)}</bdi> `)}
    </span>
  </li>`;
}

const List = ({ breadcrumbs }) =>
  html`<ol>${breadcrumbs.map((breadcrumb) => html`<${Breadcrumb} breadcrumb=${breadcrumb} />`)}</ol>`;

export function Breadcrumbs({ breadcrumbs }) {
  const earlier = breadcrumbs.slice(0, -SHOWN);
  return html`<section class="card breadcrumbs" aria-labelledby="breadcrumbs-title">
    <div class="card-title"><h2 id="breadcrumbs-title">Breadcrumbs</h2><p>what the program did before</p></div>
    ${earlier.length > 0 && html`<details><summary>${number(earlier.length)} earlier</summary><${List} breadcrumbs=${earlier} /></details>`}
    <${List} breadcrumbs=${breadcrumbs.slice(-SHOWN)} />
  </section>`;
}
