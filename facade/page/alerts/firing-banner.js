// Names the alerts that fire, above the messages.
import { html } from "../elements.js";
import { number } from "../format.js";
import { NO_SEARCHES, usePolled } from "../log/refresh.js";
import { Stale } from "../stale.js";

const POLL_MS = 10000;
const NAMED = 4; // rules; the others are counted
const SEVERITIES = ["info", "warning", null, "error", "critical"];

/** Compare two rules, so that the more urgent one comes first. */
export const bySeverity = (a, b) => SEVERITIES.indexOf(b.severity) - SEVERITIES.indexOf(a.severity);

export function Firing() {
  const [answer, error] = usePolled("v1/alerts", POLL_MS, NO_SEARCHES);
  const rules = (answer?.alerts ?? []).filter(({ state }) => state === "firing").sort(bySeverity);
  if (!rules.length) return null;
  return html`<section class="firing" aria-label="Firing alerts">
    <${Stale} reason=${error?.message} />
    <b>Firing</b>
    ${rules.slice(0, NAMED).map(({ name, firing }) => html`<a key=${name} href=${`alerts?name=${name}`}>${name}${firing > 1 && ` (${number(firing)} groups)`}</a>`)}
    ${rules.length > NAMED && html`<a href="alerts">and ${number(rules.length - NAMED)} more</a>`}
  </section>`;
}
