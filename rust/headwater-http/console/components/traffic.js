// Charts of throughput and latency, from the differences between samples of counters.

import { bytes, compact, duration, total } from "../format.js";
import { html } from "../view.js";
import { Chart } from "./chart.js";

export const sampleNodes = ({ nodes }) => nodes;
export const sampleTopics = ({ topics }) => ({ count: topics.length, written: total(topics, "written") });

/** Returns the growth of a counter on the nodes that have reported twice, without a restart in between. */
function growth(counter, nodes, earlier) {
  const steps = nodes.flatMap(({ id, traffic }) => {
    const before = earlier?.find((node) => node.id === id)?.traffic;
    const continued = traffic && before && Object.keys(traffic).every((name) => traffic[name] >= before[name]);
    return continued ? [traffic[counter] - before[counter]] : [];
  });
  return steps.length ? steps.reduce((sum, step) => sum + step) : null;
}

const ratio = (amount, divisor) => (amount != null && divisor ? amount / divisor : null);
const rate = (counter) => (now, before, seconds) => ratio(growth(counter, now, before), seconds);
const mean = (micros, count) => (now, before) => ratio(growth(micros, now, before), growth(count, now, before) * 1e6);

function offsetRate(now, before, seconds) {
  const comparable = now.count === before?.count && now.written != null && before.written != null;
  return comparable && now.written >= before.written ? (now.written - before.written) / seconds : null;
}

function slowestResponse(nodes) {
  const times = nodes.flatMap((node) => node.response_micros ?? []);
  return times.length ? Math.max(...times) / 1e6 : null;
}

/** Takes histories of `sampleNodes` and `sampleTopics`. The latter stands in if the nodes report no traffic. */
export function Traffic({ nodes, topics }) {
  const chart = (title, history, format, lines) => html`<${Chart} ...${{ title, history, format, lines }} />`;
  const charts = nodes.some(({ value }) => value?.some((node) => node.traffic))
    ? [
      chart("Records per second", nodes, compact, { Written: rate("records_in") }),
      chart("Bytes per second", nodes, bytes, { In: rate("bytes_in"), Out: rate("bytes_out") }),
      chart("Mean latency", nodes, duration, {
        Produce: mean("produce_micros", "produce_requests"),
        Flush: mean("flush_micros", "flushes"),
      }),
    ]
    : [
      topics && chart("Records per second", topics, compact, { Written: offsetRate }),
      chart("Response time", nodes, duration, { "Slowest node": slowestResponse }),
    ];
  return html`<div class="columns">${charts}</div>`;
}
