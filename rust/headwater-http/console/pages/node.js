// One node: its state, traffic and settings.

import { path } from "../api.js";
import { Empty, Figures, Page } from "../components/layout.js";
import { Settings } from "../components/settings.js";
import { Loaded, State, Warnings } from "../components/status.js";
import { Traffic } from "../components/traffic.js";
import { html } from "../view.js";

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
    <${Traffic} nodes=${history} />
    ${node.state !== "unreachable" && html`<${Settings} url=${path("nodes", name, "configs")} scope="node" />`}`;
  return html`
    <${Page} parent="cluster" title="Node ${name}"
      badge=${node && !cluster.error && html`<${State} name=${node.state} />`}>
      <${Loaded} resource=${cluster}>${node ? details : missing}<//>
    <//>`;
}
