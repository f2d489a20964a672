// One group of any type: its lag over time, offsets, members and settings, and the reset of its offsets.

import { call, path } from "../api.js";
import { Chart } from "../components/chart.js";
import { Delete, DialogButton, IfWritable, changed } from "../components/dialog.js";
import { Form, PartitionsField, PositionField, Select, position } from "../components/form.js";
import { Figures, Page, Tabs } from "../components/layout.js";
import { partitionList, topicLink } from "../components/partitions.js";
import { Settings } from "../components/settings.js";
import { Loaded, Notice, State } from "../components/status.js";
import { Table } from "../components/table.js";
import { compact, counted, duration, lagInRecords, lagInTime, number, shellWord, unread } from "../format.js";
import { useResource } from "../resource.js";
import { link, queryString } from "../router.js";
import { html, useState } from "../view.js";

const TARGETS = { earliest: "The beginning", latest: "The end", time: "A time", offset: "An offset" };
const offsetColumns = (isShare, hasMissed) => [
  { title: "Topic", value: "topic", kind: "name", show: ({ topic }) => topicLink(topic) },
  { title: "Partition", value: "partition" },
  { title: isShare ? "Finished before" : "Committed", value: "committed", format: number, missing: "none" },
  { title: "End offset", value: "end_offset", format: number },
  { title: "Lag in records", value: unread, format: number },
  ...(hasMissed ? [{ title: "Missed", value: "missed", format: number }] : []),
  { title: "Lag in time", value: "lag_seconds", format: duration },
  { title: "Waits at", show: nextRecord },
  isShare
    ? { title: "Members", value: "members", format: number }
    : { title: "Member", value: "member", kind: "name", missing: "none" },
];
const MEMBER_COLUMNS = [
  { title: "Member", value: "id", kind: "name" },
  { title: "Client", value: "client_id", kind: "name" },
  { title: "Instance", value: "instance_id", missing: "none" },
  { title: "Host", value: "host" },
  { title: "Assignment", kind: "name", show: ({ assignment }) => partitionList(assignment) },
];
// For the groups whose members move to a new assignment one by one.
const REBALANCE_COLUMNS = [
  { title: "Moving to", kind: "name", show: pendingTarget },
  { title: "Type", value: "type" },
  { title: "Epoch", value: "epoch" },
];
// The settings that apply to each type. Classic groups have none.
const SETTINGS = { consumer: /^consumer\./, share: /^(share|errors|headwater)\./, streams: /^streams\./ };
const PREVIEW_COLUMNS = [
  { title: "Partition", value: "partition" },
  { title: "Committed", value: "previous", format: number, missing: "none" },
  { title: "New offset", value: "offset", format: number },
  { title: "Effect", show: effect },
];

/** Links to the first record that the group has not committed. Retention may have deleted the one at its offset. */
function nextRecord({ topic, partition, committed, start_offset, end_offset, lag }) {
  const start = Math.max(committed, start_offset);
  if (!lag || start >= end_offset) return null;
  const query = queryString({ partitions: partition, start, record: `${partition}:${start}:next` });
  return html`
    <a href=${link("topics", topic) + query} aria-label="Next record of ${topic}-${partition}">Next record</a>`;
}

function pendingTarget({ assignment, target_assignment: target }) {
  return JSON.stringify(target) === JSON.stringify(assignment) ? "no change" : partitionList(target);
}

const memberColumns = ({ type }) =>
  ["consumer", "streams"].includes(type) ? [...MEMBER_COLUMNS, ...REBALANCE_COLUMNS] : MEMBER_COLUMNS;

function effect({ previous, offset }) {
  if (previous === null) return "First commit";
  if (previous === offset) return "No change";
  return offset > previous ? `Skips ${number(offset - previous)}` : `Repeats ${number(previous - offset)}`;
}

function ResetForm({ group, close }) {
  const [target, setTarget] = useState("earliest");
  const [preview, setPreview] = useState(null);
  async function plan({ topic, partitions, at = target }) {
    const body = { topic, partitions: partitions || null, to: position(target, at), preview: true };
    setPreview({ topic, ...(await call("POST", path("groups", group.id, "reset"), body)) });
  }
  // A second reset could differ from the preview, because the end of a topic moves.
  async function apply() {
    const offsets = preview.offsets.map(({ topic, partition, offset }) => ({ topic, partition, offset }));
    await call("POST", path("groups", group.id, "offsets"), { offsets });
    changed(`Committed ${counted(offsets.length, "offset")}`);
    close();
  }
  return html`
    ${group.members.length > 0 && html`
      <${Notice} tone="warn">The group has members. Stop its consumers before you apply a reset.<//>`}
    ${group.type === "share" && html`
      <${Notice} tone="info">A share group also repeats the accepted records after its new offsets.<//>`}
    <div hidden=${Boolean(preview)}>
      <${Form} submit="Preview" onSubmit=${plan} onCancel=${close}>
        <div class="fields">
          <${Select} label="Topic" name="topic" options=${[...new Set(group.offsets.map(({ topic }) => topic))]} />
          <${PartitionsField} />
        </div>
        <div class="fields">
          <${Select} label="Move to" options=${TARGETS} onChange=${(event) => setTarget(event.target.value)} />
          <${PositionField} kind=${target} />
        </div>
      <//>
    </div>
    ${preview && html`
      <${Form} submit="Apply" danger onSubmit=${apply} onCancel=${() => setPreview(null)}>
        <${Table} title="Preview for ${preview.topic}" label="new offsets" columns=${PREVIEW_COLUMNS}
          rows=${preview.offsets} filterable=${false} pageSize=${8} />
      <//>`}`;
}

function GivenUp({ id, dead_letters: letters, dropped, removed }) {
  const total = letters + dropped + removed;
  const parts = [
    [letters, "in the dead-letter topic"],
    [dropped, "dropped"],
    [removed, "removed by retention or compaction"],
  ];
  const details = parts.filter(([count]) => count > 0).map(([count, text]) => `${number(count)} ${text}`).join(", ");
  return total > 0 && html`
    <${Notice} tone="warn">
      The group has given up ${counted(total, "record")}: ${details}.
      ${letters > 0 && html` To send the dead letters back, run <code>headwater group redrive ${shellWord(id)}</code>.`}
    <//>`;
}

const Actions = ({ group }) => html`
  <${Delete} what="group ${group.id}" kind="" url=${() => path("groups", group.id)} next=${link("groups")}>
    This deletes the group and its committed offsets. It cannot be undone.
  <//>
  ${group.offsets.length > 0 && html`
    <${IfWritable}>
      <${DialogButton} label="Reset offsets" icon="refresh" kind="primary">
        ${(close) => html`<${ResetForm} group=${group} close=${close} />`}
      <//>
    <//>`}`;

export function GroupPage({ name, tab }) {
  const sample = (group) => ({ lag: unread(group), lag_seconds: group.lag_seconds });
  const resource = useResource(path("groups", name), { seconds: 3, sample });
  const { data, history } = resource;
  const details = (group) => html`
    ${!group.lag_exact && !group.warnings.length && html`
      <${Notice} tone="info">The lag can be higher: some partitions have records, but no committed offset.<//>`}
    ${group.missed > 0 && html`
      <${Notice} tone="warn">
        The group has missed ${counted(group.missed, "record")}, deleted before it had committed them.
      <//>`}
    ${group.given_up && html`<${GivenUp} id=${group.id} ...${group.given_up} />`}
    <${Figures} values=${{
      Members: number(group.state === "Unknown" ? null : group.members.length),
      "Lag in records": lagInRecords(group),
      "Lag in time": lagInTime(group),
      Type: group.type,
      Assignor: group.protocol || "none",
      Coordinator: group.coordinator === null ? "unknown" : `Node ${group.coordinator}`,
    }} />
    <div class="columns">
      <${Chart} title="Lag in records" history=${history} format=${compact}
        lines=${{ [group.lag_exact ? "Total" : "At least"]: (at) => at.lag }} />
      <${Chart} title="Lag in time" history=${history} format=${duration}
        lines=${{ [group.lag_seconds_exact ? "Oldest" : "At least"]: (at) => at.lag_seconds }} />
    </div>
    <${Tabs} base=${link("groups", name)} current=${tab} tabs=${{
      Offsets: html`
        <${Table} label="offsets" columns=${offsetColumns(group.type === "share", group.missed > 0)}
          rows=${group.offsets} warnings=${group.warnings} rowKey=${({ topic, partition }) => `${topic}/${partition}`}
          empty="The group has not committed yet." />`,
      Members: html`
        <${Table} label="members" columns=${memberColumns(group)} rows=${group.members}
          empty="No consumer is running." />`,
      ...(SETTINGS[group.type] && {
        Settings: html`
          <${Settings} url=${path("groups", name, "configs")} scope="group"
            applies=${(setting) => SETTINGS[group.type].test(setting)} />`,
      }),
    }} />`;
  return html`
    <${Page} parent="groups" title=${name} badge=${data && !resource.error && html`<${State} name=${data.state} />`}
      actions=${data && html`<${Actions} group=${data} />`}>
      <${Loaded} resource=${resource} missing="This group does not exist">${details}<//>
    <//>`;
}
