// Asks for credentials until the server accepts them. Only the token is stored, and only for this tab.

import { call, token, tokenOfLink } from "../api.js";
import { Dialog } from "../components/dialog.js";
import { Choice, Field, Form } from "../components/form.js";
import { Icon } from "../components/icon.js";
import { Brand, Page } from "../components/layout.js";
import { Failure, Loading, Notice } from "../components/status.js";
import { toBase64 } from "../records/bytes.js";
import { sleep, useEventCount, useTask } from "../resource.js";
import { Session, emit, html, useState } from "../view.js";

const RETRY_SECONDS = 2;

// Why the user must log in again.
let note = null;

function takeTokenFromUrl() {
  const found = tokenOfLink(location.hash);
  if (!found) return;
  token.set(found);
  history.replaceState(null, "", "#/");
  emit("credentials");
}
takeTokenFromUrl();
addEventListener("hashchange", takeTokenFromUrl);

/** Shows the login with a note, after the server has ended the session. */
export function askForLogin(text) {
  note = text;
  token.clear();
  emit("credentials");
}

async function logOut() {
  await call("DELETE", "session").catch((error) => {
    // The session has ended already.
    if (error.status !== 401) throw error;
  });
  token.clear();
  location.reload();
}

/** Its child is a function that gets the button. The dialog is outside of it, because the sidebar is always dark. */
export function LogOut({ children }) {
  const [error, setError] = useState(null);
  const failure = (close) => html`
    <${Form} submit="Try again" onSubmit=${logOut} onCancel=${close}>
      <p>The server has not ended your session, so it is still valid: ${error.message}.</p>
      <p>If you close this tab, the browser forgets it.</p>
    <//>`;
  const button = token.get() && html`
    <button title="Log out" aria-label="Log out" onClick=${() => logOut().catch(setError)}>
      <${Icon} name="leave" />
    </button>`;
  return html`
    ${children(button)}
    ${error && html`<${Dialog} title="You are still logged in" onClose=${() => setError(null)}>${failure}<//>`}`;
}

function LoginForm() {
  const [method, setMethod] = useState("Password");
  async function logIn({ user, password, bearer }) {
    const Authorization = bearer ? `Bearer ${bearer.trim()}` : `Basic ${toBase64(`${user}:${password}`)}`;
    token.clear();
    token.set((await call("POST", "session", undefined, { headers: { Authorization } })).token);
    // Reloading drops the samples that were taken for the previous user.
    location.reload();
  }
  return html`
    <${Page} title="Log in" subtitle="Use the credentials of your Kafka user.">
      ${note && html`<${Notice} tone="info">${note}<//>`}
      <${Choice} label="Method" options=${["Password", "OAuth"]} value=${method} onChange=${setMethod} />
      <${Form} key=${method} submit="Log in" onSubmit=${logIn}>
        ${method === "OAuth" ? html`<${Field} label="Access token" name="bearer" type="password" required />` : html`
          <${Field} label="User" name="user" autocomplete="username" required />
          <${Field} label="Password" name="password" type="password" autocomplete="current-password" required />`}
      <//>
    <//>`;
}

function TokenForm() {
  async function open({ text }) {
    const value = tokenOfLink(text) ?? text.trim();
    if (!/^[!-~]+$/.test(value)) throw new Error("this is neither a link with a token nor a token");
    await call("GET", "session", undefined, { headers: { "Headwater-Token": value } });
    token.set(value);
    emit("credentials");
  }
  return html`
    <${Page} title="Enter the token" subtitle="Paste the link that was shown when this console started.">
      <${Form} submit="Open" onSubmit=${open}>
        <${Field} label="Link or token" name="text" type="password" required />
      <//>
    <//>`;
}

const Unavailable = ({ error }) => html`
  <${Page} title="Not available" subtitle="This page keeps trying."><${Failure} error=${error} /><//>`;

const FORMS = { LOGIN_REQUIRED: LoginForm, LOGIN_FAILED: LoginForm, TOKEN_REQUIRED: TokenForm };

/** Shows its children, and gives them the `Session`, while the server accepts the caller. */
export function RequireLogin({ children }) {
  const [{ session, error }, setState] = useState({});
  useTask(async (signal) => {
    while (!signal.aborted) {
      const result = await call("GET", "session").then((session) => ({ session }), (error) => ({ error }));
      if (!signal.aborted) setState(result);
      if (result.session || FORMS[result.error.code]) return;
      await sleep(RETRY_SECONDS);
    }
  }, [useEventCount("credentials")]);
  if (session) return html`<${Session.Provider} value=${session}>${children}<//>`;
  if (!error) return html`<${Loading} />`;
  return html`
    <main class="login">
      <${Brand} />
      <div class="card stack"><${FORMS[error.code] ?? Unavailable} error=${error} /></div>
    </main>`;
}
