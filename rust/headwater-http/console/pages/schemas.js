// The subjects of the schema registry, their versions, and the differences between two of them.

import { call, path } from "../api.js";
import { Action, Delete } from "../components/dialog.js";
import { Copy, Field, Select } from "../components/form.js";
import { Card, Figures, Page } from "../components/layout.js";
import { Loaded } from "../components/status.js";
import { Table } from "../components/table.js";
import { entriesOf } from "../records/json.js";
import { useResource } from "../resource.js";
import { link, replaceQuery, route } from "../router.js";
import { html, useMemo } from "../view.js";

const FORMATS = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };
const LEVELS = ["BACKWARD", "FORWARD", "FULL"].flatMap((level) => [level, `${level}_TRANSITIVE`]).concat("NONE");
// Above this product of the numbers of lines, lines are compared in order, without looking ahead.
const DIFF_CELLS_MAX = 16_000_000;
const INLINE_LENGTH_MAX = 80;

// The registry is at the top level of the server, not below `api/v1/`.
const at = (...segments) => `../../${path(...segments)}`;
const formatOf = ({ schemaType = "AVRO" }) => FORMATS[schemaType];
const subjectLink = ({ subject }) => html`<a href=${link("schemas", subject)}>${subject}</a>`;

const COLUMNS = [
  { title: "Subject", value: "subject", kind: "name", show: subjectLink },
  { title: "Format", value: formatOf },
  { title: "Newest version", value: "version", format: String },
  { title: "Id", value: "id", format: String },
];

/** Indents JSON text. `JSON.parse` would round large numbers. */
function indented(json, margin = "") {
  if (!/^[[{]\s*[^\]}\s]/.test(json) || (margin.length > 2 && json.length <= INLINE_LENGTH_MAX)) return json;
  const lines = entriesOf(json).map(([name, value]) =>
    `${margin}  ${json[0] === "{" ? `${JSON.stringify(name)}: ` : ""}${indented(value, `${margin}  `)}`);
  return `${json[0]}\n${lines.join(",\n")}\n${margin}${json.at(-1)}`;
}

const textOf = ({ schema }) => indented(schema.trim());
const linesOf = (version) => (version.references ?? [])
  .map((to) => `// ${to.name} is version ${to.version} of ${to.subject}`)
  .concat(textOf(version).split("\n"));

/** Returns `[element, line]` pairs, by the longest common subsequence. A comma at the end is not a difference. */
function differences(before, after) {
  const [old, now] = [before, after].map((lines) => lines.map((line) => line.replace(/,$/, "")));
  const width = now.length + 1;
  const common = new Uint16Array(old.length * width <= DIFF_CELLS_MAX ? (old.length + 1) * width : 0);
  const length = (i, j) => common[i * width + j];
  for (let i = common.length ? old.length - 1 : -1; i >= 0; i--) {
    for (let j = now.length - 1; j >= 0; j--) {
      common[i * width + j] =
        old[i] === now[j] ? length(i + 1, j + 1) + 1 : Math.max(length(i + 1, j), length(i, j + 1));
    }
  }
  const lines = [];
  for (let i = 0, j = 0; i < old.length || j < now.length;) {
    const removed = j === now.length || (i < old.length && length(i + 1, j) >= length(i, j + 1));
    const element = old[i] === now[j] ? "span" : removed ? "del" : "ins";
    lines.push([element, element === "del" ? before[i] : after[j]]);
    if (element !== "ins") i++;
    if (element !== "del") j++;
  }
  return lines;
}

function Differences({ before, after }) {
  const lines = useMemo(() => differences(linesOf(before), linesOf(after)), [before.id, after.id]);
  return html`<div class="code diff">${lines.map(([element, line]) => html`<${element}>${line}<//>`)}</div>`;
}

/** Puts the reasons of the registry first, and leaves out the old schema that it quotes after them. */
function explainIncompatible(error) {
  const [, reasons, version] = error.message.match(/details: \[(.*?), \{oldSchemaVersion: (\d+)\}/s) ?? [];
  if (error.code !== "INCOMPATIBLE_SCHEMA" || !reasons) throw error;
  throw Object.assign(error, { message: `${reasons}, so the schema is incompatible with version ${version}` });
}

/** Registers the first version of a subject, or one that starts as a copy of `base`. */
function Register({ base }) {
  async function register({ subject = base.subject, schemaType = base.schemaType, schema }) {
    // Serializers would never find a subject that was pasted with a space.
    if (!base) subject = subject.trim();
    const body = { schema, schemaType, references: base?.references };
    const { version } = await call("POST", at("subjects", subject, "versions"), body).catch(explainIncompatible);
    location.hash = link("schemas", subject);
    return `The schema is version ${version} of ${subject}`;
  }
  return html`
    <${Action} label=${base ? "New version" : "Register schema"} icon="add" kind="primary" submit="Register"
      onSubmit=${register}>
      ${!base && html`
        <${Field} label="Subject" name="subject" required help="Usually the topic, followed by -value or -key." />
        <${Select} label="Format" name="schemaType" options=${FORMATS} />`}
      <${Field} label="Schema" name="schema" as="textarea" rows="14" required defaultValue=${base && textOf(base)} />
    <//>`;
}

export const SchemasPage = () => html`
  <${Page} title="Schemas" actions=${html`<${Register} />`}>
    <${Loaded} resource=${useResource(`${at("schemas")}?latestOnly=true`, { seconds: 15 })}>${(rows) => html`
      <${Table} label="subjects" columns=${COLUMNS} rows=${rows}
        empty="A subject appears when you or a serializer register a schema." />`}<//>
  <//>`;

function Versions({ name, numbers, level }) {
  const { query } = route();
  const version = query.version ?? numbers.at(-1);
  const base = query.base ?? numbers.findLast((number) => number < version) ?? version;
  const shown = useResource(at("subjects", name, "versions", version), { seconds: 0 });
  const compared = useResource(at("subjects", name, "versions", base), { seconds: 0 });
  const select = (label, key, value) => html`
    <${Select} label=${label} options=${numbers.map(String)} value=${String(value)}
      onChange=${(event) => replaceQuery({ base: null, [key]: event.target.value })} />`;
  return html`
    <div class="fields">${select("Version", "version", version)}${select("Compared with", "base", base)}</div>
    <${Loaded} resource=${shown}>${(after) => html`
      <${Figures} values=${{ Format: formatOf(after), Id: after.id, Compatibility: level }} />
      <${Card} title="Version ${version}"
        tools=${html`<div class="row end"><${Copy} text=${textOf(after)} /><${Register} base=${after} /></div>`}>
        <${Loaded} resource=${compared}>${(before) => html`<${Differences} ...${{ before, after }} />`}<//>
      <//>`}<//>`;
}

export function SubjectPage({ name }) {
  const level = useResource(`${at("config", name)}?defaultToGlobal=true`).data?.compatibilityLevel;
  const save = (fields) => call("PUT", at("config", name), fields).then(() => "Changed the compatibility");
  const actions = html`
    <${Action} label="Set compatibility" submit="Save" onSubmit=${save}>
      <${Select} label="Level" name="compatibility" options=${[...new Set([level ?? LEVELS[0], ...LEVELS])]} />
    <//>
    <${Delete} what="subject ${name}" kind="" url=${() => at("subjects", name)} confirm=${name} next=${link("schemas")}>
      Existing records stay readable, but new schemas are no longer compared with these versions.
    <//>`;
  return html`
    <${Page} title=${name} parent="schemas" actions=${actions}>
      <${Loaded} resource=${useResource(at("subjects", name, "versions"))} missing="This subject does not exist">
        ${(numbers) => html`<${Versions} ...${{ name, numbers, level }} />`}
      <//>
    <//>`;
}
