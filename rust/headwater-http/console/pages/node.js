// One node: its state, disks, traffic and settings.

import { path } from "../api.js";
import { Empty, Figures, Page } from "../components/layout.js";
import { Settings } from "../components/settings.js";
import { Badge, Loaded, State, Warnings } from "../components/status.js";
import { Table } from "../components/table.js";
import { Traffic } from "../components/traffic.js";
import { bytes } from "../format.js";
import { useResource } from "../resource.js";
import { html } from "../view.js";

// The alert of Prometheus has the same threshold.
const LOW_SHARE = 0.1;

function showUse({ total_bytes, free_bytes, error }) {
  if (error) return html`<${Badge} tone="bad">Offline<//>`;
  if (!total_bytes || free_bytes === null) return html`<span class="muted">unknown</span>`;
  const used = 1 - free_bytes / total_bytes;
  return html`
    <div class="row"><meter aria-label="Used" value=${used} high=${1 - LOW_SHARE} />${Math.round(used * 100)} %</div>`;
}

const DISK_COLUMNS = [
  { title: "Data directory", value: "path", kind: "name" },
  { title: "Disk used", show: showUse },
  { title: "Free", value: "free_bytes", format: bytes },
  { title: "Disk size", value: "total_bytes", format: bytes },
  { title: "Size of replicas", value: "replica_bytes", format: bytes },
];

const Disks = ({ id }) => html`
  <${Loaded} resource=${useResource(path("nodes", id, "disks"), { seconds: 15 })}>
    ${({ disks }) => html`
      <${Table} title="Disks" label="disks" columns=${DISK_COLUMNS} rows=${disks} filterable=${false} />`}
  <//>`;

export function NodePage({ name, cluster }) {
  const isThis = ({ id }) => `${id}` === name;
  const node = cluster.data?.nodes.find(isThis);
  const history = cluster.history.map(({ time, value }) => ({ time, value: value?.filter(isThis) }));
  const missing = () => html`<${Empty} title="The cluster has no node with this id" />`;
  const details = () => html`
    <${Warnings} texts=${[node.detail, ...node.problems].filter(Boolean)} />
    <${Figures} values=${{
      Address: node.address,
      Rack: node.rack ?? "none",
      Role: node.controller ? "Controller" : node.voter ? "Voter" : "Broker",
    }} />
    ${["active", "isolated"].includes(node.state) && html`<${Disks} id=${name} />`}
    <${Traffic} nodes=${history} />
    ${node.state !== "unreachable" && html`<${Settings} url=${path("nodes", name, "configs")} scope="node" />`}`;
  return html`
    <${Page} parent="cluster" title="Node ${name}"
      badge=${node && !cluster.error && html`<${State} name=${node.state} />`}>
      <${Loaded} resource=${cluster}>${node ? details : missing}<//>
    <//>`;
}
