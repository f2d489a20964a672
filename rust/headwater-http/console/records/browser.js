// The records of a topic. The query of the route says which ones are shown, and how.

import { Field, PartitionsField, PositionField, QueryToggle, Select, position } from "../components/form.js";
import { Card } from "../components/layout.js";
import { localTime } from "../format.js";
import { linkWith, replaceQuery, route } from "../router.js";
import { html, useLayoutEffect, useRef, useState } from "../view.js";
import { NUMBER_FORMATS } from "./bytes.js";
import { RecordDrawer } from "./detail.js";
import { Download } from "./download.js";
import { forgetFollower } from "./follower.js";
import { CopyAsPython, readingCode } from "./python.js";
import { Search } from "./search.js";
import { tableOptions } from "./table.js";
import { Tail } from "./tail.js";

const STARTS = {
  newest: "Newest first", earliest: "Earliest", time: "A time", offset: "An offset", latest: "Live tail",
};
const ENDS = { latest: "The end", time: "A time", offset: "An offset" };
const SCOPES = { all: "Everything", key: "Keys", value: "Values", headers: "Headers" };
const FORMATS = {
  auto: "Automatic", string: "Plain", ...NUMBER_FORMATS, avro: "Avro", protobuf: "Protobuf", "json-schema": "JSON Schema",
};

const needsPosition = (kind) => kind === "time" || kind === "offset";

/** Returns the kind of a position. Without one, the newest records come first; at `latest`, only new ones follow. */
function kindOf(start) {
  if (!start) return "newest";
  return ["earliest", "latest"].includes(start) ? start : /^(@|\d{4}-)/.test(start) ? "time" : "offset";
}

/** Returns a time of the API, which is in UTC unless it has an offset, as the value of an input. */
function localInput(time) {
  const milliseconds = time[0] === "@" ? Number(time.slice(1)) : Date.parse(time.replace(/[T ][\d:.]+$/, "$&Z"));
  return localTime(milliseconds).slice(0, 19).replace(" ", "T");
}

const inputOf = (kind, position) => (kind === "time" ? localInput(position) : kind === "offset" ? position : "");

/** Returns the parameters of the API. The query of the route has the same names and values. */
function selectionOf({ start, end, partitions, search, search_in, filter, key_format, value_format, isolation_level }) {
  const range = !start ? { order: "newest", end } : start !== "latest" && { start, end };
  const text = search && { search, search_in };
  return { ...range, partitions, ...text, filter, key_format, value_format, isolation_level };
}

const FormatSelect = ({ label, name }) => html`
  <${Select} label=${label} options=${FORMATS} value=${route().query[name] ?? "auto"}
    onChange=${({ target: { value } }) => replaceQuery({ [name]: value === "auto" ? null : value })} />`;

function Filters({ query, onRepeat, onNewTail }) {
  const { start, end = "latest", partitions = "", search = "", search_in = "all", filter = "" } = query;
  const [kind, endKind] = [start, end].map(kindOf);
  const range = { kind, at: inputOf(kind, start), endKind, endAt: inputOf(endKind, end) };
  const applied = { ...range, partitions, search, search_in, filter };
  const [draft, setDraft] = useState(applied);
  useLayoutEffect(() => setDraft(applied), Object.values(applied));
  const bind = (name) =>
    ({ value: draft[name], onInput: (event) => setDraft({ ...draft, [name]: event.target.value }) });

  function apply(draft) {
    const { kind, at, endKind, endAt, partitions, search, search_in, filter } = draft;
    const next = linkWith({
      start: needsPosition(kind) ? position(kind, at) : kind === "newest" ? null : kind,
      end: needsPosition(endKind) && endAt && kind !== "latest" ? position(endKind, endAt) : null,
      partitions,
      // Pasted text often has a space around it.
      search: search.trim(),
      search_in: search_in === "all" ? null : search_in,
      filter: filter.trim(),
      page: null,
      from: null,
    });
    const isSame = !query.from && Object.keys(applied).every((name) => draft[name] === applied[name]);
    if (isSame || next === location.hash) onRepeat();
    else location.hash = next;
  }
  function startAt(next) {
    const changed = { ...draft, kind: next, at: "" };
    setDraft(changed);
    if (next === "latest" && kind !== "latest") onNewTail();
    if (!needsPosition(next)) apply(changed);
  }
  function endAt(endKind) {
    const changed = { ...draft, endKind, endAt: "" };
    setDraft(changed);
    if (!needsPosition(endKind) && (draft.at || !needsPosition(draft.kind))) apply(changed);
  }
  function onSubmit(event) {
    event.preventDefault();
    apply(draft);
  }
  return html`
    <form class="fields filters" role="search" onSubmit=${onSubmit}>
      <${Select} label="Start at" options=${STARTS} value=${draft.kind}
        onChange=${(event) => startAt(event.target.value)} />
      <${PositionField} kind=${draft.kind} ...${bind("at")} />
      ${draft.kind !== "latest" && html`
        <${Select} label="End at" options=${ENDS} value=${draft.endKind}
          onChange=${(event) => endAt(event.target.value)} />
        <${PositionField} kind=${draft.endKind} isEnd ...${bind("endAt")} />`}
      <${PartitionsField} ...${bind("partitions")} />
      <${Field} label="Contains" type="search" maxlength="1000" placeholder="Any text" ...${bind("search")} />
      <${Select} label="Search in" options=${SCOPES} ...${bind("search_in")} />
      <div class="break" />
      <${FormatSelect} label="Key format" name="key_format" />
      <${FormatSelect} label="Value format" name="value_format" />
      <${Field} label="Filter on fields" type="search" maxlength="1000" placeholder="city = Oslo and price > 10"
        ...${bind("filter")} />
      <button>Search</button>
      <button type="button" onClick=${() => startAt(kind === "latest" ? "newest" : "latest")}>
        ${kind === "latest" ? "End tail" : "Live tail"}
      </button>
    </form>`;
}

export function RecordBrowser({ topic, topicId }) {
  const [run, setRun] = useState(0);
  const { query } = route();
  const selection = selectionOf(query);
  const shown = useRef();
  const repeat = () => setRun(run + 1);
  function restartTail() {
    forgetFollower(topic);
    repeat();
  }
  const code = async (session, signal) =>
    readingCode(session, topic, await tableOptions(topic, shown.current(), signal));
  return html`
    <${Card}>
      <${Filters} query=${query} onRepeat=${repeat} onNewTail=${() => forgetFollower(topic)} />
      <div class="bar">
        <${QueryToggle} name="columns">JSON as columns<//>
        <${QueryToggle} name="isolation_level" value="read_uncommitted">Open and aborted transactions<//>
        <div class="row end">
          <${CopyAsPython} code=${code} />
          <${Download} topic=${topic} shown=${() => shown.current()} />
        </div>
      </div>
      <${query.start === "latest" ? Tail : Search} key=${JSON.stringify([selection, run])}
        ...${{ topic, selection, shown }} asColumns=${query.columns} onRestart=${restartTail} />
    <//>
    ${query.record && html`
      <${RecordDrawer} key=${query.record} id=${query.record} ...${{ topic, topicId, selection }} />`}`;
}
