// The items that services send but Threefold does not store, such as spans and sessions.
import { html, Table } from "../elements.js";
import { moment, number, visible } from "../format.js";

const COLUMNS = ["service", "kind", "count", "last seen"];
const CAPTION =
  "Threefold stores logs and errors. Correct any invalid or oversized items. " +
  "Turn the others off in the SDK, or send them elsewhere.";

function rowOf({ service, kind, count, last_seen }, index) {
  const cells = [
    html`<bdi>${visible(service ?? "–")}</bdi>`,
    html`<bdi>${visible(kind)}</bdi>`,
    number(count),
    html`<time datetime=${last_seen}>${moment(last_seen, true)}</time>`,
  ];
  return { key: index, cells };
}

export function Declined({ totals = [] }) {
  if (!totals.length) return null;
  return html`<section class="declined">
    <h2>Declined, and not stored</h2>
    <${Table} caption=${CAPTION} columns=${COLUMNS} rows=${totals.map(rowOf)} />
  </section>`;
}
