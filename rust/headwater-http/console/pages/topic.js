// One topic: its records, partitions, consumer groups and settings.

import { call, path } from "../api.js";
import { Action, Delete } from "../components/dialog.js";
import { Field } from "../components/form.js";
import { Figures, Page, Tabs } from "../components/layout.js";
import { Mirror, isWritable, mirrorBadge } from "../components/mirror.js";
import { Replica, RoleLegend, TopicHealth, roleOf, useCompactedBadge } from "../components/partitions.js";
import { Settings } from "../components/settings.js";
import { Loaded, Notice } from "../components/status.js";
import { Table } from "../components/table.js";
import { bytes, counted, number, total } from "../format.js";
import { RecordBrowser } from "../records/browser.js";
import { Produce } from "../records/produce.js";
import { useResource } from "../resource.js";
import { link, route } from "../router.js";
import { html } from "../view.js";
import { GroupList } from "./groups.js";

// What depends on the topics that programs keep for themselves.
const LOSSES = [
  [/^_schemas$/, `This topic is the schema registry. Every schema is lost with it, and records in Avro, Protobuf or JSON
    Schema can no longer be decoded. If new schemas get the same ids, old records are read with the wrong one.`],
  [/^(_|headwater-)connect-.+\.position$/, `This topic has the position of a pipeline. Without it, the pipeline no
    longer knows what it has copied, and repeats or skips data.`],
  [/^(_|headwater-)connect-.+\.status$/, `This topic has the owner and the reports of a pipeline. Its state and its
    errors are lost, and it disappears from the page Connect.`],
  [/-(changelog|definition|task-assignment|repartition(-\d+)?)$/, `The name is that of a stream job's own topic. The job
    loses its state, such as counts and windows, or the records that it has not processed.`],
  [/^_/, "The name is that of an internal topic. The program that has created it loses what it stores there."],
];

function Loss({ name }) {
  const [, text] = LOSSES.find(([pattern]) => pattern.test(name)) ?? [];
  return text && html`<${Notice} tone="warn" title="other data depends on this topic"><p>${text}</p><//>`;
}

function AddPartitions({ name, count }) {
  async function add(fields) {
    const partitions = Number(fields.partitions);
    await call("PATCH", path("topics", name), { partitions });
    return `The topic now has ${counted(partitions, "partition")}`;
  }
  return html`
    <${Action} label="Add partitions" icon="add" submit="Add" onSubmit=${add}>
      <${Field} label="New total" name="partitions" type="number" min=${count + 1} defaultValue=${count + 1} required
        help="Partitions cannot be removed. New records with an existing key may go to another partition." />
    <//>`;
}

function Partitions({ name, partitions, nodes }) {
  const showRecords = ({ partition }) =>
    html`<a href="${link("topics", name)}?partitions=${partition}">${partition}</a>`;
  const showReplicas = (entry) => html`
    <div class="replicas">
      ${entry.replicas.map((id) => html`<${Replica} role=${roleOf(entry, id, nodes)} noun="Node" id=${id} />`)}
    </div>`;
  const columns = [
    { title: "Partition", value: "partition", show: showRecords },
    { title: "Leader", value: "leader", missing: "none" },
    { title: "Replicas on nodes", value: ({ isr }) => isr.length, show: showReplicas },
    { title: "Start offset", value: "start_offset", format: number },
    { title: "End offset", value: "end_offset", format: number },
    { title: "Size", value: "bytes", format: bytes },
  ];
  return html`
    <${Table} label="partitions" columns=${columns} rows=${partitions}
      tools=${html`<${RoleLegend} /><${AddPartitions} name=${name} count=${partitions.length} />`} />`;
}

const RetentionHolds = ({ holds }) => holds.length > 0 && html`
  <${Notice} tone="warn">
    ${holds.map((hold) => html`
      <p>Group <a href=${link("groups", hold.group)}>${hold.group}</a> holds ${bytes(hold.bytes)} of expired records.</p>`)}
    <p>To release them, let the group catch up, or remove it from <code>retention.groups</code> in the settings.</p>
  <//>`;

export function TopicPage({ name, tab, cluster }) {
  const topic = useResource(path("topics", name));
  const health = !cluster.error && cluster.data?.topics.find((topic) => topic.name === name);
  const mirror = topic.data?.mirror;
  const badges = [health && TopicHealth(health), useCompactedBadge()(name), mirrorBadge(mirror)];
  const actions = topic.data && !topic.data.internal && html`
    <${Delete} what="topic ${name}" kind="" url=${() => path("topics", name)} confirm=${name} next=${link("topics")}
      warning=${html`<${Loss} name=${name} />`}>
      This deletes the topic and all its records. It cannot be undone.
    <//>
    ${isWritable(mirror) && html`
      <${Produce} topic=${name} formats=${route().query} label="Produce record" kind="primary" />`}`;
  function details({ id, partitions, retention_holds }) {
    const [start, end] = [total(partitions, "start_offset"), total(partitions, "end_offset")];
    return html`
      <${RetentionHolds} holds=${retention_holds} />
      <${Figures} values=${{
        Partitions: number(partitions.length),
        "Replication factor": number(partitions[0]?.replicas.length),
        "Records, at most": number(start === null || end === null ? null : end - start),
        Size: bytes(total(partitions, "bytes")),
      }} />
      <${Tabs} base=${link("topics", name)} current=${tab} tabs=${{
        Records: html`<${RecordBrowser} topic=${name} topicId=${id} />`,
        Partitions: html`<${Partitions} name=${name} partitions=${partitions} nodes=${cluster.data?.nodes} />`,
        ...(mirror?.source_topic && { Source: html`<${Mirror} mirror=${mirror} />` }),
        Consumers: html`<${GroupList} topic=${name} />`,
        Settings: html`<${Settings} url=${path("topics", name, "configs")} scope="topic" />`,
      }} />`;
  }
  return html`
    <${Page} parent="topics" title=${name} badge=${badges} actions=${actions}>
      <${Loaded} resource=${topic} missing="This topic does not exist">${details}<//>
    <//>`;
}
