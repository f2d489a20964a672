// A line chart of the history of a resource. The legend has the latest values, or those under the pointer.

import { clock, duration } from "../format.js";
import { html, useLayoutEffect, useRef, useState } from "../view.js";
import { Card } from "./layout.js";

// Visible in both themes.
const COLORS = ["#10a394", "#8b72f0"];
const HEIGHT = 140;
const SPAN_SECONDS_MIN = 60;
// Samples that are further apart are not connected, because nothing is known about the time between them.
const GAP_SECONDS = 30;
// The distances between the labels of an axis of durations, in seconds.
const TIME_STEPS = [1e-5, 1e-4, 1e-3, 0.01, 0.1, 1].flatMap((unit) => [unit, 2 * unit, 5 * unit]).concat(
  [10, 20, 60, 120, 300, 600, 1200, 3600, 7200, 14_400, 28_800],
  [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 5000, 20_000].map((days) => days * 86_400),
);

function options(element, count, format, onCursor) {
  const axis = {
    stroke: () => getComputedStyle(element).color,
    font: `11px ${getComputedStyle(element).fontFamily}`,
    ticks: { show: false },
    grid: { stroke: "#88999926", width: 1 },
  };
  const ofDurations = format === duration && { size: 72, incrs: TIME_STEPS };
  const line = (color) =>
    ({ stroke: color, fill: `${color}1c`, width: 2, points: { size: 3, space: 0, width: 0, fill: color } });
  return {
    width: element.clientWidth,
    height: HEIGHT,
    pxAlign: false,
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, points: { size: 7 } },
    hooks: { setCursor: [(plot) => onCursor(plot.cursor.idx)] },
    series: [{}, ...COLORS.slice(0, count).map(line)],
    scales: {
      x: { range: ({ data: [times] }) => [Math.min(times[0], times.at(-1) - SPAN_SECONDS_MIN), times.at(-1)] },
      y: { range: (_plot, _min, max) => [0, max * 1.2 || 4] },
    },
    axes: [
      { ...axis, size: 26, space: 80, grid: { show: false }, values: (_, all) => all.map((at) => clock(at * 1000)) },
      { ...axis, size: 60, space: 24, values: (_, all) => all.map(format), ...ofDurations },
    ],
  };
}

/** Returns the times, and then the values of each line. */
function columns(history, lines) {
  const values = (line) => history.map(({ time, value }, index) => {
    const before = history[index - 1];
    const seconds = time - before?.time;
    return value == null || seconds > GAP_SECONDS ? null : (line(value, before?.value, seconds) ?? null);
  });
  return [history.map(({ time }) => time), ...Object.values(lines).map(values)];
}

/** `lines` has a function by label. It gets a sample, the one before it, and the seconds between them. */
export function Chart({ title, history, lines, format }) {
  const [element, plot] = [useRef(), useRef()];
  const [cursor, setCursor] = useState(null);
  const labels = Object.keys(lines);
  const data = columns(history, lines);
  useLayoutEffect(() => {
    plot.current = new uPlot(options(element.current, labels.length, format, setCursor), data, element.current);
    const observer = new ResizeObserver(([{ contentRect: { width } }]) => {
      plot.current.setSize({ width, height: HEIGHT });
    });
    observer.observe(element.current);
    return () => {
      observer.disconnect();
      plot.current.destroy();
    };
  }, [title]);
  useLayoutEffect(() => void plot.current.setData(data), [history]);

  const legend = labels.map((label, index) => {
    const value = data[index + 1].at(cursor ?? -1);
    return html`
      <span class="legend">
        <i class="dot" style=${{ color: COLORS[index] }} />${label}<b>${value == null ? "no data" : format(value)}</b>
      </span>`;
  });
  return html`
    <${Card} title=${title}>
      <div class="row legends">${legend}</div>
      <div class="plot muted" ref=${element} role="img" aria-label="${title} over time" />
    <//>`;
}
