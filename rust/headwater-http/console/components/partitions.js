// Replicas as small boxes that show their role, and lists of partitions.

import { number, ranges, shortened } from "../format.js";
import { useResource } from "../resource.js";
import { link } from "../router.js";
import { html } from "../view.js";
import { Badge } from "./status.js";

const ROLES = { leader: "Leader", follower: "In sync", behind: "Out of sync", offline: "Node not active" };

/** Returns the role of a node. Its state comes first, because the metadata can still list a failed node as leader. */
export function roleOf(partition, id, nodes) {
  if (nodes && nodes.find((node) => node.id === id)?.state !== "active") return "offline";
  if (partition.leader === id) return "leader";
  return partition.isr.includes(id) ? "follower" : "behind";
}

export function Replica({ role, noun, id }) {
  const label = `${noun} ${id}: ${ROLES[role].toLowerCase()}`;
  return html`<span class="replica ${role}" role="img" title=${label} aria-label=${label}>${id}</span>`;
}

export const RoleLegend = () =>
  Object.entries(ROLES).map(([role, label]) => html`<span class="legend"><i class="replica ${role}" />${label}</span>`);

/** Shows the worst condition of a topic. */
export function TopicHealth({ leaderless, below_min_isr, under_replicated, moving }) {
  if (leaderless) return html`<${Badge} tone="bad">${number(leaderless)} without a leader<//>`;
  if (below_min_isr) return html`<${Badge} tone="bad">${number(below_min_isr)} below minimum ISR<//>`;
  if (under_replicated) return html`<${Badge} tone="warn">${number(under_replicated)} under-replicated<//>`;
  return moving ? html`<${Badge} tone="info">${number(moving)} moving<//>` : html`<${Badge} tone="good">In sync<//>`;
}

/** Also covers the topics of the schema registry and of pipelines, which are ordinary ones to the broker. */
export const isInternal = ({ name, internal }) =>
  internal || /^_(schemas$|connect-|_(consumer_offsets|transaction_state|share_group_state)$)/.test(name);

/** Returns a function that gives the badge of a topic if it is compacted. A new `version` loads them again. */
export function useCompactedBadge(version) {
  const policies = useResource("cleanup-policies", { seconds: 60, version }).data?.topics ?? {};
  return (name) =>
    Object.hasOwn(policies, name) && policies[name].includes("compact") && html`<${Badge} tone="info">Compacted<//>`;
}

export const topicLink = (name) => html`<a href=${link("topics", name)}>${name}</a>`;

/** Shows a list of `{topic, partition}` with one line per topic. */
export function partitionList(partitions) {
  if (!partitions.length) return html`<span class="muted">none</span>`;
  return [...Map.groupBy(partitions, ({ topic }) => topic)].map(([topic, entries]) => html`
    <div class="row">${topicLink(topic)}${shortened(ranges(entries.map(({ partition }) => partition)), 200)}</div>`);
}
