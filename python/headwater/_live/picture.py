"""Draws a topic as in a lecture: each partition is a row of records, and each group has a marker below it.

Colors only repeat what the text says, and are translucent, so that the page's own text color is readable on them.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise

from headwater._display import html, record_tables
from headwater._live import keys
from headwater._live.monitor import FIRST_OFFSETS, LAST_OFFSETS, Group, Partition, ShownRecord, Snapshot
from headwater._live.view import Picture

_GRAY = "128,128,128"
_MEMBERS_MAX = 8
# The deleted records, the first ones, a gap, the last ones, and the next offset.
_BOXES = 1 + FIRST_OFFSETS + 1 + LAST_OFFSETS + 1
# A narrow page scrolls, because a clipped label could look like that of another key.
_GRID = f"display:grid;gap:1px 2px;grid-template-columns:2.6em repeat({_BOXES},minmax(min-content,4.2em)) minmax(0,1fr)"
_BOX = "box-sizing:border-box;border-radius:3px;padding:1px;text-align:center;white-space:nowrap"


def draw(snapshot: Snapshot) -> Picture:
    rate = f"{_rate(snapshot.rates[-1])} records/s" if snapshot.rates else "measuring the rate"
    records = html.counted(sum(each.length for each in snapshot.offsets), "offset")
    summary = f"{html.counted(len(snapshot.offsets), 'partition')}, {records}, {rate}"
    parts = [f"<div>{html.heading('Topic', snapshot.topic, summary)} {_sparkline(snapshot.rates)}</div>"]
    lines = [f"{snapshot.topic}: {summary}", *map(_group_line, snapshot.groups)]
    parts += [f"<div>{html.heading('Group', group.name, _group_summary(group))}</div>" for group in snapshot.groups]
    shown_records: list[ShownRecord] = []
    for partition in snapshot.partitions:
        shown_records += partition.shown_records.values()
    labels = keys.labels(shown.key for shown in shown_records if shown.key is not None)
    rows = "".join(_partition(each, snapshot.groups, labels) for each in snapshot.partitions)
    parts.append(f'<div style="{_GRID};font-size:85%;line-height:1.25;margin:.5em 0">{rows}</div>')
    lines += [_partition_line(each, labels) for each in snapshot.partitions]
    hidden = {"partition": len(snapshot.offsets) - len(snapshot.partitions), "group": snapshot.other_groups}
    left_out = []
    for what, count in hidden.items():
        if count:
            left_out.append(f"{html.counted(count, f'more {what}')}; choose with `{what}s`")
    left_out += [f"the group {name} does not read this topic so far" for name in snapshot.absent_groups]
    left_out += _legend(labels)
    if shown_records:
        marker = "; ▲ is a group's committed offset, where it would continue" if snapshot.groups else ""
        how = f"a row is a partition, and a box is a record with its offset and its key{marker}"
        parts.append(f'<div style="font-size:85%">{html.dim(how)}</div>')
    parts += [f"<div>{html.dim(text)}</div>" for text in [*left_out, *snapshot.events]]
    if snapshot.newest:
        parts.append(record_tables.records_table("The newest records", snapshot.newest, snapshot.fields))
    return Picture("".join(parts), "\n".join([*lines, *left_out, *snapshot.events]))


def _rate(rate: float) -> str:
    return f"{rate:.1f}" if 0 < rate < 10 else f"{rate:,.0f}"


def _sparkline(rates: list[float]) -> str:
    top = max(rates, default=0)
    if not top:
        return ""
    style = f"display:inline-block;width:3px;margin-right:1px;background:rgb({keys.COLORS[1]})"
    return "".join(f'<span style="{style};height:{max(rate / top, 0.06):.2f}em"></span>' for rate in rates)


def _group_summary(group: Group) -> str:
    kind = "share group, " if group.kind == "share" else ""
    members = [f"member {number} ({_named(owned)})" for number, owned in list(group.members.items())[:_MEMBERS_MAX]]
    more = f" and {len(group.members) - _MEMBERS_MAX} more" if len(group.members) > _MEMBERS_MAX else ""
    lag = f"lag {group.lag:,}" if group.is_exact else f"lag at least {group.lag:,}"
    return f"{kind}{group.state}, {lag}, {', '.join(members) or 'no members'}{more}"


def _named(partitions: list[int]) -> str:
    if not partitions:
        return "idle"
    names = " ".join(f"P{each}" for each in partitions[:6])
    return f"{names}…" if len(partitions) > 6 else names


def _group_line(group: Group) -> str:
    return f"group {group.name}: {_group_summary(group)}"


def _label(shown: ShownRecord, labels: dict[bytes, str]) -> str:
    return "·" if shown.key is None else labels[shown.key]


def _whole(key: bytes) -> str:
    return html.shortened(keys.text_of(key), 80)


def _legend(labels: dict[bytes, str]) -> list[str]:
    """Explains shortened labels with one example."""
    for key, label in labels.items():
        if label != _whole(key):
            return [f"keys are shortened: {label} is {_whole(key)}"]
    return []


def _partition_line(partition: Partition, labels: dict[bytes, str]) -> str:
    def record(offset: int) -> str:
        shown = partition.shown_records.get(offset)
        if shown is None:
            return f"({offset})"
        mark = "∅" if shown.is_tombstone else ""
        return f"{offset}:{_label(shown, labels)}{mark}"

    windows = " … ".join(" ".join(map(record, window)) for window in partition.windows)
    return f"P{partition.offsets.partition} | {windows}".rstrip()


def _boxes(partition: Partition, labels: dict[bytes, str]) -> Iterator[tuple[range, str]]:
    """Yields the offsets of each box from left to right, and its HTML."""
    start = partition.offsets.start
    end = partition.offsets.end
    if start:
        hatched = f"background:repeating-linear-gradient(135deg,rgba({_GRAY},.3) 0 2px,transparent 2px 6px)"
        yield range(start), _box(f"&lt; {_offset(start)}", "deleted", hatched, f"offsets 0 to {start - 1} were deleted")
    for window, following in pairwise([*partition.windows, range(end, end)]):
        for offset in window:
            yield range(offset, offset + 1), _record(offset, partition.shown_records.get(offset), labels)
        if skipped := range(window.stop, following.start):
            about = f"offsets {skipped.start} to {skipped.stop - 1}"
            yield skipped, _box(f"{_amount(len(skipped))} more", "⋯", "", about)
    yield range(end, end + 1), _box(_offset(end), "next", "opacity:.55", f"the next record gets offset {end}")


def _record(offset: int, shown: ShownRecord | None, labels: dict[bytes, str]) -> str:
    if shown is None:
        reason = "no committed record: removed by compaction, or a part of a transaction"
        return _box(_offset(offset), "gap", f"border:1px dashed rgb({_GRAY});opacity:.6", f"offset {offset}: {reason}")
    color = shown.color or _GRAY
    opacity = 0.1 if shown.is_tombstone else 0.35
    style = f"background:rgba({color},{opacity});border:1px solid rgb({color})"
    label = f"<b>{html.escape(_label(shown, labels))}</b>"
    key = "no key" if shown.key is None else f"key {_whole(shown.key)}"
    about = f"offset {offset}, {key}"
    if shown.is_tombstone:
        label = f"<s>{label}</s> ∅"
        about = f"{about}, a tombstone"
    return _box(_offset(offset), label, style, about)


def _box(above: str, label: str, style: str, about: str) -> str:
    above = f'<div style="font-size:80%;opacity:.8">{above}</div>'
    return f'<div style="{_BOX};{style}" title="{html.escape(about)}">{above}{label}</div>'


def _offset(offset: int) -> str:
    return str(offset) if offset < 10**7 else f"…{offset % 10**6:06}"


def _amount(count: int) -> str:
    for unit, letter in [(10**9, "G"), (10**6, "M"), (10**3, "k")]:
        if count >= unit:
            return f"{count // unit}{letter}"
    return str(count)


def _partition(partition: Partition, groups: list[Group], labels: dict[bytes, str]) -> str:
    number = partition.offsets.partition
    boxes = list(_boxes(partition, labels))
    name = (
        f'<div style="grid-column:1;align-self:center;margin-top:3px" title="partition {number}"><b>P{number}</b></div>'
    )
    ranges = [offsets for offsets, _ in boxes]
    markers = (_marker(group, number, ranges) for group in groups)
    return "".join([name, *(box for _, box in boxes), *markers])


def _marker(group: Group, partition: int, boxes: list[range]) -> str:
    """Points at the box with the group's committed offset, which is the next record that it would read."""
    committed, lag = group.positions.get(partition, (None, None))
    readers = [str(number) for number, partitions in group.members.items() if partition in partitions]
    noun = "members" if len(readers) > 1 else "member"
    who = f"{noun} {', '.join(readers[:_MEMBERS_MAX])}" if readers else "no member"
    where = "nothing committed" if committed is None else f"at {committed}, lag {lag or 0:,}"
    about = html.escape(f"{where}, {who}")
    text = f"<b>{html.escape(html.shortened(group.name, 16))}</b> {about}"
    place = "grid-column:2/-1"
    if committed is not None:
        box = next((at for at, offsets in enumerate(boxes) if committed < offsets.stop), len(boxes) - 1)
        # The text is on the side that has more room. The first box is in column 2.
        if box < _BOXES / 2:
            place = f"grid-column:{box + 2}/-1"
            text = f'<span style="margin:0 .3em 0 1.6em">▲</span>{text}'
        else:
            place = f"grid-column:2/{box + 3};text-align:right"
            text = f'{text}<span style="margin:0 1.6em 0 .3em">▲</span>'
    style = f"{place};white-space:nowrap;overflow:hidden;text-overflow:ellipsis"
    # The empty element begins a new row.
    return f'<div style="grid-column:1"></div><div style="{style}" title="{about}">{text}</div>'
