// Hooks that load data and keep it fresh. Polls never overlap, and a hidden tab sends none.

import { call } from "./api.js";
import { useEvent, useLayoutEffect, useState } from "./view.js";

const TIMEOUT_MS = 45_000;
const HISTORY_SECONDS = 15 * 60;
// Samples by URL, oldest first. They outlive the page that took them.
const histories = new Map();

export const sleep = (seconds) => new Promise((resolve) => setTimeout(resolve, seconds * 1000));

/** Runs `task(signal)`, and aborts it when a dependency changes or the component disappears. */
export function useTask(task, dependencies) {
  useLayoutEffect(() => {
    const controller = new AbortController();
    task(controller.signal);
    return () => controller.abort();
  }, dependencies);
}

/** Returns how often an event has occurred, for use as a dependency. */
export function useEventCount(name) {
  const [count, setCount] = useState(0);
  useEvent(name, () => setCount((count) => count + 1));
  return count;
}

export function useVisible() {
  useEventCount("visibilitychange");
  return !document.hidden;
}

function remember(url, value) {
  const time = Date.now() / 1000;
  const recent = (histories.get(url) ?? []).filter((sample) => time - sample.time < HISTORY_SECONDS);
  histories.set(url, [...recent, { time, value }]);
}

/**
 * Gets `url` every `seconds` (0: once), after each `refresh` event, and when `version` changes.
 * Returns `{data, time, error, history}`.
 * After a failure, `data` and `time` are those of the last success. `history` has the results of `sample(data)`.
 * `expand(data, signal)` can make further calls, and its result replaces `data`.
 */
export function useResource(url, { seconds = 5, sample, version, expand = (data) => data } = {}) {
  const [state, setState] = useState({});
  const active = useVisible() || seconds === 0;
  useTask(async (signal) => {
    while (active && !signal.aborted) {
      const limited = AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]);
      const loading = call("GET", url, undefined, { signal: limited }).then((data) => expand(data, limited));
      const result = await loading.then(
        (data) => ({ data, time: Date.now(), error: null }),
        (error) => ({ error }),
      );
      if (signal.aborted) return;
      if (sample) remember(url, result.data ? sample(result.data) : null);
      setState((old) => ({ ...(old.url === url && old), ...result, url }));
      // Each denied request adds a line to the log of the broker.
      if (seconds === 0 || result.error?.status === 403) return;
      await sleep(seconds);
    }
  }, [url, active, version, useEventCount("refresh")]);
  return { ...(state.url === url && state), history: histories.get(url) ?? [] };
}
