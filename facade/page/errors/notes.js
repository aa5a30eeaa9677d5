// Shows and edits the note on an error, which is stored at /v1/notes. A note is always shown as plain text.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { html } from "../elements.js";
import { moment, visible } from "../format.js";
import { mayEdit } from "../requests.js";
import { failureText, write } from "../writes.js";

const NOTE_CHARACTERS = 500;

/** An error in several services or topics has a copy of its note in each. Return each different note once. */
const distinct = (notes) => [
  ...new Map(notes.map((note) => [JSON.stringify([note.text, note.author]), note])).values(),
];

async function storeNote({ kind, except, sources }, text) {
  for (const { topic, service } of sources) {
    await write("POST", `v1/notes?${new URLSearchParams({ topic })}`, { body: { kind, service, except, text } });
  }
}

async function deleteNotes(notes) {
  for (const { id } of notes) await write("DELETE", `v1/notes/${id}`);
}

/** The notes in a row of the list. */
export function RowNotes({ notes = [] }) {
  return distinct(notes).map(
    ({ text, author }) =>
      html`<span class="error-note" title=${visible(text)}><b>${author ? visible(author) : "Note"}:</b> <bdi>${visible(text)}</bdi></span>`,
  );
}

function NoteForm({ page, onDone }) {
  const notes = page.error_notes;
  const [text, setText] = useState(notes[0]?.text ?? "");
  const [{ isBusy, error }, setRequest] = useState({});
  const input = useRef(null);
  useLayoutEffect(() => input.current.focus(), []);
  function send(request, verb) {
    if (isBusy) return;
    setRequest({ isBusy: true });
    request().then(
      () => onDone(true),
      (failure) => setRequest({ error: failureText(failure, verb) }),
    );
  }
  function save(event) {
    event.preventDefault();
    send(() => storeNote(page, text), "saved");
  }
  return html`<form class="note-form" onSubmit=${save} onKeyDown=${({ key }) => key === "Escape" && onDone(false)}>
    <input ref=${input} aria-label="Note" placeholder="Who works on it, or the link to a ticket" required maxlength=${NOTE_CHARACTERS} value=${text} onInput=${({ target }) => setText(target.value)} />
    <button aria-disabled=${isBusy}>Save</button>
    ${notes.length > 0 && html`<button type="button" aria-disabled=${isBusy} onClick=${() => send(() => deleteNotes(notes), "deleted")}>Delete note</button>`}
    <button type="button" onClick=${() => onDone(false)}>Cancel</button>
    ${error && html`<p class="wrong" role="alert">${error}</p>`}
  </form>`;
}

/** The note on the page of an error, with the controls that change it. `reload` is called after a change. */
export function PageNote({ page, reload }) {
  const [isEditing, setEditing] = useState(null); // null until the first edit, so that loading does not move the focus
  const button = useRef(null);
  useLayoutEffect(() => {
    if (isEditing === false) button.current?.focus();
  }, [isEditing]);
  function finish(hasChanged) {
    setEditing(false);
    if (hasChanged) reload();
  }
  if (isEditing) return html`<${NoteForm} page=${page} onDone=${finish} />`;
  const notes = distinct(page.error_notes);
  const canEdit = mayEdit() && page.sources.length > 0;
  if (!notes.length && !canEdit) return null;
  return html`<div class="page-note">
    ${notes.map(
      ({ text, author, time }) =>
        html`<p><bdi>${visible(text)}</bdi> <small>${author && `by ${visible(author)} `}on ${moment(time, false)}</small></p>`,
    )}
    ${canEdit && html`<button ref=${button} type="button" onClick=${() => setEditing(true)}>${notes.length ? "Edit note" : "Add a note"}</button>`}
  </div>`;
}
