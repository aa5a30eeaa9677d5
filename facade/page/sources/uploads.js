// The files that builds have uploaded for their services, such as source maps. Their content is never shown.
import { html, Table } from "../elements.js";
import { bytes, moment, visible } from "../format.js";

const COLUMNS = ["service", "file", "debug id", "release", "size", "uploaded"];
const CAPTION = "The latest uploads come first. An admin deletes one with: threefold source-maps delete DEBUG_ID";

function rowOf(upload, index) {
  const cells = [
    html`<bdi>${visible(upload.service)}</bdi>`,
    html`<bdi>${visible(upload.file)}</bdi>`,
    upload.id,
    html`<bdi>${visible(upload.release ?? "–")}</bdi>`,
    bytes(upload.bytes),
    html`<time datetime=${upload.uploaded}>${moment(upload.uploaded, true)}</time>`,
  ];
  return { key: index, cells };
}

export function Uploads({ uploads = [] }) {
  if (!uploads.length) return null;
  return html`<section class="uploads">
    <h2>Source maps</h2>
    <${Table} caption=${CAPTION} columns=${COLUMNS} rows=${uploads.map(rowOf)} />
  </section>`;
}
