// The state and the lag of a topic that is a copy of another one.

import { duration, number } from "../format.js";
import { html } from "../view.js";
import { Figures } from "./layout.js";
import { Badge, Warnings } from "./status.js";
import { Table } from "./table.js";

// A running copier reports every few seconds.
const REPORT_AGE_MS_MAX = 120_000;

const ago = (milliseconds) => (milliseconds === null ? "none" : `${duration(milliseconds / 1000)} ago`);
const gaps = (partition) => partition.gaps.map(({ start, end }) => `${start}–${end - 1}`).join(", ") || null;

export const isWritable = (mirror) => !mirror || mirror.state === "promoted";

export function mirrorBadge(mirror) {
  if (isWritable(mirror)) return null;
  const badge = (tone, text) => html`<${Badge} tone=${tone}>${text}<//>`;
  if (mirror.state === "read_only") return badge("info", "Read-only");
  if (mirror.state === "promoting") return badge("warn", "Being promoted");
  if (mirror.partitions.some(({ stopped }) => stopped !== null)) return badge("bad", "Mirror stopped");
  if (!mirror.continuous) return badge("info", "Read-only copy");
  if (mirror.report_age_ms > REPORT_AGE_MS_MAX) return badge("bad", `Mirror, last report ${ago(mirror.report_age_ms)}`);
  return badge("info", `Mirror, lag ${number(mirror.lag)}`);
}

export function Mirror({ mirror }) {
  const follows = mirror.state === "mirroring";
  const lag = follows ? "Lag" : "Not copied";
  const stops = mirror.partitions.filter(({ stopped }) => follows && stopped !== null);
  const columns = [
    { title: "Partition", value: "partition" },
    { title: "Copied up to", value: "end", format: number },
    { title: "End of the source", value: "source_end", format: number },
    { title: lag, value: "lag", format: number },
    follows
      ? { title: "Last report", value: "report_age_ms", format: ago }
      : { title: "Aborted transactions", value: "aborted_count", format: number },
    { title: "Accepted gaps", value: gaps, missing: "none" },
  ];
  return html`
    <${Warnings} tone="bad"
      texts=${stops.slice(0, 10).map(({ partition, stopped }) => `Partition ${partition} has stopped: ${stopped}`)} />
    <${Warnings}
      texts=${mirror.stopped_groups.slice(0, 10).map((name) => `The offsets of the group ${name} are not copied.`)} />
    <${Warnings} tone="bad" texts=${mirror.stopped_topics.map((name) => `Its copier cannot copy the topic ${name}.`)} />
    <${Figures} small values=${{
      "Source topic": mirror.source_topic,
      "Source cluster": mirror.source_cluster_id,
      [lag]: number(mirror.lag),
      "Last report": ago(mirror.report_age_ms),
      "Recovery point": ago(mirror.recovery_point && Math.max(0, Date.now() - mirror.recovery_point.time_ms)),
    }} />
    <${Table} label="copied partitions" columns=${columns} rows=${mirror.partitions} filterable=${false} />`;
}
