"""Renders records and Arrow data as a table of decoded columns that fits a notebook's cell."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from itertools import chain
from typing import Any

from headwater._display import html
from headwater._headwater import ArrowBatch, Record, first_rows

SHOWN_ROWS = 10
# About as many characters fit side by side on a laptop.
WIDTH = 125
CELL_CHARACTERS = 26
# A larger value is not parsed.
VALUE_BYTES_MAX = 1 << 20
# These come last, and only if there is room.
_MINOR = ("topic", "timestamp_type", "headers", "__topic", "__timestamp_type", "__headers")

Columns = list[tuple[str, list[Any]]]
# The fields of records, by partition and offset.
Fields = Mapping[tuple[int, int], Mapping[str, Any]]


def columns_of(data: Any, count: int) -> Columns:
    """Returns the first rows of Arrow data."""
    columns: Columns = []
    for name, cells in first_rows(data, count):
        columns.append((name, [_parsed(each) if isinstance(each, str) else each for each in cells]))
    return columns


def _parsed(text: str | bytes) -> Any:
    return json.loads(text, parse_float=NumberText, parse_int=NumberText, parse_constant=_constant)


def _constant(word: str) -> float | None:
    return None if word == "NaN" else float(word)


class NumberText(str):
    """A number with the digits that were written."""

    __slots__ = ()


def _fields(value: object) -> Mapping[str, Any] | None:
    if isinstance(value, bytes) and len(value) <= VALUE_BYTES_MAX and value.lstrip().startswith(b"{"):
        try:
            value = _parsed(value)
        except (ValueError, RecursionError):
            return None
    return value if isinstance(value, Mapping) and value else None


def records_table(title: object, records: Sequence[Record], decoded: Fields | None = None, note: str = "") -> str:
    """Renders records with a column for each field. A value without fields is in the column `value`."""
    decoded = decoded or {}
    rows = [decoded.get((each.partition, each.offset)) or _fields(each.value) or {} for each in records]
    names = dict.fromkeys(chain.from_iterable(rows))
    topics = [each.topic for each in records]
    columns: Columns = [
        ("topic", topics if len(set(topics)) > 1 else []),
        ("partition", [each.partition for each in records]),
        ("offset", [each.offset for each in records]),
        ("timestamp", [_Time(html.moment(each.timestamp)) for each in records]),
        ("key", [each.key for each in records]),
    ]
    if not all(rows):
        values = [_BLANK if fields else each.value for each, fields in zip(records, rows, strict=True)]
        columns.append(("value", values))
    for name in names:
        columns.append((str(name), [fields.get(name, _BLANK) for fields in rows]))
    if any(each.headers for each in records):
        columns.append(("headers", [_headers_text(each) for each in records]))
    return _table(title, [column for column in columns if column[1]], note)


def _headers_text(record: Record) -> str:
    return ", ".join(f"{name}: {_text(value)}" for name, value in record.headers)


class _Time(str):
    __slots__ = ()


_BLANK = html.Markup("")


def arrow_table(title: object, columns: Columns, note: str = "") -> str:
    """Renders the columns of a scan, a poll or a query."""
    if columns and not columns[0][1]:
        return html.table(title, [], [], f"no rows; columns: {', '.join(name for name, _ in columns)[:1000]}")
    return _table(title, sorted(columns, key=lambda column: column[0] in _MINOR), note)


def arrow_batch(batch: ArrowBatch) -> str:
    note = f"showing the first {SHOWN_ROWS}" if len(batch) > SHOWN_ROWS else ""
    return arrow_table(html.heading("Batch of", html.counted(len(batch), "row")), columns_of(batch, SHOWN_ROWS), note)


def _table(title: object, columns: Columns, note: str) -> str:
    """Leaves out the columns for which there is no room, and names them."""
    # With few columns, each may be wider.
    widest = max(CELL_CHARACTERS, WIDTH - 18 * len(columns))
    shown: list[tuple[str, list[object]]] = []
    width = 0
    for name, values in columns:
        texts = [_text(value) for value in values]
        limit = CELL_CHARACTERS if name == "key" else widest
        longest = max(len(text) for text in [name, *texts])
        width += 2 + min(limit, longest)
        if width > WIDTH and shown:
            break
        shown.append((name, [_cell(value, text, limit) for value, text in zip(values, texts, strict=True)]))
    if hidden := [name for name, _ in columns[len(shown) :]]:
        names = ", ".join(html.shortened(name, CELL_CHARACTERS) for name in hidden[:12])
        if len(hidden) > 12:
            names += ", …"
        more = f"{html.counted(len(hidden), 'more column')}: {names}"
        note = f"{note}; {more}" if note else more
    head = [html.shortened(name, CELL_CHARACTERS) for name, _ in shown]
    rows = zip(*(cells for _, cells in shown), strict=True)
    return html.table(title, head, rows, note, wraps=False)


def _text(value: object) -> str:
    if isinstance(value, bytes | bytearray | memoryview):
        return html.text_of(bytes(value[: 4 * html.SHOWN_CHARACTERS + 1]))[0]
    if isinstance(value, _Time):
        return value[:19].replace("T", " ")
    if isinstance(value, NumberText) and len(value.partition(".")[2]) > 8 and len(value) > 16:
        # A sum of doubles often ends in a long row of nines.
        return f"{float(value):.14g}"
    if isinstance(value, Mapping):
        return "{" + ", ".join(f"{name}: {_nested(each)}" for name, each in list(value.items())[:20]) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(_nested, value[:20])) + "]"
    return str(value)[: 2 * html.SHOWN_CHARACTERS]


def _nested(value: object) -> str:
    if isinstance(value, Mapping):
        return "{…}"
    if isinstance(value, list):
        return "[…]"
    return _text(value)


def _cell(value: object, text: str, limit: int) -> object:
    if value is None:
        return html.dim("None")
    if value is _BLANK:
        return _BLANK
    if isinstance(value, NumberText | int | float) and not isinstance(value, bool):
        return html.Number(html.shortened(text, limit))
    whole = value if isinstance(value, _Time) else text
    shown = html.shortened(text, limit)
    if shown == whole:
        return shown
    return html.Markup(f'<span title="{html.escape(html.shortened(whole, 240))}">{html.escape(shown)}</span>')
