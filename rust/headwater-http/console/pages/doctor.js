// The findings of `headwater doctor`. The checks take several seconds, so they only run on request.

import { Icon } from "../components/icon.js";
import { Card, Page } from "../components/layout.js";
import { Badge, Loaded, Loading, Notice, sentence } from "../components/status.js";
import { capitalized, clock } from "../format.js";
import { useResource } from "../resource.js";
import { html, useState } from "../view.js";

const Checks = ({ title, names, tone }) => names.length > 0 && html`
  <${Card} title=${title}>
    <ul class="checks">
      ${names.map((name) => html`<li><${Badge} tone=${tone}><${Icon} name=${tone} /><//>${capitalized(name)}</li>`)}
    </ul>
  <//>`;

function Report() {
  const resource = useResource("doctor", { seconds: 0 });
  if (!resource.data && !resource.error) return html`<${Loading}>Checking the cluster and watching its groups…<//>`;
  const report = ({ findings, passed, skipped }) => html`
    ${findings.length === 0 && html`<${Notice} tone="good" title="No problems found" />`}
    ${findings.map(({ severity, problem, remedy }) => html`
      <${Notice} tone=${severity === "error" ? "bad" : "warn"} title="${capitalized(severity)}: ${problem}">
        <p>${sentence(remedy)}</p>
      <//>`)}
    <${Checks} title="Passed" names=${passed} tone="good" />
    <${Checks} title="Skipped" names=${skipped} tone="info" />
    <p class="muted">
      Checked at ${clock(resource.time)} from the server of this console. If a client cannot connect,
      run <code>headwater doctor</code> on its machine.
    </p>`;
  return html`<${Loaded} resource=${resource}>${report}<//>`;
}

export function DoctorPage() {
  const [run, setRun] = useState(0);
  return html`
    <${Page} title="Doctor" subtitle="Causes come before their effects, so solve the first problem first."
      actions=${html`<button onClick=${() => setRun(run + 1)}><${Icon} name="refresh" />Check again</button>`}>
      <${Report} key=${run} />
    <//>`;
}
