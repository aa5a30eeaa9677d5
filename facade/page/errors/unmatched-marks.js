// Lists the marks that match no stored line. No row of Errors can show them, since a mark keeps no text of its kind.
import { useState } from "preact/hooks";
import { html } from "../elements.js";
import { visible } from "../format.js";
import { jsonOf, mayEdit } from "../requests.js";
import { EditFailures, useEditing } from "../conflict.js";
import { sendEdit } from "../writes.js";
import { markText } from "./marks.js";

/** Finding them reads the whole log, so they are loaded only when the user opens the list. */
export function UnmatchedMarks({ topic }) {
  const [{ marks, note }, setAnswer] = useState({});
  const search = new URLSearchParams(topic ? { topic } : {});
  const fail = ({ message }) => setAnswer({ note: message });
  const load = () => jsonOf(`v1/marks?check=true&${search}`).then(setAnswer, fail);
  const editing = useEditing();
  const [lastId, setLastId] = useState(null); // the mark of the last removal, which an override repeats
  function remove(id, seen) {
    setLastId(id);
    editing.attempt("removed", () => sendEdit("DELETE", `v1/marks/${id}?${search}`, { seen }).then(load));
  }
  const unmatched = marks?.filter((mark) => mark.matches_nothing);
  const advice = unmatched?.length
    ? "Their lines are gone, or an upgrade has corrected their kinds. Mark such an error again."
    : "There are none.";
  return html`<details class="unmatched-marks" onToggle=${({ target }) => target.open && load()}>
    <summary>Marks that match nothing</summary>
    <p>${visible(note || (marks ? advice : "Loading …"))}</p>
    ${unmatched?.map(
      (mark) => html`<p key=${mark.id}>
        A kind of <bdi>${visible(mark.service ?? "no service")}</bdi>, ${markText(mark)}, matches nothing.
        ${" "}${mayEdit() && html`<button type="button" onClick=${() => remove(mark.id, [mark.etag])}>Remove</button>`}
      </p>`,
    )}
    <${EditFailures} ...${editing} onOverride=${([{ etags }]) => remove(lastId, etags)} />
  </details>`;
}
