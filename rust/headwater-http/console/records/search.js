// Stored records, one page at a time. The server limits the time of a search, so a page can take several calls.

import { call, path } from "../api.js";
import { Empty } from "../components/layout.js";
import { Failure, Loading, Warnings } from "../components/status.js";
import { Pager } from "../components/table.js";
import { counted, number } from "../format.js";
import { sleep, useEventCount, useTask } from "../resource.js";
import { pushQuery, route } from "../router.js";
import { html, useState } from "../view.js";
import { RecordList } from "./list.js";

const PAGE_RECORDS = 50;
const PAGE_LENGTH_MAX = 4e6;
const RETRY_SECONDS = 2;
const NEW_PAGE = { records: [], warnings: [], scanned: 0, busy: true };

// Where each page after the first begins. The URL only has the current one.
let cursors = history.state?.cursors ?? [];

const isTemporary = ({ status }) => status === 503 || status === 504;

/** Returns `page` with the records of one more call. It stays `busy` while another call could add more. */
async function extend(page, topic, selection, signal) {
  const bound = page.next && { [selection.order === "newest" ? "end" : "start"]: page.next };
  const body = { ...selection, ...bound, limit: PAGE_RECORDS - page.records.length };
  const part = await call("POST", path("topics", topic, "search"), { ...body, decode: true }, { signal });
  const records = [...page.records, ...part.records];
  const length = JSON.stringify(records).length;
  return {
    ...part,
    records,
    scanned: page.scanned + part.scanned,
    warnings: [...new Set([...page.warnings, ...part.warnings])],
    busy: !part.complete && part.next !== page.next && records.length < PAGE_RECORDS && length < PAGE_LENGTH_MAX,
  };
}

function NoRecords({ complete, selection: { search, filter, end } }) {
  if (!complete) return html`<${Empty} title="No records found so far">A part of the range has not been read.<//>`;
  if (search || filter) {
    const advice = filter ? " In a filter, upper and lower case differ, except in the text after ~." : "";
    return html`<${Empty} title="No matching records">No record in this range matches the search.${advice}<//>`;
  }
  if (end) return html`<${Empty} title="No records in this range">Choose an earlier start, or a later end.<//>`;
  return html`<${Empty} title="No records">Produce a record, or choose another start.<//>`;
}

/** Sets `shown.current` to a function that returns what is on the screen. */
export function Search({ topic, selection, asColumns, shown }) {
  const { from, page: numberText } = route().query;
  const pageNumber = from ? Number(numberText) || 2 : 1;
  const [page, setPage] = useState(NEW_PAGE);
  useTask(async (signal) => {
    const stopper = new AbortController();
    let page = { ...NEW_PAGE, next: from };
    while (!signal.aborted) {
      setPage({ ...page, stop: () => stopper.abort() });
      if (!page.busy) return;
      if (page.error) await sleep(RETRY_SECONDS);
      page = await extend(page, topic, selection, AbortSignal.any([signal, stopper.signal]))
        .catch((error) => ({ ...page, busy: isTemporary(error), error: !stopper.signal.aborted && error }));
    }
  }, [from, useEventCount("refresh")]);

  const { records, busy, error, complete } = page;
  const isSearch = selection.search || selection.filter;
  shown.current = () => ({ selection, records });
  // Someone who has opened a link does not know the pages before it.
  const knowsPrevious = pageNumber <= 2 || (cursors[pageNumber - 2] === from && cursors[pageNumber - 3]);
  function turn(number, cursor) {
    if (number > 1) cursors = Object.assign(cursors[pageNumber - 2] === from ? cursors : [], { [number - 2]: cursor });
    if (from) cursors[pageNumber - 2] = from;
    pushQuery(number > 1 ? { page: number, from: cursor } : { page: null, from: null }, { cursors });
  }
  const onPrevious = () => turn(knowsPrevious ? pageNumber - 1 : 1, cursors[pageNumber - 3]);
  return html`
    <${Failure} error=${error} />
    <${Warnings} texts=${page.warnings} />
    ${records.length
      ? html`<${RecordList} records=${records} topicId=${page.topic_id} asColumns=${asColumns} />`
      : !busy && !error && html`<${NoRecords} complete=${complete} selection=${selection} />`}
    ${busy && html`<${Loading}>Reading…<button onClick=${page.stop}>Stop</button><//>`}
    <${Pager} previous=${knowsPrevious ? "Previous" : "First"} onPrevious=${from && onPrevious}
      onNext=${!busy && !complete && page.next && (() => turn(pageNumber + 1, page.next))}>
      Page ${pageNumber} · ${counted(records.length, "record")}
      ${(isSearch || selection.end) && ` · ${number(page.scanned)} searched`}
    <//>`;
}
