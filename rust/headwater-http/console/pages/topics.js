// The list of topics, and the form that creates one.

import { call } from "../api.js";
import { Action } from "../components/dialog.js";
import { Field, QueryToggle, optionalNumber } from "../components/form.js";
import { Figures, Page } from "../components/layout.js";
import { mirrorBadge } from "../components/mirror.js";
import { TopicHealth, isInternal, topicLink, useCompactedBadge } from "../components/partitions.js";
import { Loaded } from "../components/status.js";
import { Table } from "../components/table.js";
import { bytes, number, total } from "../format.js";
import { useResource } from "../resource.js";
import { link, route } from "../router.js";
import { html } from "../view.js";

const showName = ({ name, badge, mirror }) => html`<div class="row">${topicLink(name)}${badge}${mirrorBadge(mirror)}</div>`;

const COLUMNS = [
  { title: "Name", value: "name", kind: "name", show: showName },
  { title: "Health", value: (topic) => topic.leaderless + topic.under_replicated, show: TopicHealth },
  { title: "Partitions", value: "partitions", format: number },
  { title: "Replication factor", value: "replication_factor", format: number },
  { title: "Records, at most", value: "records", format: number },
  { title: "Size", value: "bytes", format: bytes },
];

function parseSetting(line) {
  const [name, ...value] = line.split("=");
  if (!value.length) throw new Error(`expected \`name=value\`, got \`${line}\``);
  return [name.trim(), value.join("=").trim()];
}

async function create({ name, partitions, replicas, settings }) {
  await call("POST", "topics", {
    name,
    partitions: optionalNumber(partitions),
    replication_factor: optionalNumber(replicas),
    configs: Object.fromEntries(settings.split("\n").filter((line) => line.trim()).map(parseSetting)),
  });
  location.hash = link("topics", name);
  return `Created topic ${name}`;
}

const CreateTopic = () => html`
  <${Action} label="Create topic" icon="add" kind="primary" submit="Create" onSubmit=${create}>
    <${Field} label="Name" name="name" required help="Letters, digits, dots, underscores and hyphens." />
    <div class="fields">
      <${Field} label="Partitions" name="partitions" type="number" min="1" placeholder="Default" />
      <${Field} label="Replication factor" name="replicas" type="number" min="1" placeholder="Default" />
    </div>
    <${Field} label="Settings" name="settings" as="textarea" rows="3"
      help="Optional. One per line, such as cleanup.policy=compact or retention.ms=7d." />
  <//>`;

export function TopicsPage({ cluster }) {
  // The health check also counts the failed nodes that the metadata still lists as in sync.
  const checked = cluster.error ? [] : cluster.data?.topics;
  const health = new Map(checked?.map(({ name, partitions, ...counts }) => [name, counts]));
  const { internal } = route().query;
  const badgeOf = useCompactedBadge(cluster.data?.topics.length);
  function list({ topics }) {
    const rows = topics
      .filter((topic) => internal || !isInternal(topic))
      .map((topic) => ({ ...topic, ...health.get(topic.name), badge: badgeOf(topic.name) }));
    return html`
      <${Figures} values=${{
        Topics: number(rows.length),
        Partitions: number(total(rows, "partitions")),
        "Records, at most": number(total(rows, "records")),
        Size: bytes(total(rows, "bytes")),
      }} />
      <${Table} label="topics" columns=${COLUMNS} rows=${rows} empty="Create a topic to write records to it."
        tools=${html`<${QueryToggle} name="internal">Internal topics<//>`} />`;
  }
  return html`
    <${Page} title="Topics" actions=${html`<${CreateTopic} />`}>
      <${Loaded} resource=${useResource("topics")}>${list}<//>
    <//>`;
}
