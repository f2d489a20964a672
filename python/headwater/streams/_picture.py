"""Draws the graph of a job as SVG, from top to bottom."""

from __future__ import annotations

from collections.abc import Sequence
from html import escape

from headwater.streams._operators.inputs import Repartition, Source
from headwater.streams._operators.node import Node
from headwater.streams._operators.outputs import Sink

_ROW = 52
_HEIGHT = 28
_GAP = 24
_CHARACTER = 8


def draw(name: str, nodes: Sequence[Node]) -> str:
    """Returns the picture. Topics are blue and round, and operators with state are orange."""
    width = max((len(node.label) for node in nodes), default=0) * _CHARACTER + _GAP
    places: dict[Node, tuple[int, int]] = {}
    continued: set[Node] = set()
    shapes = []
    right = 1
    for node in nodes:
        y = max((places[parent][1] + _ROW for parent in node.parents), default=1)
        if node.parents and node.parents[0] not in continued:
            x = places[node.parents[0]][0]
        else:
            x = right
            right += width + _GAP
        continued.update(node.parents)
        places[node] = x, y
        for parent in node.parents:
            from_x, from_y = places[parent]
            start = f"M{from_x + width // 2} {from_y + _HEIGHT}"
            if any(at == from_x and from_y < below < y for at, below in places.values()):
                # Other boxes are in the way, so the line passes beside them.
                start = f"M{from_x + width} {from_y + _HEIGHT // 2}h{_GAP // 2}"
            line = f"{start}V{y - 14}H{x + width // 2}V{y}m-4 -6l4 6l4 -6"
            shapes.append(f'<path d="{line}" fill="none" stroke="gray"/>')
        is_topic = isinstance(node, Source | Repartition | Sink)
        if is_topic:
            color = "steelblue"
        elif node.stores:
            color = "darkorange"
        else:
            color = "gray"
        radius = 14 if is_topic else 3
        shapes.append(
            f'<rect x="{x}" y="{y}" width="{width}" height="{_HEIGHT}" rx="{radius}" stroke="{color}" '
            f'fill="{color}" fill-opacity=".15"/><text x="{x + width // 2}" y="{y + 19}">{escape(node.label)}</text>'
        )
    height = max((y for _, y in places.values()), default=0) + _HEIGHT + 1
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" role="img" width="{right}" height="{height}" fill="currentColor" '
        f'font-family="sans-serif" font-size="13" text-anchor="middle"><title>Job {escape(name)}</title>'
        f"{''.join(shapes)}</svg>"
    )
