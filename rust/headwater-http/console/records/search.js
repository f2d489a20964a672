// Stored records, one page at a time. The server limits the time of a search, so a page can take several calls.

import { call, path } from "../api.js";
import { Empty } from "../components/layout.js";
import { Failure, Loading, Warnings } from "../components/status.js";
import { Pager } from "../components/table.js";
import { counted, number } from "../format.js";
import { sleep, useEventCount, useTask } from "../resource.js";
import { html, useState } from "../view.js";
import { RecordList } from "./list.js";

const PAGE_RECORDS = 50;
const PAGE_LENGTH_MAX = 4e6;
const RETRY_SECONDS = 2;
const NEW_PAGE = { records: [], warnings: [], scanned: 0, busy: true };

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

function NoRecords({ complete, search }) {
  if (!complete) return html`<${Empty} title="No records found so far">A part of the range has not been read.<//>`;
  if (search) return html`<${Empty} title="No matching records">No record in this range matches the search.<//>`;
  return html`<${Empty} title="No records">Produce a record, or choose another start.<//>`;
}

export function Search({ topic, selection, asColumns }) {
  // Where each page after the first begins.
  const [cursors, setCursors] = useState([]);
  const [page, setPage] = useState(NEW_PAGE);
  useTask(async (signal) => {
    const stopper = new AbortController();
    let page = { ...NEW_PAGE, next: cursors.at(-1) };
    while (!signal.aborted) {
      setPage({ ...page, stop: () => stopper.abort() });
      if (!page.busy) return;
      if (page.error) await sleep(RETRY_SECONDS);
      page = await extend(page, topic, selection, AbortSignal.any([signal, stopper.signal]))
        .catch((error) => ({ ...page, busy: isTemporary(error), error: !stopper.signal.aborted && error }));
    }
  }, [cursors, useEventCount("refresh")]);

  const { records, busy, error, complete } = page;
  const isSearch = selection.search || selection.filter;
  function turn(cursors) {
    setPage(NEW_PAGE);
    setCursors(cursors);
  }
  return html`
    <${Failure} error=${error} />
    <${Warnings} texts=${page.warnings} />
    ${records.length
      ? html`<${RecordList} records=${records} asColumns=${asColumns} />`
      : !busy && !error && html`<${NoRecords} complete=${complete} search=${isSearch} />`}
    ${busy && html`<${Loading}>Reading…<button onClick=${page.stop}>Stop</button><//>`}
    <${Pager} onPrevious=${cursors.length > 0 && (() => turn(cursors.slice(0, -1)))}
      onNext=${!busy && !complete && page.next && (() => turn([...cursors, page.next]))}>
      Page ${cursors.length + 1} · ${counted(records.length, "record")}
      ${isSearch && ` · ${number(page.scanned)} searched`}
    <//>`;
}
