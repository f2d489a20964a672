// The records of a topic. The query of the route says which ones are shown, and how.

import { Field, PartitionsField, PositionField, QueryToggle, Select, position } from "../components/form.js";
import { Card } from "../components/layout.js";
import { localTime } from "../format.js";
import { linkWith, route } from "../router.js";
import { html, useLayoutEffect, useState } from "../view.js";
import { RecordDrawer } from "./detail.js";
import { Download } from "./download.js";
import { CopyAsPython, readingCode } from "./python.js";
import { Search } from "./search.js";
import { Tail } from "./tail.js";

const STARTS = { newest: "Newest", oldest: "Oldest", time: "A time", offset: "An offset", live: "Live tail" };
const SCOPES = { all: "Everything", key: "Keys", value: "Values", headers: "Headers" };

const needsPosition = (from) => from === "time" || from === "offset";

/** Returns the parameters of the API for the query of a route. */
const selectionOf = ({ from = "newest", at, partitions, search, scope, uncommitted }) => ({
  order: from === "live" ? undefined : from === "newest" ? "newest" : "oldest",
  start: needsPosition(from) ? at : undefined,
  partitions,
  search,
  search_in: scope,
  isolation_level: uncommitted && "read_uncommitted",
});

function Filters({ query: { from = "newest", at = "", partitions = "", search = "", scope = "all" }, onRepeat }) {
  // The route has the time in UTC, so that a link means the same in every time zone.
  const shownAt = from === "time" ? localTime(Date.parse(at)).slice(0, 19).replace(" ", "T") : at;
  const applied = { from, at: shownAt, partitions, search, scope };
  const [draft, setDraft] = useState(applied);
  useLayoutEffect(() => setDraft(applied), Object.values(applied));
  const bind = (name) =>
    ({ value: draft[name], onInput: (event) => setDraft({ ...draft, [name]: event.target.value }) });

  function apply(draft) {
    const next = linkWith({ ...draft, at: position(draft.from, draft.at) });
    const isSame = Object.keys(applied).every((name) => draft[name] === applied[name]);
    if (isSame || next === location.hash) onRepeat();
    else location.hash = next;
  }
  function startAt(from) {
    const next = { ...draft, from, at: "" };
    setDraft(next);
    if (!needsPosition(next.from)) apply(next);
  }
  function onSubmit(event) {
    event.preventDefault();
    apply(draft);
  }
  return html`
    <form class="fields filters" role="search" onSubmit=${onSubmit}>
      <${Select} label="Start at" options=${STARTS} value=${draft.from}
        onChange=${(event) => startAt(event.target.value)} />
      <${PositionField} kind=${draft.from} ...${bind("at")} />
      <${PartitionsField} ...${bind("partitions")} />
      <${Field} label="Contains" type="search" maxlength="1000" placeholder="Any text" ...${bind("search")} />
      <${Select} label="Search in" options=${SCOPES} ...${bind("scope")} />
      <button>Search</button>
      <button type="button" onClick=${() => startAt(from === "live" ? "newest" : "live")}>
        ${from === "live" ? "End tail" : "Live tail"}
      </button>
    </form>`;
}

export function RecordBrowser({ topic }) {
  const [run, setRun] = useState(0);
  const { query } = route();
  const selection = selectionOf(query);
  return html`
    <${Card}>
      <${Filters} query=${query} onRepeat=${() => setRun(run + 1)} />
      <div class="bar">
        <${QueryToggle} name="columns">JSON as columns<//>
        <${QueryToggle} name="uncommitted">Open and aborted transactions<//>
        <div class="row end">
          <${CopyAsPython} code=${(session) => readingCode(session, topic, selection)} />
          <${Download} topic=${topic} selection=${selection} />
        </div>
      </div>
      <${query.from === "live" ? Tail : Search} key=${JSON.stringify([selection, run])}
        topic=${topic} selection=${selection} asColumns=${query.columns} />
    <//>
    ${query.record && html`
      <${RecordDrawer} key=${query.record} topic=${topic} id=${query.record}
        isolation_level=${selection.isolation_level} />`}`;
}
