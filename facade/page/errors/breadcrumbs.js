// Shows the breadcrumbs of a Sentry event: what its program did before it, the oldest first.
import { useState } from "preact/hooks";
import { html } from "../elements.js";
import { full, number, stamp, visible } from "../format.js";

const SHOWN = 10; // Earlier breadcrumbs are folded.
// The names that the SDKs give to the method, the URL and the status of an HTTP call.
const CALL = [/^(http\.(request\.)?)?method$/, /^url(\.full)?$/, /^(http\.(response\.)?)?status_code$/];
// What the SDKs add to other breadcrumbs. The `arguments` of a console call repeat its message.
const SDK_DETAIL = /^(__|(thread|code|db|server|sentry)\.|(arguments|logger|asctime|stack_info)$)/;
const LOST_OBJECT = "[object Object]"; // A message that has this lacks what the `arguments` say.

/**
 * Choose what to show of a breadcrumb's data: a `summary` such as "GET /cart 502", and the program's `own` values.
 * The `rest` is shown on request.
 */
export function partsOf({ category, message, data }) {
  const named = (pattern) => data.find(({ name }) => pattern.test(name));
  const without = (shown) => data.filter((entry) => !shown.includes(entry));
  const [method, url, status] = CALL.map(named);
  if (method && url) {
    const call = [method, url, status].filter(Boolean);
    return { summary: call.map(({ value }) => value).join(" "), own: [], rest: without(call) };
  }
  const [from, to] = [/^from$/, /^to$/].map(named);
  if (category === "navigation" && from && to) return { summary: `to ${to.value}`, own: [], rest: without([to]) };
  const isNeeded = (name) => name === "arguments" && message?.includes(LOST_OBJECT);
  const own = data.filter(({ name }) => isNeeded(name) || !SDK_DETAIL.test(name));
  return { summary: "", own, rest: without(own) };
}

function Breadcrumb({ breadcrumb, showsDetails }) {
  const { time, level, category, message } = breadcrumb;
  const { summary, own, rest } = partsOf(breadcrumb);
  const data = showsDetails ? [...own, ...rest] : own;
  const isFailure = level === "error" || level === "fatal";
  return html`<li class=${isFailure ? "failure" : ""}>
    ${time ? html`<time datetime=${time} title=${full(time)}>${stamp(time)}</time>` : html`<span />`}
    <bdi class="category">${visible(category ?? "")}</bdi>
    <span class="said">
      ${level && level !== "info" && level !== "log" && html`<b><bdi>${visible(level)}</bdi></b> `}
      ${message && html`<bdi>${visible(message)}</bdi> `}
      ${summary && html`<bdi>${visible(summary)}</bdi> `}
      ${data.map(({ name, value }) => html`<bdi><span class="dim">${visible(name)}=</span>${visible(value)}</bdi> `)}
    </span>
  </li>`;
}

export function Breadcrumbs({ breadcrumbs }) {
  const [showsDetails, setShowsDetails] = useState(false);
  const hasDetails = breadcrumbs.some((breadcrumb) => partsOf(breadcrumb).rest.length > 0);
  const list = (listed) =>
    html`<ol>${listed.map((breadcrumb) => html`<${Breadcrumb} breadcrumb=${breadcrumb} showsDetails=${showsDetails} />`)}</ol>`;
  const earlier = breadcrumbs.slice(0, -SHOWN);
  return html`<section class="card breadcrumbs" aria-labelledby="breadcrumbs-title">
    <div class="card-title">
      <h2 id="breadcrumbs-title">Breadcrumbs</h2>
      ${hasDetails && html`<button type="button" onClick=${() => setShowsDetails(!showsDetails)}>${showsDetails ? "Hide" : "Show"} details</button>`}
    </div>
    ${earlier.length > 0 && html`<details><summary>${number(earlier.length)} earlier</summary>${list(earlier)}</details>`}
    ${list(breadcrumbs.slice(-SHOWN))}
  </section>`;
}
