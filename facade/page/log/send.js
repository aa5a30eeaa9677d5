// The form that sends a message, and the same with curl.
import { useRef, useState } from "preact/hooks";
import { hasToken, jsonOf } from "./access.js";
import { html } from "./elements.js";
import { curl } from "./format.js";

export function Send({ topic }) {
  const path = topic ? `v1/messages?${new URLSearchParams({ topic })}` : "v1/messages";
  const [text, setText] = useState("");
  const [result, setResult] = useState("");
  const line = useRef(null);
  async function send(event) {
    event.preventDefault();
    try {
      const stored = await jsonOf(path, {
        method: "POST",
        headers: { "Content-Type": "application/json" },
        body: JSON.stringify({ msg: text }),
      });
      setResult(`stored as ${stored.id}`);
      setText("");
    } catch (error) {
      setResult(`not stored: ${error.message}`);
    }
  }
  async function copy() {
    try {
      await navigator.clipboard.writeText(line.current.textContent);
      setResult("copied");
    } catch {
      getSelection().selectAllChildren(line.current); // browsers allow the clipboard only with https
      setResult("selected: copy it with your keyboard");
    }
  }
  return html`<div class="send">
    <form onSubmit=${send}>
      <label>Message${topic && ` to ${topic}`} <input name="msg" required autocomplete="off" value=${text} onInput=${(event) => setText(event.target.value)} /></label>
      <button>Send</button>
    </form>
    <p>The same in a terminal:</p>
    <div class="command">
      <pre tabindex="0" aria-label="The same with curl"><code ref=${line}>${curl(new URL(path, location.href).href, text || "hi", hasToken())}</code></pre>
      <button type="button" onClick=${copy}>Copy</button>
    </div>
    <p role="status">${result}</p>
  </div>`;
}
