// The requests and the small components that both the Alerts page and the rule form use.
import { jsonOf } from "../requests.js";
import { write } from "../writes.js";
import { NO_SEARCHES } from "../log/refresh.js";
import { html } from "../elements.js";
import { moment, number, visible } from "../format.js";

const SEEN = 10; // groups in a list; the others are counted

/** Send an action that replaces nothing, such as a test, to a path below v1/alerts/. Returns the response's JSON. */
export async function change(method, path, body) {
  return (await write(method, `v1/alerts/${path}`, { body })).answer;
}

/** Load a rule as it is now. */
export const loadRule = (name) => jsonOf(`v1/alerts/${name}`, { headers: NO_SEARCHES, cache: "no-store" });

export function Pairs({ pairs }) {
  return Object.entries(pairs).map(
    ([name, value]) => html` <bdi key=${name}>${visible(`${name}=${value ?? "(none)"}`)}</bdi>`,
  );
}

/** List groups of an absence rule with when each was last seen. With `onRetire`, each gets a Retire button. */
export function Seen({ title, count, groups, onRetire }) {
  return html`<p>${title}: ${number(count)}</p>
  <ol class="events" tabindex="0" aria-label=${title}>
    ${groups.slice(0, SEEN).map(
      ({ group, last_seen, overdue }) => html`<li key=${JSON.stringify(group)}>
      <${Pairs} pairs=${group} /> last seen ${moment(last_seen, false)}${overdue && ", overdue"}${" "}
      ${onRetire && html`<button type="button" onClick=${() => onRetire(group)}>Retire</button>`}
    </li>`,
    )}
    ${count > SEEN && html`<li>and ${number(count - SEEN)} more</li>`}
  </ol>`;
}

export function NoDestinations() {
  return html`<div class="rule">
    <p>No destination for notifications is configured. Add one to config.toml on every host:</p>
    <pre>${'[notify.ops]\nkind = "webhook"  # or slack, teams, pagerduty, email and more\nurl = "http://127.0.0.1:9000/hook"'}</pre>
  </div>`;
}
