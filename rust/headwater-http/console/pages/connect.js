// The pipelines of `headwater connect`, from the topic in which their runners report (connect/_runner/status.py).

import { Page } from "../components/layout.js";
import { Badge, Loaded, Warnings } from "../components/status.js";
import { Table } from "../components/table.js";
import { bytes, capitalized, localTime, number } from "../format.js";
import { useResource } from "../resource.js";
import { html } from "../view.js";

const REPORTS = "topics/_connect-status/records?order=newest&limit=10000";
const LOST_MS = 30_000;
const TONES = { running: "good", starting: "warn", retrying: "warn", failed: "bad", lost: "bad" };
const INCOMPLETE = "pipelines that stopped long ago may be missing; `headwater connect status` lists all";

const showState = ({ state }) => html`<${Badge} tone=${TONES[state]}>${capitalized(state)}<//>`;
const showLag = ({ lag, lag_unit }) =>
  lag === null || lag_unit === "bytes" ? bytes(lag) : `${number(lag)} ${lag_unit}`;

const COLUMNS = [
  { title: "Pipeline", value: "name", kind: "name short" },
  { title: "Connector", value: "connector" },
  { title: "State", value: "state", show: showState },
  { title: "Records", value: "records", format: number },
  { title: "Dead letters", value: "dead_letters", format: number },
  { title: "Lag", value: "lag", show: showLag },
  { title: "Runner", value: "runner", kind: "name short" },
  { title: "Reported", value: "updated_ms", format: (time) => localTime(time).slice(0, 19) },
];

/** Returns the latest report of each pipeline that was not reset. */
function pipelines(records) {
  const latest = new Map(records.toReversed().map(({ key, value }) => [key, value]));
  return [...latest.keys()].sort().filter((key) => latest.get(key)).map((key) => {
    const report = JSON.parse(latest.get(key));
    const hasEnded = ["stopped", "failed"].includes(report.state);
    const isLost = !hasEnded && Date.now() - report.updated_ms > LOST_MS;
    // Without a runner, nothing updates the lag.
    return { ...report, state: isLost ? "lost" : report.state, lag: hasEnded || isLost ? null : report.lag };
  });
}

function list({ records, complete }) {
  const rows = pipelines(records);
  const notes = (texts) => rows.flatMap((row) => texts(row).map((text) => `\`${row.name}\`: ${text}`));
  return html`
    <${Warnings} tone="bad" texts=${notes(({ error }) => (error ? [error] : []))} />
    <${Table} label="pipelines" columns=${COLUMNS} rows=${rows}
      empty=${html`Start one with <code>headwater connect run pipelines.toml --follow</code>.`} />
    <${Warnings} texts=${[...notes(({ warnings }) => warnings), ...(complete ? [] : [INCOMPLETE])]} />`;
}

export function ConnectPage() {
  const reports = useResource(REPORTS);
  // The first runner creates the topic.
  const resource = reports.error?.status === 404 ? { data: { records: [], complete: true } } : reports;
  return html`
    <${Page} title="Connect" subtitle="What each pipeline reported last. Counts begin when its runner starts.">
      <${Loaded} resource=${resource}>${list}<//>
    <//>`;
}
