// The form that saves the selected range of a topic as a file.

import { download, path } from "../api.js";
import { DialogButton } from "../components/dialog.js";
import { Form, Select } from "../components/form.js";
import { Notice } from "../components/status.js";
import { html, useState } from "../view.js";

const FORMATS = { parquet: "Parquet", csv: "CSV", jsonl: "JSON Lines", arrow: "Arrow stream" };
const ENCODINGS = { utf8: "Text", base64: "Base64, for binary data" };
const EXACT_TEXT = { false: "Begin with an apostrophe, for spreadsheets", true: "Exact text" };

function DownloadForm({ topic, selection, close }) {
  const { partitions, start, isolation_level, search, filter, key_format, value_format = "auto" } = selection;
  const values = { "": "One column", [value_format]: "A column per field" };
  const [format, setFormat] = useState("parquet");
  const [warning, setWarning] = useState(null);
  async function save(fields) {
    const url = path("topics", topic, `records.${format}`);
    const { warning } = await download(url, { partitions, start, isolation_level, key_format, ...fields });
    if (warning) setWarning(warning);
    else close();
  }
  return html`
    <${Form} submit="Download" onSubmit=${save} onCancel=${close}>
      <p>
        The file has the records of ${partitions ? `the partitions ${partitions}` : "all partitions"},
        from ${start ?? "the beginning"} to the end.
      </p>
      ${(search || filter) && html`<${Notice} tone="info">The search and the filter do not apply to the file.<//>`}
      <div class="fields">
        <${Select} label="Format" options=${FORMATS} onChange=${(event) => setFormat(event.target.value)} />
        <${Select} label="Values" name="value_format" options=${values} />
        ${["csv", "jsonl"].includes(format) && html`<${Select} label="Bytes" name="encoding" options=${ENCODINGS} />`}
        ${format === "csv" && html`<${Select} label="Formulas" name="exact_text" options=${EXACT_TEXT} />`}
      </div>
      ${warning && html`<${Notice} tone="warn" title="The download has started with a warning"><p>${warning}</p><//>`}
    <//>`;
}

export const Download = (properties) => html`
  <${DialogButton} label="Download" icon="download">
    ${(close) => html`<${DownloadForm} ...${properties} close=${close} />`}
  <//>`;
