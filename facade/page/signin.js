// Signing in and out.
import { useEffect, useRef, useState } from "preact/hooks";
import { session, signIn, signOut } from "./requests.js";
import { html } from "./elements.js";
import { forgetQueries } from "./search/recent-queries.js";

/** The first screen of a server that needs authentication. */
export function SignInView() {
  return html`<header><a class="name" href="./">Threefold</a></header><main><${SignIn} /></main>`;
}

/** The form. For a user who is signed in, `error` says why that is not enough. */
export function SignIn({ error }) {
  const input = useRef();
  const [failure, setFailure] = useState(session.link_error ?? session.proxy_error ?? session.account_error);
  useEffect(() => {
    if (session.name) return; // The focus would scroll the page away from what the user may read.
    forgetQueries(); // The sign-in has ended, and somebody else may be next.
    input.current.focus();
  }, []);
  function submit(event) {
    event.preventDefault();
    signIn(input.current.value).catch((refusal) => {
      setFailure(refusal.message);
      input.current.select();
    });
  }
  return html`<section class="signin">
    <h1>${session.name ? "Sign in with more permissions" : "Sign in"}</h1>
    ${session.name && html`<p>${error}</p>`}
    <form onSubmit=${submit}>
      <label>Token <input ref=${input} type="password" name="token" required autocomplete="current-password" /></label>
      ${failure && html`<p class="wrong" role="alert">Not signed in: ${failure}</p>`}
      <button>Sign in</button>
    </form>
    <p>No token yet? An operator can create one with <code>threefold tokens add NAME --scope edit</code></p>
    <p>You need the read scope to search, edit to change alerts, write to send messages, and admin to see the cluster.</p>
  </section>`;
}

/** The menu of a header that has no other one. It says who is signed in. */
export function Account() {
  if (!session.name) return null;
  return html`<button type="button" class="account-menu" popovertarget="account" aria-label="More">⋯</button>
    <div id="account" popover="auto"><${SignedIn} /></div>`;
}

/** Who is signed in, with the sign-out. A user of single sign-on signs out at the proxy. */
export function SignedIn() {
  const [failure, setFailure] = useState("");
  if (!session.name) return null;
  function leave() {
    forgetQueries(); // the next user of this browser must not see them
    signOut().catch((error) => setFailure(error.message));
  }
  return html`<div class="account">
    <span title=${`Signed in as ${session.name}`}>${session.name}</span>
    ${session.via === "cookie" && html`<button type="button" onClick=${leave}>Sign out</button>`}
    ${failure && html`<p class="wrong" role="alert">Not signed out: ${failure}</p>`}
  </div>`;
}
