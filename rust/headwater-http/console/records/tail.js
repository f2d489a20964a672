// The live tail. It keeps only the newest records and draws at a fixed rate, however fast they arrive.
//
// `EventSource` cannot send the token in a header, so this module reads the server-sent events itself.

import { ApiError, path, request } from "../api.js";
import { Empty } from "../components/layout.js";
import { Failure, State, Warnings } from "../components/status.js";
import { counted } from "../format.js";
import { sleep, useTask, useVisible } from "../resource.js";
import { queryString } from "../router.js";
import { html, useState } from "../view.js";
import { RecordList, recordId } from "./list.js";

const RECORDS_MAX = 100;
const LENGTH_MAX = 8e6;
const DRAW_SECONDS = 0.3;
const RECONNECT_SECONDS = 1;

/** Calls `onEvent` with the `{event, id, data}` of each event. The server puts the data on one line. */
async function readEvents(response, onEvent) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let [rest, event] = ["", {}];
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = chunk.value.split("\n");
    lines[0] = rest + lines[0];
    rest = lines.pop();
    for (const line of lines) {
      const colon = line.indexOf(":");
      if (colon > 0) event[line.slice(0, colon)] = line.slice(colon + 1).trim();
      if (line) continue;
      onEvent(event);
      event = {};
    }
  }
}

/** The newest records of a topic, and the place from which the next connection continues. */
class Follower {
  #entries = [];
  #length = 0;
  #lastId = null;
  // The records after the last id. A new connection repeats them.
  #unconfirmed = new Set();
  #repeats = new Set();
  #status = { state: "connecting" };
  #count = 0;

  /** Returns what to draw, which is `previous` if nothing has changed. */
  snapshot(previous) {
    if (previous?.count === this.#count && previous.status === this.#status) return previous;
    return { count: this.#count, status: this.#status, records: this.#entries.map(({ record }) => record).reverse() };
  }

  async follow(url, signal) {
    this.#status = { state: "connecting" };
    while (!signal.aborted) {
      try {
        this.#repeats = new Set([...this.#repeats, ...this.#unconfirmed]);
        const headers = { Accept: "text/event-stream", ...(this.#lastId && { "Last-Event-ID": this.#lastId }) };
        await readEvents(await request("GET", url, { headers, signal }), (event) => this.#receive(event));
      } catch (error) {
        if (signal.aborted) return;
        const permanent = error.status < 500 && error.status !== 429;
        this.#status = { state: permanent ? "failed" : "reconnecting", error };
        if (permanent) return;
      }
      await sleep(RECONNECT_SECONDS);
    }
  }

  #receive({ event, id, data }) {
    if (event === "failure") throw new ApiError(JSON.parse(data));
    if (event === "start") this.#status = { state: "live", warnings: JSON.parse(data).warnings };
    if (!event && data) this.#add(JSON.parse(data), data.length);
    if (id) {
      this.#lastId = id;
      this.#unconfirmed.clear();
    }
  }

  #add(record, length) {
    this.#unconfirmed.add(recordId(record));
    if (this.#repeats.delete(recordId(record))) return;
    this.#count += 1;
    this.#length += length;
    this.#entries.push({ record, length });
    while (this.#entries.length > (this.#length > LENGTH_MAX ? 1 : RECORDS_MAX)) {
      this.#length -= this.#entries.shift().length;
    }
  }
}

export function Tail({ topic, selection, asColumns }) {
  const [follower] = useState(() => new Follower());
  const [{ records, count, status }, setSnapshot] = useState(() => follower.snapshot());
  const [paused, setPaused] = useState(false);
  // A browser opens only six connections to a server, so hidden tabs release theirs.
  const running = useVisible() && !paused;
  useTask(async (signal) => {
    if (!running) return;
    follower.follow(path("topics", topic, "tail") + queryString({ ...selection, decode: true }), signal);
    while (!signal.aborted) {
      setSnapshot((previous) => follower.snapshot(previous));
      await sleep(DRAW_SECONDS);
    }
  }, [running]);
  return html`
    <div class="bar tail">
      <${State} name=${paused ? "paused" : status.state} />
      <span class="muted">
        ${counted(count, "record")} received${count > records.length && `, the last ${records.length} shown`}
      </span>
      <button class="end" onClick=${() => setPaused(!paused)}>${paused ? "Resume" : "Pause"}</button>
    </div>
    <${Failure} error=${status.error} />
    <${Warnings} texts=${status.warnings} />
    ${records.length
      ? html`<${RecordList} records=${records} asColumns=${asColumns} />`
      : html`<${Empty} title="Waiting for records">New records appear here as they are written.<//>`}`;
}
