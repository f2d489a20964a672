// Modal dialogs. The `dialog` element keeps the focus inside, closes on Escape, and then restores the focus.

import { call } from "../api.js";
import { Session, emit, html, useContext, useId, useLayoutEffect, useRef, useState } from "../view.js";
import { Field, Form } from "./form.js";
import { Icon } from "./icon.js";

/** Its child is a function that gets `close` and returns the content. */
export function Dialog({ title, drawer, onClose, children }) {
  const [dialog, id] = [useRef(), useId()];
  const close = () => dialog.current?.close();
  useLayoutEffect(() => {
    dialog.current.showModal();
    dialog.current.querySelector("input, select, textarea")?.focus();
  }, []);
  return html`
    <dialog ref=${dialog} class=${drawer && "drawer"} closedby=${drawer ? "any" : "closerequest"} aria-labelledby=${id}
      onClose=${onClose}>
      <div class="bar">
        <h2 id=${id}>${title}</h2>
        <button class="quiet" aria-label="Close" onClick=${close}><${Icon} name="close" /></button>
      </div>
      <div class="stack">${children(close)}</div>
    </dialog>`;
}

/** A button that opens a `Dialog`. `kind` is its CSS class. */
export function DialogButton({ label, title = label, icon, kind, children }) {
  const [open, setOpen] = useState(false);
  return html`
    <button class=${kind} aria-label=${title} onClick=${() => setOpen(true)}><${Icon} name=${icon} />${label}</button>
    ${open && html`<${Dialog} title=${title} onClose=${() => setOpen(false)}>${children}<//>`}`;
}

/** Confirms a change to the user, and reloads the data of the page. */
export function changed(message) {
  emit("toast", message);
  emit("refresh");
}

/** Shows its children unless the server is read-only. */
export const IfWritable = ({ children }) => !useContext(Session).read_only && children;

/** A button that opens a form. `onSubmit` makes a change, and returns a message that confirms it. */
export function Action({ submit, danger, onSubmit, children, ...button }) {
  const form = (close) => html`
    <${Form} submit=${submit} danger=${danger} onCancel=${close}
      onSubmit=${(fields) => onSubmit(fields).then(changed).then(close)}>${children}<//>`;
  return html`<${IfWritable}><${DialogButton} ...${button}>${form}<//><//>`;
}

/** Deletes `url()` after a confirmation, and then opens the route `next`. The user must type `confirm` if it is set. */
export function Delete({ what, url, confirm, next, kind = "quiet", warning, children }) {
  async function remove({ typed }) {
    if (typed !== confirm) throw new Error(`type \`${confirm}\` to confirm`);
    await call("DELETE", url());
    if (next) {
      history.replaceState(null, "", next);
      // Leaves at once, so that the page does not reload what it has deleted.
      emit("hashchange");
    }
    return `Deleted ${what}`;
  }
  return html`
    <${Action} label="Delete" title="Delete ${what}" kind="danger ${kind}" submit="Delete" danger onSubmit=${remove}>
      <p>${children}</p>
      ${warning}
      ${confirm && html`<${Field} label="Type the name to confirm" name="typed" required />`}
    <//>`;
}
