"""The state of a `Cluster` as plain data, and how it is read while nodes are down."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

from headwater._clients.types import TopicDescription, TopicPartition
from headwater._display import html
from headwater._headwater import Admin, replica_end_offset
from headwater._process.platforms import real_clock
from headwater.errors import ConnectionFailedError, HeadwaterError, MisuseError, TimedOutError

POLL_SECONDS = 0.02
# After a crash, a node holds back its metadata until there are new leaders, for up to 5 seconds.
_METADATA_MS_MAX = 6_500
_WATERMARK_SECONDS_MAX = 1
_NEW_TOPIC_SECONDS_MAX = 2
# After this time, no further node is asked the same question.
_ROUND_SECONDS_MAX = 2


@dataclass(frozen=True)
class NodeStatus:
    """A node of a `Cluster`.

    Attributes:
        id: the number that `Cluster.kill` and the other failures take.
        state: "running", "starting", "paused", "isolated" or "down". A node that is paused and isolated is "paused".
        address: `host:port`, for clients.
        pid: the id of its process; None while it is down.
        data: its data directory.
        log_file: the file with its log messages, of all its starts.
    """

    id: int
    state: Literal["running", "starting", "paused", "isolated", "down"]
    address: str
    pid: int | None
    data: Path
    log_file: Path


@dataclass(frozen=True)
class PartitionStatus:
    """A partition of a `Cluster`.

    Attributes:
        topic: the name of its topic.
        partition: its number.
        leader: the id of its leader, or None. A failed node stays the leader until the others have noticed.
        replicas: the ids of the nodes that store it.
        isr: the ids of the in-sync replicas.
        high_watermark: the offset up to which consumers can read; None if the leader does not answer.
        end_offsets: by node id, the offset after the last record in that node's files, even if the node is down; None
            if it has no files.
    """

    topic: str
    partition: int
    leader: int | None
    replicas: list[int]
    isr: list[int]
    high_watermark: int | None
    end_offsets: dict[int, int | None]

    def role(self, node: int) -> str | None:
        """Returns "leader", "in sync" or "out of sync"; None if the node has no replica."""
        if node not in self.replicas:
            return None
        if node == self.leader:
            return "leader"
        return "in sync" if node in self.isr else "out of sync"


@dataclass(frozen=True)
class ClusterStatus:
    """The result of `Cluster.status`. It prints as a table, and a notebook displays it as a picture.

    Attributes:
        nodes: ordered by id.
        partitions: ordered by topic and number; empty if no node answers.
        warning: why `partitions` is empty or may be outdated; otherwise None.
    """

    nodes: list[NodeStatus]
    partitions: list[PartitionStatus]
    warning: str | None

    def partition(self, topic: str, partition: int = 0) -> PartitionStatus:
        """Returns one of `partitions`.

        Raises:
            MisuseError: there is no such partition.
            ConnectionFailedError: no node has answered.
        """
        for found in self.partitions:
            if (found.topic, found.partition) == (topic, partition):
                return found
        if self.warning and not self.partitions:
            raise ConnectionFailedError(self.warning, retriable=True)
        raise MisuseError(f"the cluster has no partition {partition!r} of topic {topic!r}")

    def __repr__(self) -> str:
        rows = [["partition", "high watermark", *(f"node {node.id} ({node.state})" for node in self.nodes)]]
        for found in self.partitions:
            replicas = {node: f"{found.role(node)}, end {_known(end)}" for node, end in found.end_offsets.items()}
            cells = [replicas.get(node.id, "-") for node in self.nodes]
            rows.append([f"{found.topic}-{found.partition}", _known(found.high_watermark), *cells])
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        lines = ["  ".join(map(str.ljust, row, widths)).rstrip() for row in rows]
        if self.warning:
            lines.append(self.warning)
        return "\n".join(lines)

    def _repr_html_(self) -> str:
        return _picture(self)


def changes(before: ClusterStatus, after: ClusterStatus) -> list[str]:
    """Describes what has happened to the nodes, the leaders and the in-sync replicas."""
    events = [
        f"node {new.id} is {new.state}"
        for old, new in zip(before.nodes, after.nodes, strict=True)
        if old.state != new.state
    ]
    earlier = {(each.topic, each.partition): each for each in before.partitions}
    # Partitions with the same change share a line.
    changed: dict[str, list[str]] = {}
    for new in after.partitions:
        old = earlier.get((new.topic, new.partition), new)
        name = f"{new.topic}-{new.partition}"
        if new.leader != old.leader:
            what = "no node leads" if new.leader is None else f"node {new.leader} now leads"
            changed.setdefault(what, []).append(name)
        for node in sorted({*old.isr} ^ {*new.isr}):
            verb = "joins" if node in new.isr else "leaves"
            changed.setdefault(f"node {node} {verb} the ISR of", []).append(name)
    return events + [f"{what} {html.shortened(', '.join(names), 80)}" for what, names in changed.items()]


def _known(offset: int | None) -> str:
    return "?" if offset is None else str(offset)


def read_status(
    nodes: list[NodeStatus], order: list[int], topics: Sequence[str], login: Mapping[str, Any], *, with_offsets: bool
) -> ClusterStatus:
    """Reads the metadata from the first node in `order` that answers, and then the offsets from leaders and files."""
    deadline = real_clock() + _ROUND_SECONDS_MAX
    running = [nodes[node] for node in order if nodes[node].state == "running"]
    # The metadata of an isolated node is outdated, so it is the last resort.
    reachable = running + [node for node in nodes if node.state == "isolated"]
    for source in reachable:
        if real_clock() > deadline:
            break
        with Admin(source.address, default_api_timeout_ms=_METADATA_MS_MAX, **login) as admin:
            try:
                described = _describe(admin, topics)
            except (ConnectionFailedError, TimedOutError):
                continue
            watermarks = _high_watermarks(admin, described, reachable) if with_offsets else {}
        partitions = []
        for topic in described:
            for each in topic.partitions:
                watermark = watermarks.get(TopicPartition(topic.name, each.partition))
                folder = f"{topic.name}-{each.partition}"
                replicas = each.replicas if with_offsets else []
                ends = {node: replica_end_offset(nodes[node].data / folder) for node in replicas}
                isr = sorted(each.isr)
                partitions.append(
                    PartitionStatus(topic.name, each.partition, each.leader, each.replicas, isr, watermark, ends)
                )
        warning = None
        if 2 * len(running) <= len(nodes):
            warning = "half of the nodes or more have failed: without a metadata quorum, leaders and ISR cannot change"
        return ClusterStatus(nodes, partitions, warning)
    return ClusterStatus(nodes, [], "no node answers, so the partitions are unknown")


def _describe(admin: Admin, topics: Sequence[str]) -> list[TopicDescription]:
    deadline = real_clock() + _NEW_TOPIC_SECONDS_MAX
    while True:
        try:
            return [admin.describe_topic(name) for name in sorted(topics) or admin.list_topics()]
        except HeadwaterError as error:
            # This node may not know a new topic yet, or a topic was deleted after it was listed.
            if error.code != "UNKNOWN_TOPIC_OR_PARTITION" or real_clock() > deadline:
                raise
        time.sleep(POLL_SECONDS)


def _high_watermarks(
    admin: Admin, topics: list[TopicDescription], leaders: list[NodeStatus]
) -> dict[TopicPartition, int]:
    watermarks: dict[TopicPartition, int] = {}
    deadline = real_clock() + _ROUND_SECONDS_MAX
    # One call per leader, so that a leader that does not answer cannot hide the others.
    for leader in leaders:
        led = []
        for topic in topics:
            led += [(topic.name, each.partition) for each in topic.partitions if each.leader == leader.id]
        if led and real_clock() < deadline:
            with contextlib.suppress(HeadwaterError):
                found = admin.list_offsets(led, timeout=_WATERMARK_SECONDS_MAX)
                watermarks |= {partition: end for partition, end in found.items() if end is not None}
    return watermarks


# The picture in notebooks

# These colors are readable on light and dark pages. Each state is also shown as text.
_GREEN = "46,160,67"
_BLUE = "56,139,253"
_AMBER = "219,143,0"
_RED = "229,72,77"
_GRAY = "128,128,128"
_STATES = {
    "running": ("●", _GREEN),
    "starting": ("◌", _GRAY),
    "paused": ("‖", _AMBER),
    "isolated": ("⊘", _AMBER),
    "down": ("✕", _RED),
}
_BAR_EM = 9


def _picture(status: ClusterStatus) -> str:
    """Draws a column per node and a row per partition, with the log of each replica as a bar."""
    rows = []
    for each in status.partitions:
        name = f"<b>{html.escape(each.topic)}-{each.partition}</b>"
        if each.leader is None:
            name += "<br>no leader"
        state = f"ISR {html.joined(each.isr) or 'empty'}<br>high watermark {_offset(each.high_watermark)}"
        replicas = [_replica_cell(each, node) for node in status.nodes]
        rows.append((html.Markup(name), html.Markup(state), *replicas))
    legend = (
        f"{_bar(1, _BLUE)} committed &nbsp; {_bar(1, _AMBER)} not committed &nbsp; {_bar(1, _GRAY)} unknown "
        "&nbsp; end: the offset after the last record on the disk of that node"
    )
    nodes = [_node_badge(node) for node in status.nodes]
    note = "" if rows else "no topics yet"
    title = html.heading("Cluster of", html.counted(len(nodes), "node"), status.warning or note)
    if not rows:
        return f'<div style="color:inherit"><div>{title}</div>{" ".join(nodes)}</div>'
    return html.table(title, ["partition", "", *nodes], rows) + f'<div style="font-size:80%;opacity:.8">{legend}</div>'


def _node_badge(node: NodeStatus) -> str:
    symbol, color = _STATES[node.state]
    style = f"border:2px solid rgb({color});background:rgba({color},.15);border-radius:.5em;padding:.3em .7em"
    return html.Markup(
        f'<div style="display:inline-block;{style}" title="log: {html.escape(node.log_file)}">'
        f"node {node.id} {symbol} {node.state}<br>{html.dim(node.address)}</div>"
    )


def _replica_cell(partition: PartitionStatus, node: NodeStatus) -> str:
    role = partition.role(node.id)
    if role is None:
        return html.dim("no replica")
    end = partition.end_offsets[node.id] or 0
    longest = max((other or 0 for other in partition.end_offsets.values()), default=0)
    em_per_record = _BAR_EM / max(longest, 1)
    # A replica that is out of sync can have other records than the leader at the same offsets.
    if partition.high_watermark is None or role == "out of sync":
        bars = _bar(end * em_per_record, _GRAY)
    else:
        committed = min(end, partition.high_watermark)
        bars = _bar(committed * em_per_record, _BLUE) + _bar((end - committed) * em_per_record, _AMBER)
    label = "<b>★ leader</b>" if role == "leader" else role
    opacity = 1 if node.state == "running" else 0.65
    return html.Markup(
        f'<div style="white-space:nowrap;opacity:{opacity}">'
        f"{label}, end {_offset(partition.end_offsets[node.id])}"
        f'<div style="width:{_BAR_EM}em;line-height:0;height:.8em;background:rgba({_GRAY},.15)">{bars}</div></div>'
    )


def _bar(em: float, color: str) -> str:
    if not em:
        return ""
    return f'<span style="display:inline-block;width:{em:.2f}em;height:.8em;background:rgb({color})"></span>'


def _offset(offset: int | None) -> str:
    return "?" if offset is None else f"{offset:,}"
