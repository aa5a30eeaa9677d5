// Shows and edits the note on an error, which is stored at /v1/notes. A note is always shown as plain text.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { html } from "../elements.js";
import { moment, visible } from "../format.js";
import { EditFailures, useEditing } from "../conflict.js";
import { jsonOf, mayEdit } from "../requests.js";
import { sendEdit } from "../writes.js";

const NOTE_CHARACTERS = 500;

/** An error in several services or topics has a copy of its note in each. Return each different note once. */
const distinct = (notes) => [
  ...new Map(notes.map((note) => [JSON.stringify([note.text, note.author]), note])).values(),
];

/** Say what a colleague has written. The server's refusal does not quote a note. */
async function explain({ etags }) {
  const { notes } = await jsonOf("v1/notes");
  const current = distinct(notes.filter(({ etag }) => etags.includes(etag)));
  return current.map(({ author, text }) => `${author ?? "somebody"} has written “${text}” meanwhile`).join("; ");
}

/** Name one of the copies of a note, such as "The note for shop". */
function subjectOf({ topic, service }, copies) {
  const place = copies.some((copy) => copy.topic !== topic) ? ` in the topic ${topic}` : "";
  return `The note for ${visible(service ?? "lines without a service")}${place}`;
}

/**
 * Call `send` for each copy of a note, and then throw the failures together. So one conflict does not hide the next,
 * and the user decides only once. Each failure has its `copy`. After a partial success, it also has a `subject`.
 */
async function forEachCopy(copies, send) {
  const failures = [];
  for (const copy of copies) {
    const outage = failures.find(({ mayBeDone }) => mayBeDone); // Each further request would wait as long again.
    try {
      if (outage) throw new Error(outage.message);
      await send(copy);
    } catch (failure) {
      failures.push(Object.assign(failure, { copy }));
    }
  }
  const isPartlyDone = failures.length < copies.length;
  for (const failure of isPartlyDone ? failures : []) failure.subject = subjectOf(failure.copy, copies);
  if (failures.length) throw new AggregateError(failures);
}

/** The notes in a row of the list. */
export function RowNotes({ notes = [] }) {
  return distinct(notes).map(
    ({ text, author }) =>
      html`<span class="error-note" title=${visible(text)}><b>${author ? visible(author) : "Note"}:</b> <bdi>${visible(text)}</bdi></span>`,
  );
}

function NoteForm({ page: latest, onDone }) {
  // An edit replaces the notes that were shown when it began, even if the page is refreshed meanwhile.
  const [{ kind, except, sources, error_notes: notes }] = useState(latest);
  const [copies] = useState(() =>
    sources.map(({ topic, service }) => {
      const shown = notes.filter((note) => note.topic === topic && note.service === service);
      return { topic, service, notes: shown, seen: shown.map(({ etag }) => etag) };
    }),
  );
  const [text, setText] = useState(notes[0]?.text ?? "");
  const editing = useEditing();
  const input = useRef(null);
  useLayoutEffect(() => input.current.focus(), []);
  /** Send an edit of each copy. `conflicts` are those that the user has chosen to override. */
  function send(verb, targets, conflicts, edit) {
    if (editing.isBusy) return;
    const seenOf = (target) => conflicts.find(({ copy }) => copy === target)?.etags ?? target.seen ?? [target.etag];
    editing.attempt(verb, async () => {
      if (verb === "saved" && !text.trim()) throw new Error("a note needs a text");
      await forEachCopy(targets, (target) => edit(target, seenOf(target)));
      onDone(true);
    });
  }
  const save = (conflicts) =>
    send("saved", copies, conflicts, async (copy, seen) => {
      const { topic, service } = copy;
      const body = { kind, service, except, text };
      const { answer } = await sendEdit("POST", `v1/notes?${new URLSearchParams({ topic })}`, { seen, body, explain });
      // If another copy fails, the next attempt finds the user's own note here.
      Object.assign(copy, { notes: answer.notes, seen: answer.notes.map(({ etag }) => etag) });
    });
  const remove = (conflicts) =>
    send(
      "deleted",
      copies.flatMap((copy) => copy.notes),
      conflicts,
      ({ id }, seen) => sendEdit("DELETE", `v1/notes/${id}`, { seen, explain }),
    );
  function submit(event) {
    event.preventDefault();
    save([]);
  }
  const cancel = () => onDone(Boolean(editing.failures)); // After a conflict, the page has an outdated note.
  return html`<form class="note-form" onSubmit=${submit} onKeyDown=${({ key }) => key === "Escape" && cancel()}>
    <input ref=${input} aria-label="Note" placeholder="Who works on it, or the link to a ticket" required maxlength=${NOTE_CHARACTERS} value=${text} onInput=${({ target }) => setText(target.value)} />
    <button aria-disabled=${editing.isBusy}>Save</button>
    ${notes.length > 0 && html`<button type="button" aria-disabled=${editing.isBusy} onClick=${() => remove([])}>Delete note</button>`}
    <button type="button" onClick=${cancel}>Cancel</button>
    <${EditFailures} ...${editing} onOverride=${editing.verb === "saved" ? save : remove} />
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
