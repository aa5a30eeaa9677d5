// Names the alerts that fire, above the messages.
import { html } from "../elements.js";
import { number } from "../format.js";
import { Stale } from "../stale.js";
import { isFiring, useRules } from "./rule-list.js";

const POLL_MS = 10000;
const NAMED = 4; // rules; the others are counted
const SEVERITIES = ["info", "warning", null, "error", "critical"];

/** Compare two rules, so that the more urgent one comes first. */
export const bySeverity = (a, b) => SEVERITIES.indexOf(b.severity) - SEVERITIES.indexOf(a.severity);

export function Firing() {
  const [answer, error] = useRules(POLL_MS);
  const rules = (answer?.alerts ?? []).filter(isFiring).sort(bySeverity);
  if (!rules.length) return null;
  return html`<section class="firing" aria-label="Firing alerts">
    <${Stale} reason=${error?.message} />
    <b>Firing</b>
    ${rules.slice(0, NAMED).map(({ name, unmuted }) => html`<a key=${name} href=${`alerts?name=${name}`}>${name}${unmuted > 1 && ` (${number(unmuted)} groups)`}</a>`)}
    ${rules.length > NAMED && html`<a href="alerts">and ${number(rules.length - NAMED)} more</a>`}
  </section>`;
}
