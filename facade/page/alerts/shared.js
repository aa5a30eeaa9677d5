// The requests and the small components that both the Alerts page and the rule form use.
import { ask } from "../requests.js";
import { write } from "../writes.js";
import { NO_SEARCHES } from "../log/refresh.js";
import { html } from "../elements.js";
import { moment, number, visible } from "../format.js";

const SEEN = 10; // groups in a list; the others are counted

/** Write to a path below v1/alerts/, and return the JSON of the response, if it has any. */
export async function change(method, path, body, etag) {
  return (await write(method, `v1/alerts/${path}`, { body, seen: etag && [etag] })).answer;
}

/** Load a rule as it is now, with the `etag` of that version. */
export async function loadRule(name) {
  const response = await ask(`v1/alerts/${name}`, { headers: NO_SEARCHES, cache: "no-store" });
  // A proxy that compresses the response may put W/ before the tag, or -gzip after it.
  const etag = response.headers.get("ETag")?.match(/"([^"-]+)/)[1];
  return { ...(await response.json()), etag };
}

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
