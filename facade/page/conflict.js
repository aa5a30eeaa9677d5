// Shows why an edit has failed. After a conflict with a colleague's change, it offers to override that change.
import { useState } from "preact/hooks";
import { html } from "./elements.js";
import { ABSENT, failureText } from "./writes.js";

/** True if a failure of `sendEdit` is a conflict. Sending the edit again with its `etags` overrides it. */
export const isConflict = ({ etags }) => Boolean(etags);

/**
 * The state of a form or a button that edits. `attempt` runs an action, during which it `isBusy`. If that throws an
 * error or an AggregateError, the `failures` and the `verb`, such as "saved", are kept for `EditFailures`.
 */
export function useEditing() {
  const [state, setState] = useState({});
  async function attempt(verb, action) {
    setState((last) => ({ ...last, isBusy: true }));
    try {
      await action();
      setState({});
    } catch (failure) {
      setState({ verb, failures: failure.errors ?? [failure] });
    }
  }
  return { ...state, attempt, dismiss: () => setState(({ isBusy }) => ({ isBusy })) };
}

function overrideLabel(conflicts) {
  if (conflicts.every(({ isRemoval }) => isRemoval)) return "Remove their version";
  return conflicts.every(({ etags }) => etags.join() === ABSENT) ? "Save it anew" : "Replace their version";
}

/**
 * List the failures of an edit. One that concerns only a part of it has a `subject`. `onOverride` gets the conflicts.
 * Only its button overrides them, so that an impatient second Enter cannot.
 */
export function EditFailures({ failures = [], verb, onOverride }) {
  if (!failures.length) return null;
  const conflicts = failures.filter(isConflict);
  const distinct = failures.filter(
    ({ subject, message }, index) => subject || index === failures.findIndex((other) => other.message === message),
  );
  return html`<div class="edit-failures" role="alert">
    <div class="wrong" tabindex="0">
      ${distinct.map((failure) => html`<div>${failure.subject}${failure.subject && " "}${failureText(failure, verb)}</div>`)}
    </div>
    ${onOverride && conflicts.length > 0 && html`<button type="button" onClick=${() => onOverride(conflicts)}>${overrideLabel(conflicts)}</button>`}
  </div>`;
}
