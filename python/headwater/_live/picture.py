"""Draws a topic as in a lecture: each partition is a row of records, and each group has a marker below it.

Colors only repeat what the text says, and are translucent, so that the page's own text color is readable on them.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise

from headwater import _html, _rows
from headwater._live.survey import FIRST_OFFSETS, LAST_OFFSETS, Group, Partition, Scene, Slot
from headwater._live.view import Picture

# Okabe and Ito's colors, which stay distinct with the common kinds of color blindness.
_COLORS = ("230,159,0", "86,180,233", "0,158,115", "240,228,66", "0,114,178", "213,94,0", "204,121,167")
_GRAY = "128,128,128"
_KEY_CHARACTERS = 6
_MEMBERS_MAX = 8
# The deleted records, the first ones, a gap, the last ones, and the next offset.
_BOXES = 1 + FIRST_OFFSETS + 1 + LAST_OFFSETS + 1
_GRID = f"display:grid;grid-template-columns:2.6em repeat({_BOXES},minmax(0,4.2em)) minmax(13em,1fr);gap:1px 2px"
_BOX = "box-sizing:border-box;border-radius:3px;padding:1px 0;text-align:center;white-space:nowrap;overflow:hidden"


def draw(scene: Scene) -> Picture:
    rate = f"{_rate(scene.rates[-1])} records/s" if scene.rates else "measuring the rate"
    records = _html.counted(sum(each.length for each in scene.offsets), "offset")
    summary = f"{_html.counted(len(scene.offsets), 'partition')}, {records}, {rate}"
    parts = [f"<div>{_html.heading('Topic', scene.topic, summary)} {_sparkline(scene.rates)}</div>"]
    lines = [f"{scene.topic}: {summary}", *map(_group_line, scene.groups)]
    parts += [f"<div>{_html.heading('Group', group.name, _group_summary(group))}</div>" for group in scene.groups]
    rows = "".join(_partition(each, scene.groups) for each in scene.partitions)
    parts.append(f'<div style="{_GRID};font-size:85%;line-height:1.25;margin:.5em 0;min-width:46em">{rows}</div>')
    lines += map(_partition_line, scene.partitions)
    left_out = [
        f"{_html.counted(count, f'more {what}')}; choose with `{what}s`"
        for count, what in [(len(scene.offsets) - len(scene.partitions), "partition"), (scene.other_groups, "group")]
        if count
    ]
    left_out += [f"the group {name} does not read this topic so far" for name in scene.absent_groups]
    parts += [f"<div>{_html.dim(text)}</div>" for text in [*left_out, *scene.events]]
    if scene.newest:
        parts.append(_rows.records_table("The newest records", scene.newest, scene.fields))
    return Picture("".join(parts), "\n".join([*lines, *left_out, *scene.events]))


def _rate(rate: float) -> str:
    return f"{rate:.1f}" if 0 < rate < 10 else f"{rate:,.0f}"


def _sparkline(rates: list[float]) -> str:
    top = max(rates, default=0)
    if not top:
        return ""
    style = f"display:inline-block;width:3px;margin-right:1px;background:rgb({_COLORS[1]})"
    return "".join(f'<span style="{style};height:{max(rate / top, 0.06):.2f}em"></span>' for rate in rates)


def _group_summary(group: Group) -> str:
    kind = "share group, " if group.kind == "share" else ""
    members = [f"member {number} ({_named(owned)})" for number, owned in list(group.members.items())[:_MEMBERS_MAX]]
    more = f" and {len(group.members) - _MEMBERS_MAX} more" if len(group.members) > _MEMBERS_MAX else ""
    lag = f"lag {'' if group.is_exact else 'at least '}{group.lag:,}"
    return f"{kind}{group.state}, {lag}, {', '.join(members) or 'no members'}{more}"


def _named(partitions: list[int]) -> str:
    return " ".join(f"P{each}" for each in partitions[:6]) + "…" * (len(partitions) > 6) or "idle"


def _group_line(group: Group) -> str:
    return f"group {group.name}: {_group_summary(group)}"


def _key(slot: Slot) -> str:
    return "·" if slot.key is None else _html.text_of(slot.key)[0]


def _partition_line(partition: Partition) -> str:
    def record(offset: int) -> str:
        slot = partition.slots.get(offset)
        return (
            f"{offset}:{_html.shortened(_key(slot), _KEY_CHARACTERS)}{'∅' * slot.is_tombstone}"
            if slot
            else f"({offset})"
        )

    windows = " … ".join(" ".join(map(record, window)) for window in partition.windows)
    return f"P{partition.offsets.partition} | {windows}".rstrip()


def _boxes(partition: Partition) -> Iterator[tuple[range, str]]:
    """Yields the offsets of each box from left to right, and its HTML."""
    start, end = partition.offsets.start, partition.offsets.end
    if start:
        hatched = f"background:repeating-linear-gradient(135deg,rgba({_GRAY},.3) 0 2px,transparent 2px 6px)"
        yield range(start), _box(f"&lt; {_offset(start)}", "deleted", hatched, f"offsets 0 to {start - 1} were deleted")
    for window, following in pairwise([*partition.windows, range(end, end)]):
        for offset in window:
            yield range(offset, offset + 1), _record(offset, partition.slots.get(offset))
        if skipped := range(window.stop, following.start):
            yield (
                skipped,
                _box(f"{_amount(len(skipped))} more", "⋯", "", f"offsets {skipped.start} to {skipped.stop - 1}"),
            )
    yield range(end, end + 1), _box(_offset(end), "next", "opacity:.55", f"the next record gets offset {end}")


def _record(offset: int, slot: Slot | None) -> str:
    if slot is None:
        reason = "no committed record: removed by compaction, or a part of a transaction"
        return _box(_offset(offset), "gap", f"border:1px dashed rgb({_GRAY});opacity:.6", f"offset {offset}: {reason}")
    color = _GRAY if slot.key is None else _COLORS[slot.color % len(_COLORS)]
    style = f"background:rgba({color},{0.1 if slot.is_tombstone else 0.35});border:1px solid rgb({color})"
    label = f"<b>{_html.escape(_html.shortened(_key(slot), _KEY_CHARACTERS))}</b>"
    about = f"offset {offset}, {'no key' if slot.key is None else f'key {_html.shortened(_key(slot), 80)}'}"
    if slot.is_tombstone:
        label, about = f"<s>{label}</s> ∅", f"{about}, a tombstone"
    return _box(_offset(offset), label, style, about)


def _box(above: str, label: str, style: str, about: str) -> str:
    above = f'<div style="font-size:80%;opacity:.8">{above}</div>'
    return f'<div style="{_BOX};{style}" title="{_html.escape(about)}">{above}{label}</div>'


def _offset(offset: int) -> str:
    return str(offset) if offset < 10**7 else f"…{offset % 10**6:06}"


def _amount(count: int) -> str:
    unit, letter = next(each for each in [(10**9, "G"), (10**6, "M"), (10**3, "k"), (1, "")] if count >= each[0])
    return f"{count // unit}{letter}"


def _partition(partition: Partition, groups: list[Group]) -> str:
    number, boxes = partition.offsets.partition, list(_boxes(partition))
    name = (
        f'<div style="grid-column:1;align-self:center;margin-top:3px" title="partition {number}"><b>P{number}</b></div>'
    )
    markers = (_marker(group, number, [offsets for offsets, _ in boxes]) for group in groups)
    return "".join([name, *(html for _, html in boxes), *markers])


def _marker(group: Group, partition: int, boxes: list[range]) -> str:
    """Points at the box with the group's committed offset, which is the next record that it would read."""
    committed, lag = group.positions.get(partition, (None, None))
    readers = [str(number) for number, partitions in group.members.items() if partition in partitions]
    who = f"member{'s' * (len(readers) > 1)} {', '.join(readers[:_MEMBERS_MAX])}" if readers else "no member"
    if committed is None:
        column, arrow, where = 0, "", "nothing committed"
    else:
        column = next((at for at, offsets in enumerate(boxes) if committed < offsets.stop), len(boxes) - 1)
        arrow, where = '<span style="margin:0 .3em 0 1.6em">▲</span>', f"at {committed}, lag {lag or 0:,}"
    style = f"grid-column:{column + 2}/-1;white-space:nowrap;overflow:hidden;text-overflow:ellipsis"
    name, about = _html.escape(_html.shortened(group.name, 16)), _html.escape(f"{where}, {who}")
    # The empty element begins a new row.
    return f'<div style="grid-column:1"></div><div style="{style}" title="{about}">{arrow}<b>{name}</b> {about}</div>'
