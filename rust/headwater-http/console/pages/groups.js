// The list of groups with their lag.

import { Page } from "../components/layout.js";
import { Badge, Loaded, State } from "../components/status.js";
import { Table } from "../components/table.js";
import { duration, lagInRecords, lagInTime, number, shortened, unread } from "../format.js";
import { useResource } from "../resource.js";
import { link } from "../router.js";
import { html } from "../view.js";

const showLag = (group) =>
  html`${group.missed > 0 && html`<${Badge} tone="warn">${number(group.missed)} missed<//>`}${lagInRecords(group)}`;

const COLUMNS = [
  { title: "Group", value: "id", kind: "name", show: ({ id }) => html`<a href=${link("groups", id)}>${id}</a>` },
  { title: "State", value: "state", show: ({ state }) => html`<${State} name=${state} />` },
  { title: "Type", value: "type" },
  { title: "Topics", value: "topics", kind: "name", show: ({ topics }) => shortened(topics.join(", "), 120) },
  { title: "Members", value: "members", format: number },
  { title: "Lag in records", value: unread, format: number, show: showLag },
  { title: "Lag in time", value: "lag_seconds", format: duration, show: lagInTime },
];

/** Lists all groups, or those that read `topic`. */
export function GroupList({ topic }) {
  const list = ({ groups, warnings }) => html`
    <${Table} label="groups" columns=${COLUMNS} rows=${groups.filter(({ topics }) => !topic || topics.includes(topic))}
      warnings=${warnings} empty="A group appears when a consumer joins it or commits an offset." />`;
  return html`<${Loaded} resource=${useResource("groups")}>${list}<//>`;
}

export const GroupsPage = () => html`
  <${Page} title="Consumer groups" subtitle="The lag in time is the age of the oldest record that is not committed.">
    <${GroupList} />
  <//>`;
