// Records as rows: with their value, or with one column for each field of their JSON values.

import { Badge } from "../components/status.js";
import { Grid } from "../components/table.js";
import { localTime, shortened } from "../format.js";
import { linkWith } from "../router.js";
import { html, useMemo } from "../view.js";
import { content, hexBytes, toBytes } from "./bytes.js";
import { JsonText, asJson, entriesOf, readable } from "./json.js";

const PREVIEW_LENGTH = 200;
const FIELDS_MAX = 30;
const TRANSACTIONS = { open: ["warn", "Open"], aborted: ["bad", "Aborted"], unknown: ["", "Outcome unknown"] };

/** Marks a record whose transaction was not committed when it was read. */
export function transactionBadge({ transaction }) {
  const [tone, label] = TRANSACTIONS[transaction] ?? [];
  return label && html`<${Badge} tone=${tone}>${label}<//>`;
}

/** With the id of the topic, a link can tell that the topic was created again. */
export const recordId = ({ partition, offset }, topicId) => `${partition}:${offset}${topicId ? `@${topicId}` : ""}`;

/** Shows the beginning of a key or a value. */
export function preview({ text, binary }) {
  if (!text) return html`<${Badge}>${text === null ? "null" : "empty"}<//>`;
  if (!binary) return shortened(readable(text), PREVIEW_LENGTH);
  const digits = hexBytes(toBytes({ text: text.slice(0, PREVIEW_LENGTH), binary }));
  return html`<${Badge}>binary<//> ${shortened(digits, PREVIEW_LENGTH)}`;
}

const shown = (record, name) => (record.decoded?.[name] ? { text: record.decoded[name] } : content(record, name));
const showValue = (record) => preview(shown(record, "value"));
const showOffset = (record, topicId) => html`
  ${transactionBadge(record)}
  <a class="row-link" href=${linkWith({ record: recordId(record, topicId) })}
    aria-label="Offset ${record.offset} of partition ${record.partition}">${record.offset}</a>`;

const recordColumns = (topicId) => [
  { title: "Local time", kind: "time", show: ({ timestamp }) => localTime(timestamp) },
  { title: "Partition", kind: "number", value: "partition" },
  { title: "Offset", kind: "number", show: (record) => showOffset(record, topicId) },
  { title: "Key", kind: "data", show: (record) => preview(shown(record, "key")) },
];

/** Values that the columns cannot show completely also appear whole, in a last column. */
function fieldColumns(records) {
  const [names, fields, partial] = [new Set(), new Map(), new Set()];
  for (const record of records) {
    const json = asJson(record.decoded?.value ?? record.value);
    const entries = json?.startsWith("{") ? entriesOf(json) : [];
    for (const [name] of entries) if (names.size < FIELDS_MAX) names.add(name);
    fields.set(record, new Map(entries.filter(([name]) => names.has(name))));
    if (!entries.length || fields.get(record).size < entries.length) partial.add(record);
  }
  const showField = (json) => json && html`<${JsonText} json=${json} length=${PREVIEW_LENGTH} />`;
  const columns = [...names].map((name) => ({
    title: shortened(name, PREVIEW_LENGTH) || '""',
    kind: "data",
    show: (record) => showField(fields.get(record).get(name)),
  }));
  const rest = { title: "Whole value", kind: "data", show: (record) => partial.has(record) && showValue(record) };
  return partial.size ? [...columns, rest] : columns;
}

export function RecordList({ records, topicId, asColumns }) {
  const values = useMemo(
    () => (asColumns ? fieldColumns(records) : [{ title: "Value", kind: "data rest", show: showValue }]),
    [records, asColumns],
  );
  const columns = [...recordColumns(topicId), ...values];
  return html`<${Grid} label="records" columns=${columns} rows=${records} rowKey=${recordId} />`;
}
