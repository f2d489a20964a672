"""Small HTML tables and their cells, with which classes render themselves in notebooks.

All external text passes through `escape`: a value `<script>` is displayed, never executed. Colors are inherited from
the page, so light and dark themes both work. No style sheets, scripts or images, so saved notebooks keep the tables.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

from headwater._headwater import Broker, Record, RecordMetadata
from headwater.errors import HeadwaterError

SHOWN_CHARACTERS = 120
"""Maximum length of a displayed key or value."""
SHOWN_ROWS = 50
"""Maximum rows of a table; a note below it shows the total."""

_LINE = "1px solid rgba(128,128,128,.35)"
_TABLE = "border-collapse:collapse;color:inherit;background:transparent;font-size:90%;margin-left:0;table-layout:auto"
_CELL = f"padding:.2em .7em;border:{_LINE};text-align:left;vertical-align:top;color:inherit;background:transparent"
_NUMBER = _CELL.replace("text-align:left", "text-align:right;font-variant-numeric:tabular-nums")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class Markup(str):
    """Text that is already HTML. Everything else is escaped."""

    __slots__ = ()


class Number(str):
    """The text of a number, which a table aligns to the right."""

    __slots__ = ()


def block(html: str) -> str:
    """Wraps a whole output. Without these classes, Jupyter takes the text between two dollar signs for a formula."""
    return f'<div class="mathjax_ignore tex2jax_ignore" style="color:inherit;overflow-x:auto">{html}</div>'


def problem(text: str) -> str:
    style = "border-left:3px solid rgb(229,72,77);background:rgba(229,72,77,.12);padding:.2em .6em;white-space:pre-wrap"
    return f'<div style="{style}">⚠ {escape(text[:1000])}</div>'


def shortened(text: str, length: int) -> str:
    """Returns at most `length` characters of one line."""
    shown = "".join(map(_visible, text[: length + 1])).replace("\n", " ")
    return shown if len(shown) <= length else f"{shown[: length - 1]}…"


def escape(value: object) -> str:
    # Import `html` only here: every process imports this module, but few need the large tables that `html` loads.
    import html

    return value if isinstance(value, Markup) else html.escape(str(value))


def dim(text: str) -> Markup:
    return Markup(f'<span style="opacity:.6">{escape(text)}</span>')


def or_dash(value: object) -> object:
    return dim("-") if value is None else value


def moment(timestamp_ms: int) -> str:
    """Formats milliseconds since the epoch as ISO 8601 in UTC; times outside the calendar stay numbers."""
    if timestamp_ms == -1:
        # Kafka's value for a missing timestamp.
        return "none"
    try:
        return (_EPOCH + timedelta(milliseconds=timestamp_ms)).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    except OverflowError:
        return f"{timestamp_ms} ms"


def data(value: object) -> str:
    """Formats a key or value as text or hexadecimal; long data is truncated and followed by its full length."""
    if value is None:
        return dim("None")
    if isinstance(value, (bytes, bytearray, memoryview)):
        raw = bytes(value)
        return _cut(*text_of(raw), f"{len(raw):,} bytes")
    text = value if isinstance(value, str) else repr(value)
    return _cut(text[: SHOWN_CHARACTERS + 3], True, f"{len(text):,} characters")


def text_of(raw: bytes) -> tuple[str, bool]:
    """Returns the start of the bytes as text or hexadecimal, and whether that is all of them."""
    # Enough bytes for the displayed text: a UTF-8 character has at most four.
    head = raw[: 4 * SHOWN_CHARACTERS]
    try:
        return head.decode(), len(head) == len(raw)
    except UnicodeDecodeError as error:
        # Truncating inside a character does not make the data binary.
        if len(head) < len(raw) and error.reason == "unexpected end of data":
            return head[: error.start].decode(), False
    head = raw[: SHOWN_CHARACTERS // 2]
    return f"0x{head.hex()}", len(head) == len(raw)


def _cut(text: str, is_whole: bool, length: str) -> str:
    # Two more characters for the 0x of hexadecimal data.
    is_whole = is_whole and len(text) <= SHOWN_CHARACTERS + 2
    shown = escape("".join(map(_visible, text[: SHOWN_CHARACTERS + 2])))
    return Markup(shown if is_whole else f"{shown}… {dim(f'({length})')}")


def _visible(character: str) -> str:
    # Escape control characters and bidirectional marks, which would distort the displayed text.
    if character.isprintable() or character in "\n\t":
        return character
    return character.encode("unicode_escape").decode()


def table(
    title: object, head: Sequence[str], rows: Iterable[Sequence[object]], note: str = "", *, wraps: bool = True
) -> str:
    """Renders a title, a table of at most `SHOWN_ROWS` rows and a note."""
    rows = list(rows)
    parts = [f"<div>{escape(title)}</div>"]
    if rows:
        style = _TABLE if wraps else f"{_TABLE};white-space:nowrap"
        parts.append(f'<table style="{style}"><thead><tr>')
        parts += [f'<th style="{_CELL}">{escape(name)}</th>' for name in head]
        parts.append("</tr></thead><tbody>")
        for row in rows[:SHOWN_ROWS]:
            parts += ["<tr>", *map(_cell, row), "</tr>"]
        parts.append("</tbody></table>")
    if len(rows) > SHOWN_ROWS:
        note = f"{len(rows):,} rows, showing the first {SHOWN_ROWS}. {note}".strip()
    if note:
        parts.append(f"<div>{dim(note)}</div>")
    return block("".join(parts))


def _cell(value: object) -> str:
    if isinstance(value, int) and not isinstance(value, bool):
        return f'<td style="{_NUMBER}">{value:,}</td>'
    style = _NUMBER if isinstance(value, Number) else _CELL
    return f'<td style="{style}">{escape(value)}</td>'


def heading(kind: str, name: object, rest: str = "") -> Markup:
    separator = " · " if rest else ""
    return Markup(f"{escape(kind)} <b>{escape(name)}</b>{separator}{escape(rest)}")


def counted(count: int, what: str) -> str:
    noun = what if count == 1 else f"{what}s"
    return f"{count:,} {noun}"


def size(count: int) -> str:
    """Formats a number of bytes with a unit."""
    amount = float(count)
    for unit in ("bytes", "kB", "MB", "GB"):
        if amount < 1000:
            return f"{amount:,.0f} {unit}" if unit == "bytes" else f"{amount:,.1f} {unit}"
        amount /= 1000
    return f"{amount:,.1f} TB"


def progress(done: int, total: int) -> str:
    """Renders a progress bar."""
    # An empty partition counts as fully read.
    maximum = max(total, 1)
    value = min(done, total) if total > 0 else 1
    return Markup(f'<progress value="{value}" max="{maximum}" style="width:10em"></progress>')


def labelled_progress(label: str, done: int, total: int, rest: str) -> str:
    """Renders a progress bar with a label and numbers."""
    return f'<div style="color:inherit">{escape(label)} {progress(done, total)} {done:,} of {total:,} {dim(rest)}</div>'


def joined(items: Iterable[Any]) -> str:
    return ", ".join(map(str, items))


# The classes that are written in Rust call these through `display.rs`.


def record(record: Record) -> str:
    """Renders a record with one row per field."""
    rows: list[tuple[object, object]] = [
        ("timestamp", moment(record.timestamp)),
        ("key", data(record.key)),
        ("value", data(record.value)),
    ]
    rows += [(f"header {name}", data(value)) for name, value in record.headers]
    return table(
        heading("Record", f"{record.topic}-{record.partition}", f"offset {record.offset:,}"), ["field", "value"], rows
    )


def record_metadata(metadata: RecordMetadata) -> str:
    """Renders the metadata of a delivered record."""
    partition = f"{metadata.topic}-{metadata.partition}"
    rows = [("offset", metadata.offset), ("timestamp", moment(metadata.timestamp))]
    return table(heading("Record in", partition), ["field", "value"], rows)


def broker(broker: Broker) -> str:
    """Renders a broker's address and topics."""
    try:
        topics = broker.topics
    except (HeadwaterError, RuntimeError):
        # The broker is stopped or was created before a fork; its repr shows the state.
        return table(Markup(escape(repr(broker))), [], [])
    address = broker.bootstrap_servers or "this process only"
    title = heading("Broker", address, f"data in {broker.data}")
    return topics._html_table(title, "" if topics else "no topics yet")


def schema(fields: Sequence[tuple[str, str]]) -> str:
    """Renders the names and types of an inferred schema."""
    return table(heading("Schema", counted(len(fields), "field")), ["field", "type"], fields)
