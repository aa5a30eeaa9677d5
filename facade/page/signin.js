// Asks for a token.
import { useState } from "preact/hooks";
import { signIn } from "./access.js";
import { html } from "./elements.js";

export function SignIn({ error }) {
  const [token, setToken] = useState("");
  function enter(event) {
    event.preventDefault();
    signIn(token);
  }
  return html`<section class="empty">
    <h1>Sign in</h1>
    <p class="wrong">${error}</p>
    <form onSubmit=${enter}>
      <label>Token <input type="password" name="token" required autocomplete="current-password" value=${token} onInput=${(event) => setToken(event.target.value)} /></label>
      <button>Sign in</button>
    </form>
    <p>The token needs the scope read to see messages, write to send them, and admin to see the cluster status and change alerts.</p>
  </section>`;
}
