// The open transactions, oldest first.

import { Page } from "../components/layout.js";
import { partitionList } from "../components/partitions.js";
import { Badge, Loaded } from "../components/status.js";
import { Table } from "../components/table.js";
import { duration } from "../format.js";
import { useResource } from "../resource.js";
import { html } from "../view.js";

const showState = ({ state, age_seconds, timeout_seconds }) =>
  age_seconds > timeout_seconds
    ? html`<${Badge} tone="bad">${state}, overdue<//>`
    : html`<${Badge} tone="info">${state}<//>`;

const COLUMNS = [
  { title: "Transactional ID", value: "id", kind: "name" },
  { title: "State", value: "state", show: showState },
  { title: "Partitions", kind: "name", show: ({ partitions }) => partitionList(partitions) },
  { title: "Producer ID", value: "producer_id", format: String },
  { title: "Age", value: "age_seconds", format: duration },
  { title: "Timeout", value: "timeout_seconds", format: duration },
];

export function TransactionsPage() {
  const list = ({ transactions, warnings }) => html`
    <${Table} label="open transactions" columns=${COLUMNS} rows=${transactions} warnings=${warnings}
      empty="A transaction is listed until its producer commits or aborts it." />`;
  return html`
    <${Page} title="Transactions" subtitle="Consumers that read only committed records wait for open transactions.">
      <${Loaded} resource=${useResource("transactions")}>${list}<//>
    <//>`;
}
