// Labelled controls, and forms that show the error of their call.

import { replaceQuery, route } from "../router.js";
import { emit, html, useId, useState } from "../view.js";
import { Icon } from "./icon.js";
import { Failure } from "./status.js";

export const fieldsOf = (form) => Object.fromEntries(new FormData(form));
export const optionalNumber = (text) => (text === "" ? null : Number(text));

/** An input, or the element `as`, with a label and optional `help`. */
export function Field({ label, help, as = "input", children, ...properties }) {
  const id = useId();
  return html`
    <div class="field">
      <label for=${id}>${label}</label>
      <${as} id=${id} autocomplete="off" spellcheck=${false} aria-describedby=${help && `${id}-help`} ...${properties}>
        ${children}
      <//>
      ${help && html`<small id="${id}-help" class="muted">${help}</small>`}
    </div>`;
}

/** `options` is a list of values, or has labels by value. */
export function Select({ options, ...properties }) {
  const entries = Array.isArray(options) ? options.map((value) => [value, value]) : Object.entries(options);
  return html`
    <${Field} as="select" ...${properties}>
      ${entries.map(([value, label]) => html`<option key=${value} value=${value}>${label}</option>`)}
    <//>`;
}

export const PartitionsField = (properties) => html`
  <${Field} label="Partitions" name="partitions" placeholder="All" pattern="[0-9]+(,[0-9]+)*"
    title="Numbers separated by commas, such as 0,2" ...${properties} />`;

const OFFSET_PATTERN = String.raw`\s*(-?\d+|earliest|latest|(\{\}|\d+:\d+(,\s*\d+:\d+)*)(@\S+)?)\s*`;

/** Asks for a local time if `kind` is `time`, and for an offset if it is `offset`. `isEnd` makes it exclusive. */
export const PositionField = ({ kind, isEnd, ...properties }) => html`
  ${kind === "time" && html`
    <${Field} label=${isEnd ? "Before local time" : "Local time"} name="at" type="datetime-local" step="1" required
      ...${properties} />`}
  ${kind === "offset" && html`
    <${Field} label=${isEnd ? "Before offset" : "Offset"} name="at" placeholder="17, -5 or 0:17,1:4" required
      pattern=${OFFSET_PATTERN} title="Digits without separators, such as 1000, or offsets by partition like 0:17,1:4"
      ...${properties} />`}`;

/** Returns the value of a `PositionField` as the API takes it. */
export const position = (kind, at) => (kind === "time" ? new Date(at).toISOString() : at.trim());

/** A checkbox for a query parameter of the route. */
export const QueryToggle = ({ name, value = "yes", children }) => html`
  <label class="toggle">
    <input type="checkbox" checked=${route().query[name] === value}
      onChange=${(event) => replaceQuery({ [name]: event.target.checked ? value : null })} />
    ${children}
  </label>`;

/** Buttons of which one is pressed. */
export const Choice = ({ label, options, value, onChange }) => html`
  <div class="choice" role="group" aria-label=${label}>
    ${options.map((option) => html`
      <button type="button" aria-pressed=${option === value} onClick=${() => onChange(option)}>${option}</button>`)}
  </div>`;

export function Copy({ text, children = "Copy" }) {
  const [result, setResult] = useState(null);
  async function copy() {
    try {
      await navigator.clipboard.writeText(text);
      setResult("Copied");
    } catch {
      setResult("The browser does not allow copying");
    }
  }
  return html`
    <button type="button" aria-live="polite" onClick=${copy} onBlur=${() => setResult(null)}>
      <${Icon} name="copy" />${result ?? children}
    </button>`;
}

/** Calls `onSubmit` with the values of the named fields, once at a time. `submit` is the label of the button. */
export function Form({ submit, danger, onSubmit, onCancel, children }) {
  const [{ busy, error }, setState] = useState({});
  async function run(event) {
    event.preventDefault();
    if (busy) return;
    setState({ busy: true });
    try {
      await onSubmit(fieldsOf(event.target));
      setState({});
    } catch (error) {
      setState({ error });
      // The user has closed the dialog while the call ran.
      if (!event.target.isConnected) emit("toast", `Failed: ${error.message}`);
    }
  }
  return html`
    <form class="stack" onSubmit=${run}>
      ${children}
      <${Failure} error=${error} />
      <div class="row end">
        ${onCancel && html`<button type="button" onClick=${onCancel}>Cancel</button>`}
        <button class="primary ${danger ? "danger" : ""}" aria-disabled=${busy}>
          ${busy && html`<i class="spinner" />`}${submit}
        </button>
      </div>
    </form>`;
}
