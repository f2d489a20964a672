// The form that writes a new record, or sends an existing one again.
//
// Text fields change line endings. The record is therefore kept as state instead of being read from the form, and
// parts that the user does not edit keep their exact bytes.

import { call, path } from "../api.js";
import { DialogButton, IfWritable, changed } from "../components/dialog.js";
import { Field, Form, Select, optionalNumber } from "../components/form.js";
import { Icon } from "../components/icon.js";
import { Notice } from "../components/status.js";
import { counted } from "../format.js";
import { useTask } from "../resource.js";
import { queryString } from "../router.js";
import { html, useRef, useState } from "../view.js";
import { NUMBER_FORMATS, content, withContent } from "./bytes.js";

const PLAIN_FORMATS = { utf8: "Text", base64: "Base64", null: "Null" };
const FORMATS = { ...PLAIN_FORMATS, auto: "Schema", ...NUMBER_FORMATS };
const PARTS = ["key", "value"];
const EDITABLE_LENGTH_MAX = 100_000;
const EDITABLE_HEADERS_MAX = 50;

const plainFormat = ({ text, binary }) => (text === null ? "null" : binary ? "base64" : "utf8");

const withLineFeeds = (text) => text.replace(/\r\n?/g, "\n");

/**
 * Applies an edit to `text`. A text field reports `edited` with only line feeds, so the part before and after the
 * change comes from `text`. New lines end like its first one.
 */
function applyEdit(text, edited) {
  if (!text?.includes("\r")) return edited;
  const characters = text.match(/\r\n|[^]/g);
  const before = withLineFeeds(text);
  const shorter = Math.min(before.length, edited.length);
  let [head, tail] = [0, 0];
  while (head < shorter && before[head] === edited[head]) head++;
  while (head + tail < shorter && before.at(-1 - tail) === edited.at(-1 - tail)) tail++;
  const typed = edited.slice(head, edited.length - tail).replaceAll("\n", text.match(/\r\n|\r|\n/)[0]);
  return characters.slice(0, head).join("") + typed + characters.slice(before.length - tail).join("");
}

/** Edits a text and its format. `onChange` gets the new text, and the format if the user has chosen one. */
function BytesField({ label, text, format, formats, rows = 1, help, onChange }) {
  const [tooLong] = useState(text?.length > EDITABLE_LENGTH_MAX);
  // The text returns when the user chooses another format after Null.
  const beforeNull = useRef(null);
  if (tooLong) return html`<p class="muted">${label}: too long to edit, and sent unchanged.</p>`;
  function onFormat({ target: { value } }) {
    onChange(value === "null" ? null : (text ?? beforeNull.current ?? ""), value);
    beforeNull.current = value === "null" ? text : null;
  }
  return html`
    <${Field} label=${label} as="textarea" rows=${rows} value=${withLineFeeds(text ?? "")} help=${help}
      placeholder=${text === null ? "null" : ""} onInput=${(event) => onChange(applyEdit(text, event.target.value))} />
    <${Select} label="Format" aria-label="Format of ${label}" options=${formats} value=${format}
      onChange=${onFormat} />`;
}

function HeaderValue({ header, onChange }) {
  const value = content(header, "value");
  const set = (text, format = plainFormat(value)) =>
    onChange(withContent(header, "value", { text, binary: text !== null && format === "base64" }));
  return html`
    <${BytesField} label="Header value" text=${value.text} format=${plainFormat(value)} formats=${PLAIN_FORMATS}
      onChange=${set} />`;
}

function Headers({ headers, onChange }) {
  if (headers.length > EDITABLE_HEADERS_MAX) {
    return html`<p class="muted">${counted(headers.length, "header")}: too many to edit, and sent unchanged.</p>`;
  }
  const row = (header, index) => html`
    <div class="fields" key="${index} of ${headers.length}">
      <${Field} label="Header name" value=${content(header, "key").text} disabled=${content(header, "key").binary}
        onInput=${(event) => onChange(headers.with(index, { ...header, key: event.target.value }))} />
      <${HeaderValue} header=${header} onChange=${(header) => onChange(headers.with(index, header))} />
      <button type="button" aria-label="Remove header" onClick=${() => onChange(headers.toSpliced(index, 1))}>
        <${Icon} name="close" />
      </button>
    </div>`;
  return html`
    ${headers.map(row)}
    <div>
      <button type="button" onClick=${() => onChange([...headers, { key: "", value: "", isNew: true }])}>
        <${Icon} name="add" />Add header
      </button>
    </div>`;
}

/** Returns the headers to send: without the rows that the user has added and left blank. */
function filledHeaders(headers) {
  const isUnnamed = (header) => header.isNew && !header.key.trim();
  if (headers.some((header) => isUnnamed(header) && content(header, "value").text)) {
    throw new Error("a header has a value, but no name");
  }
  return headers.filter((header) => !isUnnamed(header)).map(({ isNew, ...header }) => header);
}

/** Throws the error of a write without the number of the only record, and with the names of the form's fields. */
function inTermsOfForm(error) {
  error.message = error.message.replace(/^record 0: | of record 0\b/, "").replace(/^`(key|value)_base64`/, "a $1");
  throw error;
}

/** Returns the `parts` for which the registry has a subject of `topic`, or the `error` of the registry. */
const schemasOf = (topic) => call("GET", `../../subjects${queryString({ subjectPrefix: `${topic}-` })}`).then(
  (subjects) => ({ parts: PARTS.filter((name) => subjects.includes(`${topic}-${name}`)) }),
  (error) => ({ parts: [], error }),
);

/** Returns the key or value to edit: its `text`, and its `format` unless the topic decides that. */
function editable(record, name, shownAs) {
  const [{ text, binary }, decoded] = [content(record, name), record.decoded?.[name]];
  if (decoded && shownAs in NUMBER_FORMATS) return { text: decoded, format: shownAs };
  const hasSchemaHeader = record.headers.some(({ key }) => key === `__${name}_schema_id`);
  if (decoded && (binary || hasSchemaHeader)) return { text: decoded, format: "auto" };
  return { text, format: binary ? "base64" : shownAs in NUMBER_FORMATS && !text ? shownAs : undefined };
}

function ProduceForm({ topic: source, record, formats, close }) {
  const initial = (name) => editable(record, name, formats[`${name}_format`]);
  const [draft, setDraft] = useState(() =>
    ({ ...record, topic: source, key: initial("key"), value: initial("value") }));
  const [chosenPartition, setPartition] = useState(null);
  const [schemas, setSchemas] = useState({ parts: [] });
  const { headers } = draft;
  const topic = draft.topic.trim();
  useTask((signal) => schemasOf(topic).then((found) => signal.aborted || setSchemas(found)), [topic]);

  const isCopy = (name) => "offset" in record && !draft[name].edited;
  // The number of a partition only means something for the same key in the same topic.
  const partition = chosenPartition ?? (topic === source && isCopy("key") ? `${record.partition}` : "");
  const topicDecides = (name) =>
    draft[name].text !== null && !draft[name].format && !(isCopy(name) && topic === source);
  const formatOf = (name, { parts }) =>
    topicDecides(name) && parts.includes(name)
      ? "auto"
      : (draft[name].text !== null && draft[name].format) || plainFormat(draft[name]);

  async function send() {
    // The topic may have been typed only now. If the registry fails, the user must have seen the warning.
    const current = await schemasOf(topic);
    setSchemas(current);
    if (current.error && !schemas.error && PARTS.some(topicDecides)) throw current.error;
    const body = { records: [{ headers: filledHeaders(headers), partition: optionalNumber(partition) }] };
    for (const name of PARTS) {
      const [format, keepsBytes] = [formatOf(name, current), isCopy(name) && !topicDecides(name)];
      const bytes = keepsBytes ? content(record, name) : { text: draft[name].text, binary: format === "base64" };
      body.records[0] = withContent(body.records[0], name, bytes);
      if (!keepsBytes && !(format in PLAIN_FORMATS)) body[`${name}_format`] = format;
    }
    const { offsets: [written] } = await call("POST", path("topics", topic, "records"), body)
      .catch(inTermsOfForm);
    changed(`Written to ${topic}, partition ${written.partition}, offset ${written.offset}`);
    close();
  }
  function field(label, name, rows) {
    const format = formatOf(name, schemas);
    function set(typed, chosen) {
      // A key that was cleared is no key. An empty one would send all such records to one partition.
      const text = name === "key" && typed === "" && !chosen ? null : typed;
      const format = chosen === "null" ? undefined : (chosen ?? draft[name].format);
      const first = initial(name);
      const edited = text !== first.text || (format ?? "utf8") !== (first.format ?? "utf8");
      setDraft({ ...draft, [name]: { text, format, edited } });
    }
    const help = format === "auto" && (isCopy(name) && !topicDecides(name)
      ? "Keeps its bytes and its schema unless you edit it."
      : `Write JSON. It is encoded with the newest schema of ${topic}-${name}.`);
    return html`
      <div class="fields">
        <${BytesField} ...${{ label, format, rows, help }} text=${draft[name].text} formats=${FORMATS}
          onChange=${set} />
      </div>`;
  }
  return html`
    <${Form} submit="Send" onSubmit=${send} onCancel=${close}>
      ${schemas.error && html`
        <${Notice} tone="warn" title="cannot find out whether the topic has a schema">
          <p>${schemas.error.message}</p>
        <//>`}
      ${field("Key", "key")}
      ${field("Value", "value", 7)}
      <${Headers} headers=${headers} onChange=${(headers) => setDraft({ ...draft, headers })} />
      <div class="fields">
        <${Field} label="Topic" value=${draft.topic} required
          onInput=${(event) => setDraft({ ...draft, topic: event.target.value })} />
        <${Field} label="Partition" type="number" min="0" placeholder="By the key" value=${partition}
          onInput=${(event) => setPartition(event.target.value)} />
      </div>
    <//>`;
}

/** `formats` has the `key_format` and `value_format` in which the records are shown. */
export const Produce = ({ topic, record = { key: null, value: "", headers: [] }, formats = {}, ...button }) => html`
  <${IfWritable}>
    <${DialogButton} icon="send" ...${button}>
      ${(close) => html`<${ProduceForm} ...${{ topic, record, formats, close }} />`}
    <//>
  <//>`;
