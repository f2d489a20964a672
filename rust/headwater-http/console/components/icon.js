// Line icons on a grid of 24 × 24. They are decoration: the text or label next to them has the meaning.

import { html } from "../view.js";

const CIRCLE = "M12 3a9 9 0 0 0 0 18a9 9 0 0 0 0-18";
const PATHS = {
  access: "M5 11h14v10H5zM8 11V7a4 4 0 0 1 8 0v4M12 15v2",
  add: "M12 5v14M5 12h14",
  bad: `${CIRCLE}M9 9l6 6M15 9l-6 6`,
  close: "M6 6l12 12M18 6L6 18",
  cluster: "M4 4h16v6H4zM4 14h16v6H4zM7.5 7h.5M7.5 17h.5",
  code: "M8 7l-5 5l5 5M16 7l5 5l-5 5",
  connect: "M9 3v5M15 3v5M6 8h12v3a6 6 0 0 1-12 0zM12 17v4",
  copy: "M9 9h11v11H9zM5 15H4V4h11v1",
  doctor: "M3 12h4l3-7l4 14l3-7h4",
  download: "M12 4v11M7 10l5 5l5-5M5 20h14",
  empty: "M3 9c3-3 6-3 9 0s6 3 9 0M3 15c3-3 6-3 9 0s6 3 9 0",
  good: `${CIRCLE}M8 12l3 3l5-6`,
  groups: "M9 5a3 3 0 0 0 0 6a3 3 0 0 0 0-6M3 20c0-7 12-7 12 0M16 5a3 3 0 0 1 0 6M18 15q3 1 3 5",
  info: `${CIRCLE}M12 11v5M12 8v.1`,
  leave: "M10 4H5v16h5M10 12h10M16 8l4 4l-4 4",
  refresh: "M19 9a7.5 7.5 0 1 0 0 6M20 4v5h-5",
  schemas: "M9 4H7v6l-3 2l3 2v6h2M15 4h2v6l3 2l-3 2v6h-2",
  send: "M4 4l17 8l-17 8l3-8zM7 12h6",
  theme: `${CIRCLE}v18M12 8h4M12 12h5M12 16h4`,
  topics: "M4 6h16M4 12h10M4 18h13",
  transactions: "M4 8h15M15 4l4 4l-4 4M20 16H5M9 12l-4 4l4 4",
  warn: "M12 4l9 16H3zM12 10v4M12 17v.1",
};

export const Icon = ({ name }) =>
  name && html`<svg class="icon" viewBox="0 0 24 24" aria-hidden="true"><path d=${PATHS[name]} /></svg>`;
