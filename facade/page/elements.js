// The elements that several parts of the page use.
import { h } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import htm from "htm";

const SECTIONS = {
  Messages: "./",
  Errors: "./?view=errors",
  Overview: "overview",
  Alerts: "alerts",
  Sources: "sources",
};

export const html = htm.bind(h);

/** A function that draws the component again, at most once a frame. */
export function useRedraw() {
  const [, draw] = useState({});
  const frame = useRef(0);
  return () => {
    frame.current ||= requestAnimationFrame(() => {
      frame.current = 0;
      draw({});
    });
  };
}

/** Name the tab after the texts that are not empty. */
export function useTitle(...texts) {
  const title = [...texts, "Threefold"].filter(Boolean).join(" · ");
  useLayoutEffect(() => {
    document.title = title;
  }, [title]);
}

/** `dialog` is the reference through which the caller opens it. */
export function Dialog({ dialog, title, onClose, children }) {
  return html`<dialog ref=${dialog} aria-label=${title} onClose=${onClose}>
    <h2>${title}</h2>
    ${children}
    <button type="button" class="close" onClick=${() => dialog.current.close()}>Close</button>
  </dialog>`;
}

/** The product's name and the links to the sections of the page. `links` replaces the URLs of some. */
export function Navigation({ current, links }) {
  return html`<a class="name" href="./">Threefold</a>
    <nav aria-label="Sections">
      ${Object.entries({ ...SECTIONS, ...links }).map(([name, path]) => html`<a href=${path} aria-current=${name === current && "page"}>${name}</a>`)}
    </nav>`;
}

export function Badge({ status, text }) {
  return html`<span class="badge ${status}">${text || status}</span>`;
}

/** A table whose rows become cards on a narrow screen. */
export function Table({ caption, columns, rows }) {
  return html`<table>
    <caption>${caption}</caption>
    <thead><tr>${columns.map((column) => html`<th scope="col" key=${column}>${column}</th>`)}</tr></thead>
    <tbody>${rows.map(
      ({ key, cells }) => html`<tr key=${key}>
      ${cells.map((cell, at) =>
        at === 0 ? html`<th scope="row">${cell}</th>` : html`<td data-label=${columns[at]}>${cell}</td>`,
      )}
    </tr>`,
    )}</tbody>
  </table>`;
}
