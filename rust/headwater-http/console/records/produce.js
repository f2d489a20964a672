// The form that writes a new record, or sends an existing one again.
//
// Text fields change line endings. The record is therefore kept as state instead of being read from the form, and
// parts that the user does not edit keep their exact bytes.

import { call, path } from "../api.js";
import { DialogButton, changed } from "../components/dialog.js";
import { Field, Form, Select, optionalNumber } from "../components/form.js";
import { Icon } from "../components/icon.js";
import { counted } from "../format.js";
import { html, useState } from "../view.js";
import { content, withContent } from "./bytes.js";

const FORMATS = { utf8: "Text", base64: "Base64", null: "Null" };
const EDITABLE_LENGTH_MAX = 100_000;
const EDITABLE_HEADERS_MAX = 50;

/** Edits the field `name` of `owner`, and its encoding. */
function BytesField({ label, owner, name, rows = 1, onChange }) {
  const { text, binary } = content(owner, name);
  const [tooLong] = useState(text?.length > EDITABLE_LENGTH_MAX);
  if (tooLong) return html`<p class="muted">${label}: too long to edit, and sent unchanged.</p>`;
  const set = (text, binary) => onChange(withContent(owner, name, { text, binary }));
  return html`
    <${Field} label=${label} as="textarea" rows=${rows} value=${text ?? ""} placeholder=${text === null ? "null" : ""}
      onInput=${(event) => set(event.target.value, binary)} />
    <${Select} label="Format" aria-label="Format of ${label}" options=${FORMATS}
      value=${text === null ? "null" : binary ? "base64" : "utf8"}
      onChange=${({ target: { value } }) => (value === "null" ? set(null) : set(text ?? "", value === "base64"))} />`;
}

function Headers({ headers, onChange }) {
  if (headers.length > EDITABLE_HEADERS_MAX) {
    return html`<p class="muted">${counted(headers.length, "header")}: too many to edit, and sent unchanged.</p>`;
  }
  const row = (header, index) => html`
    <div class="fields" key="${index} of ${headers.length}">
      <${Field} label="Header name" value=${content(header, "key").text} disabled=${content(header, "key").binary}
        onInput=${(event) => onChange(headers.with(index, { ...header, key: event.target.value }))} />
      <${BytesField} label="Header value" owner=${header} name="value"
        onChange=${(header) => onChange(headers.with(index, header))} />
      <button type="button" aria-label="Remove header" onClick=${() => onChange(headers.toSpliced(index, 1))}>
        <${Icon} name="close" />
      </button>
    </div>`;
  return html`
    ${headers.map(row)}
    <div>
      <button type="button" onClick=${() => onChange([...headers, { key: "", value: "" }])}>
        <${Icon} name="add" />Add header
      </button>
    </div>`;
}

function ProduceForm({ topic, record: { partition, offset, timestamp, decoded, ...initial }, close }) {
  const [draft, setDraft] = useState(initial);
  async function send(fields) {
    const records = [{ ...draft, partition: optionalNumber(fields.partition) }];
    const { offsets: [written] } = await call("POST", path("topics", fields.topic, "records"), { records });
    changed(`Written to ${fields.topic}, partition ${written.partition}, offset ${written.offset}`);
    close();
  }
  return html`
    <${Form} submit="Send" onSubmit=${send} onCancel=${close}>
      <div class="fields"><${BytesField} label="Key" owner=${draft} name="key" onChange=${setDraft} /></div>
      <div class="fields">
        <${BytesField} label="Value" owner=${draft} name="value" rows="7" onChange=${setDraft} />
      </div>
      <${Headers} headers=${draft.headers} onChange=${(headers) => setDraft({ ...draft, headers })} />
      <div class="fields">
        <${Field} label="Topic" name="topic" defaultValue=${topic} required />
        <${Field} label="Partition" name="partition" type="number" min="0" placeholder="By the key"
          defaultValue=${partition} />
      </div>
    <//>`;
}

export const Produce = ({ topic, record = { key: null, value: "", headers: [] }, ...button }) => html`
  <${DialogButton} icon="send" ...${button}>${(close) => html`<${ProduceForm} ...${{ topic, record, close }} />`}<//>`;
