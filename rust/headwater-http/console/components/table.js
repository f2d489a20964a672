// Tables. `Table` filters, sorts and shows one page at a time, so that 10,000 rows stay fast.
//
// A column has a `title`, and at least one of:
//   value    the name of a field, or a function of the row; used to filter and sort
//   show     a function that returns the content of a cell; default: the value
// With a `format`, the value is a number. `missing` is the text for `null`, and `kind` is a CSS class.
// On a narrow screen, each row is a block, with a title on each cell.

import { number } from "../format.js";
import { replaceQuery, route } from "../router.js";
import { html, useState } from "../view.js";
import { Card, Empty } from "./layout.js";

const COLLATOR = new Intl.Collator("en", { numeric: true });

const valueOf = ({ value }, row) => (typeof value === "function" ? value(row) : row[value]);
const kindOf = (column) => column.kind ?? (column.format && "number");

function cell(column, row) {
  if (column.show) return column.show(row);
  const value = valueOf(column, row);
  if (value == null) return html`<span class="muted">${column.missing ?? "unknown"}</span>`;
  return column.format?.(value) ?? value;
}

function sorted(rows, column, direction) {
  const compare = column.format ? (a, b) => (a ?? -1) - (b ?? -1) : COLLATOR.compare;
  const sign = direction === "ascending" ? 1 : -1;
  return rows.toSorted((a, b) => sign * compare(valueOf(column, a), valueOf(column, b)));
}

function Heading({ column, sort, onSort }) {
  const { title } = column;
  const current = sort?.title === title ? sort.direction : undefined;
  const direction = current === "ascending" ? "descending" : "ascending";
  return html`
    <th class=${kindOf(column)} aria-sort=${current}>
      ${onSort && column.value
        ? html`<button type="button" onClick=${() => onSort({ title, direction })}>${title}</button>`
        : title}
    </th>`;
}

/** Shows all `rows`. `rowKey` identifies a row, so that its focus and its open dialog survive a refresh. */
export const Grid = ({ label, columns, rows, rowKey = (row) => valueOf(columns[0], row), ...sorting }) => html`
  <div class="scroll" tabindex="0" role="group" aria-label="Table of ${label}">
    <table>
      <thead><tr>${columns.map((column) => html`<${Heading} column=${column} ...${sorting} />`)}</tr></thead>
      <tbody>
        ${rows.map((row) => html`
          <tr key=${rowKey(row)}>
            ${columns.map((column) => html`
              <td class=${kindOf(column)} data-title=${column.title}>${cell(column, row)}</td>`)}
          </tr>`)}
      </tbody>
    </table>
  </div>`;

/** A button is disabled if its handler is missing. */
export const Pager = ({ onPrevious, onNext, previous = "Previous", children }) => html`
  <div class="bar pager">
    <span class="muted">${children}</span>
    <button type="button" disabled=${!onPrevious} onClick=${onPrevious}>${previous}</button>
    <button type="button" disabled=${!onNext} onClick=${onNext}>Next</button>
  </div>`;

function NoRows({ label, rows, empty, warnings }) {
  if (rows.length) return html`<${Empty} title="No ${label}">Nothing matches the filter.<//>`;
  if (warnings?.length) return html`<${Empty} title="No known ${label}">The answer is incomplete.<//>`;
  return html`<${Empty} title="No ${label}">${empty}<//>`;
}

/**
 * `label` names the rows in the plural, and `empty` says how to get some. With `warnings`, an empty table does not
 * claim that there are none. The filter is part of the URL.
 */
export function Table(properties) {
  const { label, title, columns, rows, rowKey, tools, filterable = true, pageSize = 50 } = properties;
  const [sort, onSort] = useState(null);
  const [page, setPage] = useState(0);
  const filter = (filterable && route().query.filter) || "";
  const matches = (row) =>
    columns.some((column) => `${valueOf(column, row) ?? ""}`.toLowerCase().includes(filter.toLowerCase()));
  const found = filter ? rows.filter(matches) : rows;
  const sortColumn = columns.find((column) => column.title === sort?.title);
  const last = Math.max(0, Math.ceil(found.length / pageSize) - 1);
  const current = Math.min(page, last);
  const start = current * pageSize;
  const shown = (sortColumn ? sorted(found, sortColumn, sort.direction) : found).slice(start, start + pageSize);

  function onFilter(event) {
    setPage(0);
    replaceQuery({ filter: event.target.value });
  }
  const input = filterable && rows.length > 0 && html`
    <input type="search" aria-label="Filter ${label}" placeholder="Filter ${label}" value=${filter}
      onInput=${onFilter} />`;
  return html`
    <${Card} title=${title} tools=${(input || tools) && html`${input}<div class="row end">${tools}</div>`}>
      ${shown.length
        ? html`<${Grid} rows=${shown} ...${{ label, columns, rowKey, sort, onSort }} />`
        : html`<${NoRows} ...${properties} />`}
      ${last > 0 && html`
        <${Pager} onPrevious=${current > 0 && (() => setPage(current - 1))}
          onNext=${current < last && (() => setPage(current + 1))}>
          ${number(start + 1)}–${number(start + shown.length)} of ${number(found.length)}
        <//>`}
    <//>`;
}
