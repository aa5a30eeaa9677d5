// The ways to get messages into the log: a form, curl and the collector.
import { useRef, useState } from "preact/hooks";
import { mayWrite, needsToken } from "../requests.js";
import { failureText, write } from "../writes.js";
import { html } from "../elements.js";
import { curl, shellWord } from "../format.js";

/** What an empty log shows. */
export function Connect({ topic }) {
  const server = new URL(".", location.href).href.slice(0, -1);
  const options = `--url ${shellWord(server)}${topic && ` --topic ${shellWord(topic)}`}`;
  return html`<section class="empty connect">
    <h1>No messages yet</h1>
    <p>Connect a log, and its messages appear here at once.${needsToken() && " Set FACADE_TOKEN to a token with the write scope first."}</p>
    <h2>A Linux machine</h2>
    <${Command} label="Ship a machine" text=${`threefold collect ${options} --journal '/var/log/*.log'`} />
    <p>Add <code>--docker</code> for its containers.</p>
    <h2>A program's output</h2>
    <${Command} label="Ship a program's output" text=${`./my-app 2>&1 | threefold send ${options} --parse`} />
    <p>Fluent Bit, Vector, OpenTelemetry and Loki clients can send to the <a href="api">HTTP API</a>.</p>
    ${mayWrite() && html`<h2>One message</h2><${Send} topic=${topic} />`}
  </section>`;
}

export function Send({ topic }) {
  const path = topic ? `v1/messages?${new URLSearchParams({ topic })}` : "v1/messages";
  const [text, setText] = useState("");
  const [result, setResult] = useState("");
  async function send(event) {
    event.preventDefault();
    try {
      const { answer } = await write("POST", path, { body: { msg: text } });
      setResult(`stored as ${answer.id}`);
      setText("");
    } catch (error) {
      setResult(failureText(error, "stored"));
    }
  }
  return html`<div class="send">
    <form onSubmit=${send}>
      <label>Message${topic && ` to ${topic}`} <input name="msg" required autocomplete="off" value=${text} onInput=${(event) => setText(event.target.value)} /></label>
      <button>Send</button>
    </form>
    <p>The same in a terminal:</p>
    <${Command} label="The same with curl" text=${curl(new URL(path, location.href).href, text || "hi", needsToken())} />
    <p role="status">${result}</p>
  </div>`;
}

export function Command({ label, text }) {
  const code = useRef(null);
  const [result, setResult] = useState("");
  async function copy() {
    try {
      await navigator.clipboard.writeText(text);
      setResult("Copied");
    } catch {
      getSelection().selectAllChildren(code.current); // browsers allow the clipboard only with https
      setResult("Press Ctrl+C");
    }
  }
  return html`<div class="command" role="group" aria-label=${label}>
    <pre><code ref=${code}>${text}</code></pre>
    <button type="button" aria-live="polite" onClick=${copy} onBlur=${() => setResult("")}>${result || "Copy"}</button>
  </div>`;
}
