// The pipelines of `headwater connect`, from the topics in which their runners report (connect/_runner/status.py).

import { call, path } from "../api.js";
import { Page } from "../components/layout.js";
import { Badge, Loaded, Warnings } from "../components/status.js";
import { Table } from "../components/table.js";
import { bytes, capitalized, localTime, number } from "../format.js";
import { useResource } from "../resource.js";
import { html } from "../view.js";

const STATUS_TOPIC = /^(?:_|headwater-)connect-(.+)\.status$/;
// The last report is among the newest few records, unless another program has written to the topic.
const LIMITS = [10, 10_000];
const LOST_MS = 30_000;
const TONES = { running: "good", starting: "warn", retrying: "warn", failed: "bad", lost: "bad" };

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

const isOurs = ({ headers }) => headers.some(({ key }) => key === "headwater.connect");

/** Returns the row for the JSON of a report, and throws if it has another shape. */
function toRow(name, text) {
  const report = JSON.parse(text);
  const texts = [report.connector, report.state, report.runner, ...report.warnings];
  const numbers = [report.records, report.dead_letters, report.lag ?? 0, new Date(report.updated_ms).getTime()];
  if (!texts.every((each) => typeof each === "string") || !numbers.every(Number.isFinite)) {
    throw new Error("invalid report");
  }
  const hasEnded = ["stopped", "failed"].includes(report.state);
  const isLost = !hasEnded && Date.now() - report.updated_ms > LOST_MS;
  const warnings = [...(report.blocked_by ? [`waiting for ${report.blocked_by}`] : []), ...report.warnings];
  // Without a runner, nothing updates the lag.
  const lag = hasEnded || isLost ? null : report.lag;
  return { ...report, name, state: isLost ? "lost" : report.state, lag, warnings };
}

/** Returns the `row` of a pipeline, unless it was reset, and any `problem` with its topic. */
async function lastReport([topic, name], signal) {
  try {
    let last, problem;
    for (const limit of LIMITS) {
      const url = `${path("topics", topic, "records")}?order=newest&limit=${limit}`;
      const { records } = await call("GET", url, undefined, { signal });
      last = records.find((record) => record.key === "status" && isOurs(record));
      if (!records.every(isOurs)) problem = `ignoring records that another program wrote to \`${topic}\``;
      if (last) break;
    }
    return { row: last?.value && toRow(name, last.value), problem };
  } catch (error) {
    return { problem: `cannot read the status of \`${name}\`: ${error.message}` };
  }
}

function lastReports({ topics }, signal) {
  const matches = topics.map(({ name }) => name.match(STATUS_TOPIC)).filter(Boolean);
  return Promise.all(matches.map((match) => lastReport(match, signal)));
}

function list(reports) {
  const rows = reports.flatMap(({ row }) => row || []);
  const problems = reports.flatMap(({ problem }) => problem ?? []);
  const notes = (texts) => rows.flatMap((row) => texts(row).map((text) => `\`${row.name}\`: ${text}`));
  return html`
    <${Warnings} tone="bad" texts=${notes(({ error }) => (error ? [error] : []))} />
    <${Table} label="pipelines" columns=${COLUMNS} rows=${rows}
      empty=${html`Start one with <code>headwater connect run pipelines.toml --follow</code>.`} />
    <${Warnings} texts=${[...notes(({ warnings }) => warnings), ...problems]} />`;
}

export function ConnectPage() {
  const resource = useResource("topics", { expand: lastReports });
  return html`
    <${Page} title="Connect" subtitle="What each pipeline reported last. Counts begin when its runner starts.">
      <${Loaded} resource=${resource}>${list}<//>
    <//>`;
}
