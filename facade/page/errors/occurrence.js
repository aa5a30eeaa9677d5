// The part of an error's page that shows one of its messages, with the buttons that step through the others.
import { html } from "../elements.js";
import { full, moment, number, visible } from "../format.js";
import { isEscapedTrace, linesOf, Text } from "../log/highlighted-text.js";
import { fieldsOf } from "../log/message-row.js";
import { ShortValue } from "./short-value.js";
import { StackTrace } from "./stack-trace.js";

const VALUES = ["service", "environment", "release", "host", "user", "status", "trace"];
const LONG_FIELD = 1000; // If a field has more characters, the list of fields is folded at first.

const StoredText = ({ text, message }) =>
  html`<bdi><${Text} lines=${linesOf(text, [], isEscapedTrace(text, message))} /></bdi>`;

/** Return what the program logged with an exception, such as "Checkout failed"; "" if it logged only the trace. */
function introductionOf(text, stack) {
  const [firstLine] = text.trim().split("\n", 1);
  const repeatsTrace = stack.exceptions.some(({ type, message }) =>
    [`${type}: ${message}`, message].includes(firstLine),
  );
  if (stack.field) return repeatsTrace && text === firstLine ? "" : text;
  return repeatsTrace || firstLine.startsWith("Traceback (") || !text.trim().includes("\n") ? "" : firstLine;
}

/** `onShow` is called with the id of another occurrence, or with null for the newest one. */
export function Occurrence({ occurrence, onShow }) {
  const { message, values, stack, older, newer, is_newest: isNewest, shortened } = occurrence;
  const text = message.text ?? message.msg;
  const hasStack = stack?.exceptions.length > 0;
  const logged = hasStack ? introductionOf(text, stack) : text;
  const fields = fieldsOf(message);
  // A disabled button would lose the keyboard's focus at the last occurrence.
  const step = (label, id, isPossible) =>
    html`<button type="button" data-repeats aria-disabled=${!isPossible} onClick=${() => isPossible && onShow(id)}>${label}</button>`;
  return html`<section class="card occurrence" aria-labelledby="occurrence-title">
    <div class="card-title">
      <h2 id="occurrence-title">${isNewest ? "Newest occurrence" : "Occurrence"}</h2>
      <p aria-live="polite"><time datetime=${message.time} title=${full(message.time)}>${moment(message.time, true)}</time></p>
      <div class="steps" role="group" aria-label="Other occurrences">
        ${step("Older", older, older)}${step("Newer", newer, newer)}${step("Newest", null, !isNewest)}
      </div>
    </div>
    <div key=${message.id} class="card-body">
      ${shortened.length > 0 && html`<p class="notice">This event was shortened to fit. It has lost some of: ${visible(shortened.join(", "))}.</p>`}
      ${logged && html`<pre class="logged"><${StoredText} text=${logged} message=${message} /></pre>`}
      ${hasStack && html`<${StackTrace} stack=${stack} />`}
      <dl class="tags">${VALUES.map((name) => values[name] && html`<div><dt>${name}</dt><dd><${ShortValue} value=${values[name]} /></dd></div>`)}</dl>
      ${hasStack && stack.text && html`<details><summary>${"sentry.fingerprint" in (message.fields ?? {}) ? "The trace as text" : "The trace as it was logged"}</summary><pre><${StoredText} text=${stack.field ? stack.text : text} message=${message} /></pre></details>`}
      ${
        fields.length > 0 &&
        html`<details open=${!hasStack && fields.every(({ value }) => value.length <= LONG_FIELD)}>
        <summary>${number(fields.length)} ${fields.length === 1 ? "field" : "fields"}</summary>
        <dl class="fields">${fields.map(({ name, value }) => html`<div><dt><bdi>${visible(name)}</bdi></dt><dd><${StoredText} text=${value} message=${message} /></dd></div>`)}</dl>
      </details>`
      }
    </div>
  </section>`;
}
