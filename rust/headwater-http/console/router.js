// Routes like `#/topics/orders?search=oslo`. They are in the fragment, so the console works under any path prefix.

import { emit } from "./view.js";

function decode(segment) {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

/** Returns the segments and the query parameters of the current route. */
export function route() {
  const [, path, query] = location.hash.match(/^#?\/?([^?]*)(.*)/);
  return { segments: path.split("/").map(decode), query: Object.fromEntries(new URLSearchParams(query)) };
}

/** Returns `?name=value&…` without the empty parameters. */
export function queryString(parameters) {
  const entries = Object.entries(parameters).filter(([, value]) => value != null && value !== "");
  return entries.length ? `?${new URLSearchParams(entries)}` : "";
}

export const link = (...segments) => `#/${segments.map(encodeURIComponent).join("/")}`;

/** Returns a link to the current page with changed query parameters. */
export function linkWith(changes) {
  const { segments, query } = route();
  return link(...segments) + queryString({ ...query, ...changes });
}

/** Changes query parameters in a new entry of the history, which keeps `state` across reloads. */
export function pushQuery(changes, state) {
  history.pushState(state, "", linkWith(changes));
  emit("hashchange");
}

/** Changes query parameters without adding an entry to the history. */
export function replaceQuery(changes) {
  history.replaceState(history.state, "", linkWith(changes));
  emit("hashchange");
}
