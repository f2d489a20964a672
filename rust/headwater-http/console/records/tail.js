// The live tail. It shows the newest records and draws at a fixed rate, however fast they arrive.

import { Empty } from "../components/layout.js";
import { Failure, State, Warnings } from "../components/status.js";
import { clock, counted } from "../format.js";
import { sleep, useTask, useVisible } from "../resource.js";
import { linkWith } from "../router.js";
import { html, useState } from "../view.js";
import { followerOf } from "./follower.js";
import { RecordList } from "./list.js";

const DRAW_SECONDS = 0.3;

function NoRecords({ state }) {
  if (state === "failed") return null;
  if (state === "paused") return html`<${Empty} title="Paused">Resume shows what was written meanwhile.<//>`;
  return html`<${Empty} title="Waiting for records">New records appear here as they are written.<//>`;
}

/** Sets `shown.current` to a function that returns what is on the screen. `onRestart` begins a new tail. */
export function Tail({ topic, selection, asColumns, shown, onRestart }) {
  const [follower] = useState(() => followerOf(topic));
  const [{ records, count, isCounted, status, beganAt, topicId }, setSnapshot] = useState(() => follower.snapshot());
  const [paused, setPaused] = useState(follower.paused);
  const [attempt, setAttempt] = useState(0);
  // A browser opens only six connections to a server, so hidden tabs release theirs.
  const isLive = useVisible() && !paused;
  useTask(async (signal) => {
    follower.paused = paused;
    follower.follow(selection, isLive, signal);
    while (!signal.aborted) {
      setSnapshot((previous) => follower.snapshot(previous));
      await sleep(DRAW_SECONDS);
    }
  }, [isLive, paused, attempt]);
  shown.current = () => ({ selection: { ...selection, ...follower.range(selection) }, records, isTail: true });

  const state = paused && status.state !== "failed" ? "paused" : status.state;
  const hasMore = count > records.length || !isCounted;
  return html`
    <div class="bar tail">
      <${State} name=${state} />
      <span class="muted">
        ${!isCounted && "At least "}${counted(count, "record")} received${beganAt && ` since ${clock(beganAt)}`}
        ${hasMore && `, the last ${records.length} shown`}
      </span>
      ${hasMore && html`<a href=${linkWith(follower.range(selection))}>Show all</a>`}
      <button class="end" disabled=${!beganAt} onClick=${() => setPaused(!paused)}>
        ${paused ? "Resume" : "Pause"}
      </button>
    </div>
    <${Failure} error=${status.error}>
      ${state === "failed" && html`
        <div class="row">
          <button onClick=${() => setAttempt(attempt + 1)}>Try again</button>
          <button onClick=${onRestart}>Skip to new records</button>
        </div>`}
    <//>
    <${Warnings} texts=${status.warnings} />
    ${records.length
      ? html`<${RecordList} records=${records} topicId=${topicId} asColumns=${asColumns} />`
      : html`<${NoRecords} state=${state} />`}`;
}
