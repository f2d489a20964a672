// The cluster: its verdict and traffic, the nodes by rack, and which node has which replica.

import { QueryToggle } from "../components/form.js";
import { Icon } from "../components/icon.js";
import { Figures, Page } from "../components/layout.js";
import { Replica, RoleLegend, TopicHealth, isInternal, roleOf, topicLink } from "../components/partitions.js";
import { Badge, Loaded, Notice, Problems, State, sentence } from "../components/status.js";
import { Table } from "../components/table.js";
import { Traffic, sampleTopics } from "../components/traffic.js";
import { bytes, number, total } from "../format.js";
import { useResource } from "../resource.js";
import { link, route } from "../router.js";
import { html } from "../view.js";

const REPLICAS_PER_CELL_MAX = 24;
const AFFECTED_TOPICS_MAX = 10;

/** Returns the reasons that are failures. A missing permission only leaves the check incomplete. */
const failures = ({ reasons, missing_permission }) => (missing_permission ? reasons.slice(0, -1) : reasons);

/** Names the user's topics first, because the server's reasons also count the internal ones. */
function Reasons({ health }) {
  const affected = health.topics
    .filter((topic) => !isInternal(topic) && topic.leaderless + topic.under_replicated > 0)
    .sort((a, b) => b.leaderless - a.leaderless || b.below_min_isr - a.below_min_isr);
  const hidden = affected.length - AFFECTED_TOPICS_MAX;
  return html`
    ${failures(health).length > 0 && html`
      <${Notice} tone=${health.verdict === "unavailable" ? "bad" : "warn"}>
        ${affected.slice(0, AFFECTED_TOPICS_MAX).map((topic) => html`
          <p>${topicLink(topic.name)} ${TopicHealth(topic)}</p>`)}
        ${hidden > 0 && html`<p><a href=${link("topics")}>${number(hidden)} more</a></p>`}
        ${failures(health).map((text) => html`<p>${sentence(text)}</p>`)}
      <//>`}
    ${health.missing_permission && html`
      <${Notice} tone="info">
        <p>A complete check needs the permission <code>${health.missing_permission}</code>.</p>
      <//>`}`;
}

function Node({ node, partitions }) {
  const { id, state } = node;
  const hosted = partitions?.filter(({ replicas }) => replicas.includes(id));
  const count = (test) => number(state === "active" ? hosted?.filter(test).length : null);
  return html`
    <div class="card node ${state}">
      <div class="row">
        <${Icon} name="cluster" />
        <h2>${id === null ? "Not registered" : html`<a href=${link("cluster", id)}>Node ${id}</a>`}</h2>
        <span class="end"><${State} name=${state} /></span>
      </div>
      <div class="row">
        <code class="muted">${node.address}</code>
        ${node.controller && html`<${Badge} tone="info">Controller<//>`}
        ${node.voter && html`<${Badge}>Voter<//>`}
        ${node.drained && html`<${Badge} tone="warn">Drained<//>`}
      </div>
      <${Figures} small values=${{
        Leads: count(({ leader }) => leader === id),
        "In sync": count(({ isr }) => isr.includes(id)),
        Replicas: number(hosted?.length),
      }} />
      ${state === "isolated" && html`<small>Runs, but does not reach a majority of the voters</small>`}
      ${[node.detail, ...node.problems].map((text) => text && html`<small>${sentence(text)}</small>`)}
    </div>`;
}

function Racks({ nodes, topics }) {
  const partitions = topics?.flatMap((topic) => topic.partitions);
  const cards = (nodes) => nodes.map((node) => html`<${Node} key=${node.address} ...${{ node, partitions }} />`);
  const racks = [...Map.groupBy(nodes, (node) => node.rack)].map(([rack, nodes]) => html`
    <fieldset class="rack columns"><legend>${rack ? `Rack ${rack}` : "No rack"}</legend>${cards(nodes)}</fieldset>`);
  return html`<div class="columns">${nodes.some((node) => node.rack) ? racks : cards(nodes)}</div>`;
}

function ReplicasOnNode({ topic, id, nodes }) {
  const hosted = topic.partitions.filter(({ replicas }) => replicas.includes(id));
  const hidden = hosted.length - REPLICAS_PER_CELL_MAX;
  // Replicas that are out of sync must not be cut off.
  if (hidden > 0) hosted.sort((a, b) => a.isr.includes(id) - b.isr.includes(id));
  return html`
    <div class="replicas">
      ${hosted.slice(0, REPLICAS_PER_CELL_MAX).map((entry) => html`
        <${Replica} role=${roleOf(entry, id, nodes)} noun="Partition" id=${entry.partition} />`)}
      ${hidden > 0 && html`<a href=${link("topics", topic.name, "partitions")}>+${number(hidden)}</a>`}
    </div>`;
}

function Placement({ nodes, topics }) {
  const columns = [
    {
      title: "Topic",
      value: "name",
      kind: "name",
      show: ({ name }) => html`<a href=${link("topics", name, "partitions")}>${name}</a>`,
    },
    ...nodes.filter(({ id }) => id !== null).map(({ id }) => ({
      title: `Node ${id}`,
      show: (topic) => html`<${ReplicasOnNode} ...${{ topic, id, nodes }} />`,
    })),
  ];
  const { internal } = route().query;
  return html`
    <${Table} title="Replicas" label="topics" columns=${columns} pageSize=${10}
      rows=${topics.filter((topic) => internal || !isInternal(topic))}
      tools=${html`<${RoleLegend} /><${QueryToggle} name="internal">Internal topics<//>`}
      empty=${html`<a href=${link("topics")}>Create a topic</a> to see its partitions here.`} />`;
}

function Overview({ health, history }) {
  const topics = useResource("topics", { sample: sampleTopics });
  const placement = useResource("partitions", { version: health.reasons.join() });
  const { nodes } = health;
  const fresh = (resource) => (resource.error ? undefined : resource.data?.topics);
  // The same topics as on their page.
  const isListed = (topic) => route().query.internal || !isInternal(topic);
  const listed = (resource) => fresh(resource)?.filter(isListed);
  function count(condition) {
    // If no node has reported the partitions, the lists are empty.
    if (!health.partitions && health.verdict === "unavailable") return number(null);
    const own = total(health.topics.filter(isListed), condition);
    const others = total(health.topics, condition) - own;
    return html`${number(own)}${others > 0 && html` <small class="muted">and ${number(others)} internal</small>`}`;
  }
  return html`
    <${Reasons} health=${health} />
    <${Figures} values=${{
      "Active nodes": `${nodes.filter((node) => node.state === "active").length} of ${nodes.length}`,
      Topics: number(listed(placement)?.length),
      Partitions: number(listed(placement)?.flatMap((topic) => topic.partitions).length),
      "Under-replicated": count("under_replicated"),
      "Without a leader": count("leaderless"),
      "Size on leaders": bytes(fresh(topics) && total(listed(topics), "bytes")),
    }} />
    <${Traffic} nodes=${history} topics=${topics.history} />
    <${Racks} nodes=${nodes} topics=${listed(placement)} />
    <${Loaded} resource=${placement}>${({ topics }) => html`<${Placement} nodes=${nodes} topics=${topics} />`}<//>
    <${Problems} resource=${topics.error ? { error: topics.error } : topics} />`;
}

export function ClusterPage({ cluster }) {
  const { data, error, history } = cluster;
  return html`
    <${Page} title="Cluster" badge=${data && !error && html`<${State} name=${data.verdict} />`}
      actions=${data?.cluster_id && html`<span class="muted">ID <code>${data.cluster_id}</code></span>`}>
      <${Loaded} resource=${cluster}>${(health) => html`<${Overview} health=${health} history=${history} />`}<//>
    <//>`;
}
