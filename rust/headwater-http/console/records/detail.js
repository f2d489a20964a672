// One record in a drawer: its key, value and headers as a JSON tree, as text or as bytes.

import { path } from "../api.js";
import { Dialog } from "../components/dialog.js";
import { Choice, Copy } from "../components/form.js";
import { Card, Empty, Figures } from "../components/layout.js";
import { Loaded, Notice, Toast, sentence } from "../components/status.js";
import { counted, localTime, number, shortened } from "../format.js";
import { useResource } from "../resource.js";
import { queryString, replaceQuery } from "../router.js";
import { html, useLayoutEffect, useMemo, useState } from "../view.js";
import { content, hexDump, toBytes } from "./bytes.js";
import { JsonTree, asJson, readable } from "./json.js";
import { preview, recordId, transactionBadge } from "./list.js";
import { Produce } from "./produce.js";
import { CopyAsPython, producingCode } from "./python.js";

const LENGTH_STEP = 16_384;
const HEADERS_STEP = 20;

function Content({ title, text, binary }) {
  const bytes = useMemo(() => toBytes({ text: text ?? "", binary }), [text]);
  const json = useMemo(() => asJson(text), [text]);
  const views = binary ? ["Bytes", "Base64"] : [...(json ? ["Tree"] : []), "Text", "Bytes"];
  const [view, setView] = useState(views[0]);
  const [limit, setLimit] = useState(LENGTH_STEP);
  if (!text) return html`<${Card} title=${title} tools=${preview({ text })} />`;

  const tools = html`
    <span class="muted">${counted(bytes.length, "byte")}</span>
    <div class="row end">
      <${Choice} label="View of ${title}" options=${views} value=${view} onChange=${setView} />
      <${Copy} text=${text}>${binary ? "Copy Base64" : "Copy"}<//>
    </div>`;
  return html`
    <${Card} title=${title} tools=${tools}>
      <div class="code ${view === "Bytes" ? "unwrapped" : ""}" tabindex="0" role="group" aria-label=${title}>
        ${view === "Tree" ? html`<${JsonTree} key=${json} json=${json} />`
          : view === "Bytes" ? hexDump(bytes.subarray(0, limit))
          : shortened(readable(text), limit)}
      </div>
      ${view !== "Tree" && (view === "Bytes" ? bytes : text).length > limit && html`
        <div class="bar pager"><button onClick=${() => setLimit(limit * 4)}>Show more</button></div>`}
    <//>`;
}

function mayBeNumber(record, name) {
  const bytes = content(record, name);
  return !record.decoded?.[name] && bytes.binary
    && bytes.text.length <= 12 && [2, 4, 8].includes(toBytes(bytes).length);
}

function Record({ topic, record, formats }) {
  const [limit, setLimit] = useState(HEADERS_STEP);
  const { headers, decoded } = record;
  return html`
    <div class="row">
      <${Figures} small values=${{ "Local time": localTime(record.timestamp), Headers: number(headers.length) }} />
      ${transactionBadge(record)}
      <div class="row end">
        <${CopyAsPython} code=${(session) => producingCode(session, topic, record)} />
        <${Produce} topic=${topic} record=${record} formats=${formats} label="Send again" />
      </div>
    </div>
    ${decoded?.error && html`<${Notice} tone="warn" title="Not decoded"><p>${sentence(decoded.error)}</p><//>`}
    ${!decoded?.error && ["key", "value"].some((name) => mayBeNumber(record, name)) && html`
      <${Notice} tone="info">If the bytes are a number, choose its format above the list of records.<//>`}
    ${decoded?.key && html`<${Content} title="Decoded key" text=${decoded.key} />`}
    ${decoded?.value && html`<${Content} title="Decoded value" text=${decoded.value} />`}
    <${Content} title="Key" ...${content(record, "key")} />
    <${Content} title="Value" ...${content(record, "value")} />
    ${headers.slice(0, limit).map((header) => html`
      <${Content} title="Header ${shortened(header.key ?? `(Base64) ${header.key_base64}`, 200)}"
        ...${content(header, "value")} />`)}
    ${headers.length > limit && html`<button onClick=${() => setLimit(limit * 2)}>Show more headers</button>`}`;
}

/**
 * `id` is `partition:offset@topicId`; with `:next` after the offset, it stands for the first record from there on. The
 * drawer reads the record itself, so that its URL works as a link.
 */
export function RecordDrawer({ topic, topicId, id, selection: { isolation_level, key_format, value_format } }) {
  const [place, linkedId] = id.split("@");
  const [partition, offset] = place.split(":").map(Number);
  const formats = { key_format, value_format };
  const range = { partitions: partition, start: offset, limit: 1, isolation_level, decode: true, ...formats };
  const resource = useResource(path("topics", topic, "records") + queryString(range), { seconds: 0 });
  const currentId = resource.data?.topic_id ?? topicId;
  const next = place.endsWith(":next") && resource.data?.records[0];
  useLayoutEffect(() => void (next && replaceQuery({ record: recordId(next, currentId) })), [next]);
  const show = ({ records: [record] }) => record?.offset === offset
    ? html`<${Record} topic=${topic} record=${record} formats=${formats} />`
    : html`<${Empty} title="No record at this offset">It may be deleted, compacted, or not committed.<//>`;
  const body = linkedId && linkedId !== currentId
    ? html`<${Empty} title="This record no longer exists">Its topic was deleted and created again.<//>`
    : html`<${Loaded} resource=${resource}>${show}<//>`;
  // The toast of the page is behind the drawer.
  return html`
    <${Dialog} drawer title="Partition ${partition}, offset ${offset}" onClose=${() => replaceQuery({ record: null })}>
      ${() => html`${body}<${Toast} />`}
    <//>`;
}
