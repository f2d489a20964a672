// The settings of a topic, a group or a node. Those that differ from the default come first.

import { call } from "../api.js";
import { bytes, duration } from "../format.js";
import { useResource } from "../resource.js";
import { html } from "../view.js";
import { Action } from "./dialog.js";
import { Field } from "./form.js";
import { Badge, Loaded, sentence } from "./status.js";
import { Table } from "./table.js";

function showValue({ name, value, sensitive }) {
  if (!value) return html`<span class="muted">${sensitive ? "hidden" : value === "" ? "empty" : "not set"}</span>`;
  const amount = Number(value);
  const readable = Number.isSafeInteger(amount) && amount >= 1000
    && (name.endsWith(".ms") ? duration(amount / 1000) : name.endsWith(".bytes") && bytes(amount));
  return html`<div class="row"><code>${value}</code><span class="muted">${readable}</span></div>`;
}

function Edit({ url, scope, setting: { name, value, source, sensitive, documentation } }) {
  const save = ({ value = null }) => call("PATCH", url, { [name]: value }).then(() => `Changed ${name}`);
  return html`
    ${source === scope && html`
      <${Action} label="Reset" title="Reset ${name}" kind="quiet" submit="Reset" onSubmit=${save}>
        <p>This removes the value that is set for the ${scope}, so the default applies again.</p>
      <//>`}
    <${Action} label="Edit" title="Edit ${name}" kind="quiet" submit="Save" onSubmit=${save}>
      <${Field} label="Value" name="value" type=${sensitive ? "password" : "text"} defaultValue=${value}
        help=${documentation && sentence(documentation)} />
      ${name.endsWith(".ms") && html`<small class="muted">Milliseconds, or a duration such as 90min or 7d.</small>`}
    <//>`;
}

/** `scope` is the `source` of the values that are set at `url`. `applies` selects settings by name. */
export function Settings({ url, scope, applies = () => true }) {
  const columns = [
    { title: "Setting", value: "name", kind: "name" },
    { title: "Value", value: "value", show: showValue, kind: "name" },
    {
      title: "Source",
      value: "source",
      show: ({ source }) => html`<${Badge} tone=${source === "default" ? "" : "info"}>${source}<//>`,
    },
    {
      title: "Actions",
      kind: "actions",
      show: (setting) => setting.read_only
        ? html`<span class="muted">read-only</span>`
        : html`<${Edit} ...${{ url, scope, setting }} />`,
    },
  ];
  const changedFirst = (a, b) => (a.source === "default") - (b.source === "default");
  const rows = (configs) => configs.filter(({ name }) => applies(name)).sort(changedFirst);
  return html`
    <${Loaded} resource=${useResource(url)}>
      ${({ configs }) => html`<${Table} label="settings" columns=${columns} rows=${rows(configs)} />`}
    <//>`;
}
