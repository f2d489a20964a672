// The state of a live tail: the offsets that it has covered, and its newest records. It outlives its page.
//
// `EventSource` cannot send the token in a header, so this module reads the server-sent events itself.

import { ApiError, call, path, request } from "../api.js";
import { sleep } from "../resource.js";
import { queryString } from "../router.js";
import { recordId } from "./list.js";

const RECORDS_MAX = 100;
const LENGTH_MAX = 8e6;
const FOLLOWERS_MAX = 20;
const RECONNECT_SECONDS = 1;
// Records that arrive without such a gap are one burst.
const BURST_GAP_MS = 2000;

// By topic, the one that was shown last at the end.
const followers = new Map();

/** Returns the tail of a topic, and begins one if there is none. */
export function followerOf(topic) {
  const follower = followers.get(topic) ?? new Follower(topic);
  followers.delete(topic);
  followers.set(topic, follower);
  if (followers.size > FOLLOWERS_MAX) followers.delete(followers.keys().next().value);
  return follower;
}

export const forgetFollower = (topic) => followers.delete(topic);

// A cursor is like `0:17,1:4@TOPIC_ID`.
const topicIdOf = (cursor) => cursor?.split("@")[1];
const offsetsOf = (cursor) => Object.fromEntries(cursor.split("@")[0].split(",").map((pair) => pair.split(":")));
const cursorOf = (offsets, topicId) =>
  (Object.entries(offsets).map((pair) => pair.join(":")).join(",") || "{}") + (topicId ? `@${topicId}` : "");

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

/**
 * The newest of the received records.
 *
 * A backlog arrives one partition after another, so the order of arrival would keep old records of the last one. And
 * timestamps alone would hide a record that arrives with an old one. So bursts rank by their arrival, and the records
 * of one burst by their timestamps, then by their number in the partition.
 */
class Newest {
  count = 0;
  // Oldest first.
  #entries = [];
  #length = 0;
  #burst = 0;
  #arrivedAt = -Infinity;
  // The rank of each partition's last record in this burst.
  #ranks = new Map();

  records = () => this.#entries.map(({ record }) => record).reverse();

  add(record, length) {
    const now = performance.now();
    if (now - this.#arrivedAt > BURST_GAP_MS) {
      this.#burst += 1;
      this.#ranks.clear();
    }
    this.#arrivedAt = now;
    const [, time = -Infinity, number = 0] = this.#ranks.get(record.partition) ?? [];
    const rank = [this.#burst, Math.max(time, record.timestamp ?? 0), number + 1, record.partition];
    this.#ranks.set(record.partition, rank);
    const isOlder = (entry) => {
      const index = rank.findIndex((part, index) => part !== entry.rank[index]);
      return entry.rank[index] < rank[index];
    };
    this.#entries.splice(this.#entries.findLastIndex(isOlder) + 1, 0, { record, length, rank });
    this.count += 1;
    this.#length += length;
    while (this.#entries.length > (this.#length > LENGTH_MAX ? 1 : RECORDS_MAX)) {
      this.#length -= this.#entries.shift().length;
    }
  }
}

class Follower {
  paused = false;
  #topic;
  // The parameters that `#newest` was read with.
  #selection = null;
  #newest = new Newest();
  // Whether its count covers all records from `#firstId` on.
  #isCounted = true;
  #beganAt = null;
  #firstId = null;
  #lastId = null;
  // The records after the last id. A new connection repeats them.
  #unconfirmed = new Set();
  #repeats = new Set();
  #status = { state: "connecting" };

  constructor(topic) {
    this.#topic = topic;
  }

  /** Returns what to draw, which is `previous` if nothing has changed. */
  snapshot(previous) {
    const { count, records } = this.#newest;
    if (previous?.count === count && previous.status === this.#status) return previous;
    const place = { beganAt: this.#beganAt, topicId: topicIdOf(this.#firstId) };
    return { count, isCounted: this.#isCounted, status: this.#status, records: records(), ...place };
  }

  /** Returns the `partitions`, `start` and `end` of all that the tail has covered. */
  range({ partitions }) {
    if (!this.#firstId) return { partitions, start: "latest", end: "latest" };
    const [first, last] = [this.#firstId, this.#lastId].map(offsetsOf);
    const followed = partitions?.split(",") ?? Object.keys(last);
    // Without the idle partitions, the range of a wide topic fits into a URL.
    const moved = followed.filter((partition) => first[partition] !== last[partition]);
    const named = moved.length ? moved : followed.slice(0, 1);
    const cursor = (offsets) => cursorOf(
      Object.fromEntries(named.filter((one) => one in offsets).map((one) => [one, offsets[one]])),
      topicIdOf(this.#firstId),
    );
    return { partitions: named.join(), start: cursor(first), end: cursor(last) };
  }

  /** Applies `selection` to the covered range, and then receives records if `isLive`. Ends at a permanent error. */
  async follow(selection, isLive, signal) {
    this.#status = { state: "connecting" };
    while (!signal.aborted) {
      try {
        if (JSON.stringify(selection) !== JSON.stringify(this.#selection)) await this.#select(selection, signal);
        if (!isLive) return void (this.#status = { state: "paused" });
        this.#repeats = new Set([...this.#repeats, ...this.#unconfirmed]);
        const url = path("topics", this.#topic, "tail") + queryString({ ...selection, decode: true });
        const headers = { Accept: "text/event-stream", ...(this.#lastId && { "Last-Event-ID": this.#lastId }) };
        const response = await request("GET", url, { headers, signal });
        await readEvents(response, (event) => signal.aborted || this.#receive(event));
      } catch (error) {
        if (signal.aborted) return;
        const permanent = error.status < 500 && error.status !== 429;
        this.#status = { state: permanent ? "failed" : "reconnecting", error };
        if (permanent) return;
      }
      await sleep(RECONNECT_SECONDS);
    }
  }

  async #select(selection, signal) {
    const search = (body) => call("POST", path("topics", this.#topic, "search"), body, { signal });
    const newest = new Newest();
    let page = { complete: true };
    if (this.#firstId) {
      if (this.#selection.partitions && this.#selection.partitions !== selection.partitions) {
        // The partitions that were not followed so far begin now.
        const { partitions, isolation_level } = selection;
        const ends = offsetsOf((await search({ partitions, isolation_level, start: "latest" })).next);
        const widened = (cursor) => cursorOf({ ...ends, ...offsetsOf(cursor) }, topicIdOf(cursor));
        [this.#firstId, this.#lastId] = [this.#firstId, this.#lastId].map(widened);
      }
      const range = this.range(selection);
      const records = [];
      page = { next: range.end };
      while (!page.complete && records.length < RECORDS_MAX && JSON.stringify(records).length < LENGTH_MAX) {
        const limit = RECORDS_MAX - records.length;
        const end = page.next;
        page = await search({ ...selection, ...range, end, order: "newest", limit, decode: true });
        records.push(...page.records);
        if (!page.complete && page.next === end) throw new ApiError({ message: page.warnings.join("; "), status: 503 });
      }
      for (const record of records.reverse()) newest.add(record, JSON.stringify(record).length);
    }
    this.#selection = selection;
    this.#newest = newest;
    this.#isCounted = page.complete;
    this.#unconfirmed.clear();
    this.#repeats.clear();
  }

  #receive({ event, id, data }) {
    if (event === "failure") throw new ApiError(JSON.parse(data));
    if (event === "start") this.#status = { state: "live", warnings: JSON.parse(data).warnings };
    if (!event && data) {
      const record = JSON.parse(data);
      this.#unconfirmed.add(recordId(record));
      if (!this.#repeats.delete(recordId(record))) this.#newest.add(record, data.length);
    }
    if (id) {
      this.#beganAt ??= Date.now();
      this.#firstId ??= id;
      this.#lastId = id;
      this.#unconfirmed.clear();
    }
  }
}
