// Lets the user select several rows of Errors, and resolve or ignore them together.
import { useRef, useState } from "preact/hooks";
import { html } from "../elements.js";
import { number, visible } from "../format.js";
import { mayEdit } from "../requests.js";
import { MarkActions } from "./marks.js";

/**
 * Keep a selection among `rows`. Only the rows that are listed count, so nothing out of sight is ever marked. A row is
 * known by its kind, which stays the same when the list is loaded again.
 */
export function useSelection(rows) {
  const [kinds, setKinds] = useState(new Set());
  const lastClicked = useRef(null);
  const selectable = mayEdit() ? rows.filter(({ sources }) => sources.length > 0) : [];
  const select = (chosen) => setKinds(new Set(chosen.map(({ kind }) => kind)));
  const selected = selectable.filter(({ kind }) => kinds.has(kind));

  /** Select or deselect a row. With `isRange`, also the rows between it and the one that was clicked before. */
  function toggle(row, isRange) {
    const end = selectable.indexOf(row);
    const previous = isRange ? selectable.findIndex(({ kind }) => kind === lastClicked.current) : -1;
    const start = previous < 0 ? end : previous;
    const range = selectable.slice(Math.min(start, end), Math.max(start, end) + 1);
    select(kinds.has(row.kind) ? selected.filter((other) => !range.includes(other)) : [...selected, ...range]);
    lastClicked.current = row.kind;
  }
  return { selectable, selected, select, toggle, has: ({ kind }) => kinds.has(kind) };
}

export function SelectRow({ row, selection }) {
  const label = `Select ${visible((row.headline ?? row.title).slice(0, 200))}`;
  return html`<label class="select-row">
    <input type="checkbox" aria-label=${label} checked=${selection.has(row)} onClick=${({ shiftKey }) => selection.toggle(row, shiftKey)} />
  </label>`;
}

/** The actions for the selected rows. Those for which an action fails stay selected. */
export function SelectedRows({ selection: { selectable, selected, select }, marking, ...filters }) {
  if (!selected.length) return null;
  const all = (name) => selected.flatMap((row) => row[name] ?? []);
  const row = { rows: selected, sources: all("sources"), environments: all("environments"), releases: all("releases") };
  async function mark(rows, decision) {
    const outcome = await marking.mark(rows, decision);
    if (outcome) select(outcome.failed.map((failure) => failure.row));
  }
  return html`<div class="selected-rows" role="group" aria-label="Selected errors">
    <span class="mark-actions">
      <b>${number(selected.length)} selected</b>
      ${selected.length < selectable.length && html`<button type="button" onClick=${() => select(selectable)}>Select all ${number(selectable.length)}</button>`}
      <button type="button" onClick=${() => select([])}>Clear</button>
    </span>
    <${MarkActions} row=${row} marking=${{ mark }} ...${filters} canResolve />
  </div>`;
}
