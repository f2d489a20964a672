"""Renders topics, records, groups and other objects as small HTML tables for notebooks.

All external text passes through `_escape`: a value `<script>` is displayed, never executed. Colors are inherited from
the page, so light and dark themes both work. No style sheets, scripts or images, so saved notebooks keep the tables.
"""

from __future__ import annotations

import html
from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta, timezone
from typing import TYPE_CHECKING, Any

from headwater.errors import HeadwaterError

if TYPE_CHECKING:
    from headwater import _types
    from headwater._cluster.status import ClusterStatus, NodeStatus, PartitionStatus
    from headwater._headwater import Broker, Record, RecordMetadata
    from headwater._topic import Topic, Topics
    from headwater.lake import Progress

SHOWN_CHARACTERS = 120
"""Maximum length of a displayed key or value."""
SHOWN_ROWS = 50
"""Maximum rows of a table; a note below it shows the total."""

_LINE = "1px solid rgba(128,128,128,.35)"
_TABLE = "border-collapse:collapse;color:inherit;background:transparent;font-size:90%"
_CELL = f"padding:.2em .7em;border:{_LINE};text-align:left;vertical-align:top;color:inherit;background:transparent"
_NUMBER = _CELL.replace("text-align:left", "text-align:right;font-variant-numeric:tabular-nums")
_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)


class _Markup(str):
    """Text that is already HTML. Everything else is escaped."""

    __slots__ = ()


def _escape(value: object) -> str:
    return value if isinstance(value, _Markup) else html.escape(str(value))


def _dim(text: str) -> _Markup:
    return _Markup(f'<span style="opacity:.6">{_escape(text)}</span>')


def _or_dash(value: object) -> object:
    return _dim("-") if value is None else value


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
        return _dim("None")
    if isinstance(value, (bytes, bytearray, memoryview)):
        raw = bytes(value)
        return _cut(*_text_of(raw), f"{len(raw):,} bytes")
    text = value if isinstance(value, str) else repr(value)
    return _cut(text[: SHOWN_CHARACTERS + 3], True, f"{len(text):,} characters")


def _text_of(raw: bytes) -> tuple[str, bool]:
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
    shown = _escape("".join(map(_visible, text[: SHOWN_CHARACTERS + 2])))
    return _Markup(shown if is_whole else f"{shown}… {_dim(f'({length})')}")


def _visible(character: str) -> str:
    # Escape control characters and bidirectional marks, which would distort the displayed text.
    if character.isprintable() or character in "\n\t":
        return character
    return character.encode("unicode_escape").decode()


def table(title: object, head: Sequence[str], rows: Iterable[Sequence[object]], note: str = "") -> str:
    """Renders a title, a table of at most `SHOWN_ROWS` rows and a note."""
    rows = list(rows)
    parts = [f'<div style="color:inherit"><div>{_escape(title)}</div>']
    if rows:
        parts.append(f'<table style="{_TABLE}"><thead><tr>')
        parts += [f'<th style="{_CELL}">{_escape(name)}</th>' for name in head]
        parts.append("</tr></thead><tbody>")
        for row in rows[:SHOWN_ROWS]:
            parts += ["<tr>", *map(_cell, row), "</tr>"]
        parts.append("</tbody></table>")
    if len(rows) > SHOWN_ROWS:
        note = f"{len(rows):,} rows, showing the first {SHOWN_ROWS}. {note}".strip()
    if note:
        parts.append(f"<div>{_dim(note)}</div>")
    return "".join([*parts, "</div>"])


def _cell(value: object) -> str:
    if isinstance(value, int) and not isinstance(value, bool):
        return f'<td style="{_NUMBER}">{value:,}</td>'
    return f'<td style="{_CELL}">{_escape(value)}</td>'


def _title(kind: str, name: object, rest: str = "") -> _Markup:
    return _Markup(f"{_escape(kind)} <b>{_escape(name)}</b>{' · ' if rest else ''}{_escape(rest)}")


def _counted(count: int, what: str) -> str:
    return f"{count:,} {what}" + ("" if count == 1 else "s")


# Records


def record(record: Record) -> str:
    """Renders a record with one row per field."""
    rows: list[tuple[object, object]] = [
        ("timestamp", moment(record.timestamp)),
        ("key", data(record.key)),
        ("value", data(record.value)),
    ]
    rows += [(f"header {name}", data(value)) for name, value in record.headers]
    return table(
        _title("Record", f"{record.topic}-{record.partition}", f"offset {record.offset:,}"), ["field", "value"], rows
    )


def records(records: Sequence[Record]) -> str:
    """Renders records with one row each."""
    topics = {record.topic for record in records}
    has_headers = any(record.headers for record in records[:SHOWN_ROWS])
    head = [*(["topic"] if len(topics) > 1 else []), "partition", "offset", "timestamp", "key", "value"]
    head += ["headers"] if has_headers else []

    def row(record: Record) -> list[object]:
        cells: list[object] = [record.topic] if len(topics) > 1 else []
        cells += [record.partition, record.offset, moment(record.timestamp), data(record.key), data(record.value)]
        if has_headers:
            cells.append(_Markup(", ".join(f"{_escape(name)}: {data(value)}" for name, value in record.headers)))
        return cells

    shown = [row(record) for record in records[:SHOWN_ROWS]]
    cut = len(records) > SHOWN_ROWS
    note = f"showing the first {SHOWN_ROWS}" if cut else ""
    subtitle = f"of topic {next(iter(topics))}" if len(topics) == 1 else ""
    return table(_title("", _counted(len(records), "record"), subtitle), head, shown, note)


def record_metadata(metadata: RecordMetadata) -> str:
    """Renders the metadata of a delivered record."""
    partition = f"{metadata.topic}-{metadata.partition}"
    rows = [("offset", metadata.offset), ("timestamp", moment(metadata.timestamp))]
    return table(_title("Record in", partition), ["field", "value"], rows)


# Brokers and topics


def broker(broker: Broker) -> str:
    """Renders a broker's address and topics."""
    try:
        topics = broker.topics
    except (HeadwaterError, RuntimeError):
        # The broker is stopped or was created before a fork; its repr shows the state.
        return table(_Markup(_escape(repr(broker))), [], [])
    address = broker.bootstrap_servers or "this process only"
    title = _title("Broker", address, f"data in {broker.data}")
    return table(title, _TOPICS, _topic_rows(topics), "" if topics else "no topics yet")


def topics(topics: Topics) -> str:
    """Renders one row per topic."""
    return table(_title("", _counted(len(topics), "topic")), _TOPICS, _topic_rows(topics))


_TOPICS = ["topic", "partitions", "records"]


def _topic_rows(topics: Topics) -> list[Sequence[object]]:
    rows: list[Sequence[object]] = []
    for number, (name, topic) in enumerate(topics.items()):
        if number < SHOWN_ROWS:
            try:
                partitions = topic.partitions
            except HeadwaterError as error:
                rows.append((name, _dim("?"), _dim(str(error))))
                continue
            rows.append((name, len(partitions), sum(partition.length for partition in partitions)))
        else:
            rows.append((name,))
    return rows


def topic(topic: Topic) -> str:
    """Renders the partitions of a topic with their offsets, or the error if they cannot be read."""
    try:
        partitions = topic.partitions
    except (HeadwaterError, RuntimeError) as error:
        return table(_title("Topic", topic.name), [], [], str(error))
    count = sum(partition.length for partition in partitions)
    title = _title("Topic", topic.name, f"{_counted(len(partitions), 'partition')}, {_counted(count, 'record')}")
    rows = [(*partition, partition.length) for partition in partitions]
    note = "counted by offsets; after transactions or compaction, count() has the exact number"
    return table(title, ["partition", "start", "end", "records"], rows, note)


def topic_description(topic: _types.TopicDescription) -> str:
    """Renders the leaders and replicas of a topic."""
    kind = "Internal topic" if topic.internal else "Topic"
    rows = [
        (p.partition, _or_dash(p.leader), p.leader_epoch, _list(p.replicas), _list(p.isr)) for p in topic.partitions
    ]
    title = _title(kind, topic.name, _counted(len(topic.partitions), "partition"))
    return table(title, ["partition", "leader", "epoch", "replicas", "in sync"], rows, f"id {topic.topic_id}")


def settings(settings: _types.Settings) -> str:
    """Renders settings; those with a non-default value come first."""
    ordered = sorted(settings.items(), key=lambda item: (item[1].source == "DEFAULT_CONFIG", item[0]))

    def row(name: str, setting: _types.ConfigValue) -> Sequence[object]:
        value = _dim("hidden") if setting.sensitive else _or_dash(setting.value)
        return name, value, setting.source.lower().replace("_", " "), setting.documentation or ""

    rows = [row(name, setting) for name, setting in ordered]
    return table(_title("", _counted(len(rows), "setting")), ["setting", "value", "from", "meaning"], rows)


def cluster(cluster: _types.ClusterDescription) -> str:
    """Renders the brokers of a cluster."""
    rows = [(node.id, f"{node.host}:{node.port}", _or_dash(node.rack)) for node in cluster.nodes]
    rest = f"{_counted(len(rows), 'broker')}, controller {cluster.controller_id}"
    return table(_title("Cluster", cluster.cluster_id, rest), ["broker", "address", "rack"], rows)


def export_progress(progress: Progress) -> str:
    """Renders the result of an export."""
    title = _title("Exported", _counted(progress.records, "record"))
    note = f"wrote {size(progress.bytes_written)} in {_counted(progress.files, 'file')}"
    note += f", and {_counted(progress.dead_letters, 'dead letter')}" if progress.dead_letters else ""
    return table(title, ["partition", "end offset"], sorted(progress.end_offsets.items()), note)


def schema(fields: Sequence[tuple[str, str]]) -> str:
    """Renders the names and types of an inferred schema."""
    return table(_title("Schema", _counted(len(fields), "field")), ["field", "type"], fields)


def size(count: int) -> str:
    """Formats a number of bytes with a unit."""
    amount = float(count)
    for unit in ("bytes", "kB", "MB", "GB"):
        if amount < 1000:
            return f"{amount:,.0f} {unit}" if unit == "bytes" else f"{amount:,.1f} {unit}"
        amount /= 1000
    return f"{amount:,.1f} TB"


# The picture of a `Cluster`

# These colors are readable on light and dark pages. Each state is also shown as text.
_GREEN, _BLUE, _AMBER, _RED, _GRAY = "46,160,67", "56,139,253", "219,143,0", "229,72,77", "128,128,128"
_STATES = {
    "running": ("●", _GREEN),
    "starting": ("◌", _GRAY),
    "paused": ("‖", _AMBER),
    "isolated": ("⊘", _AMBER),
    "down": ("✕", _RED),
}
_BAR_EM = 9


def cluster_status(status: ClusterStatus) -> str:
    """Draws a column per node and a row per partition, with the log of each replica as a bar."""
    rows = [
        (
            _Markup(f"<b>{_escape(p.topic)}-{p.partition}</b>" + ("<br>no leader" if p.leader is None else "")),
            _Markup(f"ISR {_list(p.isr) or 'empty'}<br>high watermark {_offset(p.high_watermark)}"),
            *(_replica(p, node) for node in status.nodes),
        )
        for p in status.partitions
    ]
    legend = (
        f"{_bar(1, _BLUE)} committed &nbsp; {_bar(1, _AMBER)} not committed &nbsp; {_bar(1, _GRAY)} unknown "
        "&nbsp; end: the offset after the last record on the disk of that node"
    )
    nodes = [_node(node) for node in status.nodes]
    title = _title("Cluster of", _counted(len(nodes), "node"), status.warning or ("" if rows else "no topics yet"))
    if not rows:
        return f'<div style="color:inherit"><div>{title}</div>{" ".join(nodes)}</div>'
    return table(title, ["partition", "", *nodes], rows) + f'<div style="font-size:80%;opacity:.8">{legend}</div>'


def _node(node: NodeStatus) -> str:
    symbol, color = _STATES[node.state]
    style = f"border:2px solid rgb({color});background:rgba({color},.15);border-radius:.5em;padding:.3em .7em"
    return _Markup(
        f'<div style="display:inline-block;{style}" title="log: {_escape(node.log_file)}">'
        f"node {node.id} {symbol} {node.state}<br>{_dim(node.address)}</div>"
    )


def _replica(partition: PartitionStatus, node: NodeStatus) -> str:
    role = partition.role(node.id)
    if role is None:
        return _dim("no replica")
    end = partition.end_offsets[node.id] or 0
    em_per_record = _BAR_EM / max(1, *(other or 0 for other in partition.end_offsets.values()))
    # A replica that is out of sync can have other records than the leader at the same offsets.
    if partition.high_watermark is None or role == "out of sync":
        bars = _bar(end * em_per_record, _GRAY)
    else:
        committed = min(end, partition.high_watermark)
        bars = _bar(committed * em_per_record, _BLUE) + _bar((end - committed) * em_per_record, _AMBER)
    label = "<b>★ leader</b>" if role == "leader" else role
    return _Markup(
        f'<div style="white-space:nowrap;opacity:{1 if node.state == "running" else 0.65}">'
        f"{label}, end {_offset(partition.end_offsets[node.id])}"
        f'<div style="width:{_BAR_EM}em;line-height:0;height:.8em;background:rgba({_GRAY},.15)">{bars}</div></div>'
    )


def _bar(em: float, color: str) -> str:
    if not em:
        return ""
    return f'<span style="display:inline-block;width:{em:.2f}em;height:.8em;background:rgb({color})"></span>'


def _offset(offset: int | None) -> str:
    return "?" if offset is None else f"{offset:,}"


# Groups


def groups(groups: Sequence[_types.GroupListing]) -> str:
    """Renders one row per group."""
    rows = [(group.group, group.state, group.group_type or "classic") for group in groups]
    return table(_title("", _counted(len(rows), "group")), ["group", "state", "type"], rows)


def group(group: _types.GroupDescription) -> str:
    """Renders a group and its members."""
    members = _counted(len(group.members), "member")
    title = _title("Group", group.group, f"{group.group_type}, {group.state}, {members}")
    return table(
        title, _MEMBER, map(_member_row, group.members), f"assignor {group.protocol}" if group.protocol else ""
    )


def member(member: _types.MemberDescription) -> str:
    """Renders a member of a group."""
    return table(_title("Member", member.member_id), _MEMBER, [_member_row(member)])


_MEMBER = ["member", "client", "host", "partitions"]


def _member_row(member: _types.MemberDescription) -> Sequence[object]:
    name = member.member_id if member.instance_id is None else f"{member.member_id} ({member.instance_id})"
    return name, member.client_id, member.host, _list(f"{p.topic}-{p.partition}" for p in member.assignment)


def lag(lag: _types.GroupLag) -> str:
    """Renders the lag of a group, with a progress bar per partition."""
    rows = [
        (
            row.topic,
            row.partition,
            _or_dash(row.committed),
            _or_dash(row.end),
            _or_dash(row.lag),
            _share(row.committed, row.end),
            _or_dash(row.member),
        )
        for row in lag
    ]
    head = ["topic", "partition", "committed", "end", "lag", "read", "member"]
    note = "" if rows else "the group has no committed offsets and no assigned partitions"
    behind = f"{'' if lag.exact else 'at least '}{lag.total:,} behind"
    return table(_title("Group", lag.group, f"{lag.state}, {behind}"), head, rows, note)


def _share(committed: int | None, end: int | None) -> object:
    if committed is None or end is None:
        return _dim("-")
    return progress(committed, end)


def progress(done: int, total: int) -> str:
    """Renders a progress bar."""
    # An empty partition counts as fully read.
    value, maximum = (done, total) if total > 0 else (1, 1)
    return _Markup(f'<progress value="{min(value, maximum)}" max="{maximum}" style="width:10em"></progress>')


def labelled_progress(label: str, done: int, total: int, rest: str) -> str:
    """Renders a progress bar with a label and numbers."""
    return (
        f'<div style="color:inherit">{_escape(label)} {progress(done, total)} {done:,} of {total:,} {_dim(rest)}</div>'
    )


def _list(items: Iterable[Any]) -> str:
    return ", ".join(map(str, items))
