// The form that saves the selected records as a file.

import { download, path } from "../api.js";
import { DialogButton } from "../components/dialog.js";
import { Form, Select } from "../components/form.js";
import { Notice, sentence } from "../components/status.js";
import { bytes, localTime } from "../format.js";
import { useTask } from "../resource.js";
import { emit, html, useRef, useState } from "../view.js";
import { content } from "./bytes.js";
import { scanSelection, tableOptions } from "./table.js";

const FORMATS = { parquet: "Parquet", csv: "CSV", jsonl: "JSON Lines", arrow: "Arrow stream" };
const VALUES = { decoded: "A column per field", bytes: "One column, not decoded" };
const ENCODINGS = { utf8: "Text", base64: "Base64, for binary data" };
const EXACT_TEXT = { false: "Escape for spreadsheets", true: "Exact text" };
const PLACES = { key: "keys", value: "values", headers: "headers" };

/** Returns whether the file would have bytes of this record that are not text. */
const hasBinary = (record, isDecoded) =>
  ["key", "value"].some((name) => content(record, name).binary && !(isDecoded && record.decoded?.[name]))
  || record.headers.some((header) => content(header, "value").binary);

const place = (position) =>
  (/^\d{4}-.*Z$/.test(position) ? localTime(Date.parse(position)).slice(0, 19) : position.replace(/(?<=.)@.*/, ""));

function Summary({ selection: { partitions, start, end, search, search_in, filter }, isTail }) {
  const from = !start || start === "earliest" ? "the beginning" : place(start);
  const range = `${partitions ? `partitions ${partitions}` : "all partitions"}, from ${from}`;
  return html`
    <p>
      ${isTail
        ? "The file has all records that the tail has received"
        : `The file has the records of all pages: ${range} to ${end ? `before ${place(end)}` : "the current end"}`}
      ${search && html`, whose ${PLACES[search_in] ?? "keys, values or headers"} contain <code>${search}</code>`}
      ${filter && html`, where <code>${filter}</code>`}.
    </p>`;
}

function DownloadForm({ topic, shown, close }) {
  const [view] = useState(shown);
  const [format, setFormat] = useState("parquet");
  const [values, setValues] = useState("decoded");
  const [chosenEncoding, setEncoding] = useState(null);
  const [{ received, warnings }, setState] = useState({});
  const closing = useRef();
  useTask((signal) => (closing.current = signal), []);
  const isBinary = view.records.some((record) => hasBinary(record, values === "decoded"));
  const encoding = chosenEncoding ?? (isBinary ? "base64" : "utf8");

  async function save({ exact_text }) {
    const signal = closing.current;
    const name = `${topic}.${format}`;
    setState({ received: 0 });
    try {
      const options = values === "decoded"
        ? await tableOptions(topic, view, signal)
        : { ...(await scanSelection(topic, view.selection, signal)), value_format: "bytes" };
      options.value_format ??= "auto";
      const onProgress = (received) => setState({ received });
      const url = path("topics", topic, `records.${format}`);
      const warnings = await download(name, url, { ...options, encoding, exact_text }, { signal, onProgress });
      setState({ warnings });
      if (warnings.length) return;
      emit("toast", `Saved ${name}`);
      close();
    } catch (error) {
      setState({});
      if (signal.aborted) return emit("toast", "The download was cancelled");
      throw Object.assign(error, { message: `no file was saved: ${error.message}` });
    }
  }
  return html`
    <${Form} submit="Download" onSubmit=${save} onCancel=${close}>
      <${Summary} ...${view} />
      <div class="fields">
        <${Select} label="Format" options=${FORMATS} onChange=${(event) => setFormat(event.target.value)} />
        ${!view.selection.value_format && html`
          <${Select} label="Values" options=${VALUES} onChange=${(event) => setValues(event.target.value)} />`}
      </div>
      ${["csv", "jsonl"].includes(format) && html`
        <div class="fields">
          <${Select} label="Bytes" options=${ENCODINGS} value=${encoding}
            onChange=${(event) => setEncoding(event.target.value)} />
          ${format === "csv" && html`<${Select} label="Formulas" name="exact_text" options=${EXACT_TEXT} />`}
        </div>`}
      ${received >= 0 && html`
        <p class="muted">${received ? `${bytes(received)} received` : "Reading"}. Keep this dialog open.</p>`}
      ${warnings?.length > 0 && html`
        <${Notice} tone="warn" title="The file was saved, with warnings">
          ${warnings.map((text) => html`<p>${sentence(text)}</p>`)}
        <//>`}
    <//>`;
}

/** `shown` returns the `selection` and the `records` on the screen. */
export const Download = (properties) => html`
  <${DialogButton} label="Download" icon="download">
    ${(close) => html`<${DownloadForm} ...${properties} close=${close} />`}
  <//>`;
