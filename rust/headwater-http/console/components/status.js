// Badges and messages, and the loading, failed and stale states of a resource.

import { capitalized, clock } from "../format.js";
import { emit, html, useEffect, useEvent, useState } from "../view.js";
import { Icon } from "./icon.js";
import { Card, Empty } from "./layout.js";

const TOAST_MS = 8000;
const STATES_BY_TONE = {
  good: ["healthy", "active", "Stable", "allow", "live"],
  warn: [
    "degraded", "starting", "fenced", "reconnecting",
    "PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling", "NotReady",
  ],
  bad: ["unavailable", "unreachable", "isolated", "foreign", "Dead", "deny", "failed"],
};

/** `tone` is `good`, `warn`, `bad`, `info`, or missing. */
export const Badge = ({ tone = "", children }) => html`<span class="badge ${tone}">${children}</span>`;

export function State({ name }) {
  const tone = Object.keys(STATES_BY_TONE).find((tone) => STATES_BY_TONE[tone].includes(name));
  return html`<${Badge} tone=${tone}><i class="dot" />${capitalized(name)}<//>`;
}

// A plain word at the start. Anything else, such as `orders-0` or `orders has`, may be a name and keeps its case.
const FIRST_WORD = /^(?:(?:there|it|this|nothing)\b|[a-z]+(?=,? (?!(?:is|has|was|does|needs)\b)))(?=[, ])/;

/** Returns a message of the server as a sentence, with its `literals` as code. */
export const sentence = (text) => text.replace(FIRST_WORD, capitalized).split(/`([^`]*)`/)
  .map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));

export const Notice = ({ tone, title, children }) => html`
  <div class="notice ${tone}" role=${tone === "bad" ? "alert" : "status"}>
    <${Icon} name=${tone} />
    <div>${title && html`<strong>${sentence(title)}</strong>`}${children}</div>
  </div>`;

export const Warnings = ({ texts, tone = "warn" }) =>
  texts?.length > 0 && html`<${Notice} tone=${tone}>${texts.map((text) => html`<p>${sentence(text)}</p>`)}<//>`;

export const Failure = ({ error, children }) => error && html`
  <${Notice} tone="bad" title=${error.message}>${error.hint && html`<p>${sentence(error.hint)}</p>`}${children}<//>`;

export const Loading = ({ children = "Loading…" }) =>
  html`<div class="empty muted loading" role="status"><i class="spinner" />${children}</div>`;

/** Shows the error and the warnings of a resource. */
export const Problems = ({ resource: { data, error, time } }) => html`
  <${Failure} error=${error}>
    ${data && html`<p>The data below is out of date. It was loaded at ${clock(time)}.</p>`}
    <button type="button" onClick=${() => emit("refresh")}>Try again</button>
  <//>
  <${Warnings} texts=${data?.warnings} />`;

/** Calls its child, a function, with the data of `resource` when there is some. `missing` is the title for a 404. */
export function Loaded({ resource, missing, children }) {
  const { data, error } = resource;
  if (missing && error?.status === 404) {
    return html`<${Card}><${Empty} title=${missing}>Check the name. It may also have been deleted.<//><//>`;
  }
  return html`
    <${Problems} resource=${resource} />
    ${data
      ? html`<div class="stack ${error ? "stale" : ""}">${children(data)}</div>`
      : !error && html`<${Loading} />`}`;
}

export function Toast() {
  const [event, setEvent] = useState(null);
  useEvent("toast", setEvent);
  useEffect(() => {
    const timer = setTimeout(setEvent, TOAST_MS, null);
    return () => clearTimeout(timer);
  }, [event]);
  return html`<div class="toast" role="status">${event?.detail}</div>`;
}
