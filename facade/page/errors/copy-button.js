// A button that copies a text, also on plain HTTP, where browsers do not offer the clipboard API.
import { useRef, useState } from "preact/hooks";
import { Dialog, html } from "../elements.js";

/** Copy a text with the older `copy` command, and return whether that worked. The focus stays where it is. */
function copyByCommand(text) {
  let isCopied = false;
  function supply(event) {
    event.clipboardData.setData("text/plain", text);
    event.preventDefault();
    isCopied = true;
  }
  // Safari runs the command only if something is selected.
  getSelection().selectAllChildren(document.querySelector("h1"));
  document.addEventListener("copy", supply);
  document.execCommand("copy");
  document.removeEventListener("copy", supply);
  getSelection().removeAllRanges();
  return isCopied;
}

async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    return copyByCommand(text);
  }
}

/** If the browser refuses both ways to copy, a dialog shows the text, already selected. */
export function CopyButton({ label, text }) {
  const [dialog, area] = [useRef(null), useRef(null)];
  const [copied, setCopied] = useState(null); // the text that was just copied
  async function click() {
    if (await copy(text)) return setCopied(text);
    area.current.value = text;
    dialog.current.showModal();
    return area.current.select();
  }
  return html`<button type="button" class="copy" aria-live="polite" onClick=${click} onBlur=${() => setCopied(null)}>${copied === text ? "Copied" : label}</button>
    <${Dialog} dialog=${dialog} title=${label}>
      <p>The browser does not allow this page to use the clipboard. The text is selected, so you can copy it yourself.</p>
      <textarea ref=${area} class="uncopied" readonly aria-label="The text to copy"></textarea>
    <//>`;
}
