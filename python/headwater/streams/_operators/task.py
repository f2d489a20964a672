"""The engine. A task runs the whole graph for one partition number of all its topics, without any I/O."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain

import polars as pl

from headwater.errors import MisuseError
from headwater.streams._errors import RESET_HINT, StateError
from headwater.streams._operators.headers import HEADERS
from headwater.streams._operators.inputs import Repartition, Source, TableSource, decode_parcels, encode_parcels
from headwater.streams._operators.node import Node, Output, Parcel, Step
from headwater.streams._operators.outputs import OutputRepartition, Sink
from headwater.streams._operators.rows import CLOCK, CLOCK_OFFSET, END, START, TIME, describe_columns
from headwater.streams._operators.store import Store
from headwater.streams._operators.tables import ChangeSource

_FORMAT = "4"


def require_known_format(stored: Mapping[str, str]) -> None:
    """Raises a `StateError` if a newer version has written the `stored` definition."""
    if int(stored.get("format", 0)) > int(_FORMAT):
        raise StateError(
            f"the job's state has format {stored['format']}, but this version of Headwater reads format {_FORMAT}",
            hint="use the version that wrote it, or a newer one",
        )


class JobPlan:
    """A graph, with what follows from it and from the partition counts of its topics.

    Attributes:
        count: the number of tasks, and of the partitions of internal topics.
        keyed: the inputs with several partitions whose keys decide which task has the state of a row.
        with_headers: the nodes whose rows can reach an output with their headers.
        peers: for each source whose event time matters, those that share a window with it, including itself.
        span_ms: how far a clock must pass the newest record to close all its windows.
        definition: everything that the stored state depends on.
    """

    def __init__(self, nodes: Sequence[Node], partitions: Mapping[str, int]) -> None:
        self.nodes = nodes
        self.tables = [node for node in nodes if isinstance(node, TableSource)]
        self.sources = [node for node in nodes if isinstance(node, Source) and node not in self.tables]
        self.repartitions = [node for node in nodes if isinstance(node, Repartition)]
        self.sinks = [node for node in nodes if isinstance(node, Sink)]
        before_outputs = chain.from_iterable(sink.lineage() for sink in self.sinks if sink.keeps_headers)
        self.with_headers = {node for node in before_outputs if node.is_single}
        self.inputs: list[Source | Repartition] = sorted([*self.sources, *self.repartitions], key=nodes.index)
        self.count = max((partitions[node.topic] for node in self.sources), default=1)
        self.partitions: dict[Node, int] = {
            node: partitions.get(node.topic, self.count) for node in (*self.inputs, *self.tables)
        }
        self.partitions |= {node: partitions.get(node.topic, self.count) for node in self.sinks if node.is_windowed}
        self.stores: dict[str, pl.Schema] = {}
        for node in nodes:
            self.stores |= node.stores
        by_key = [node for node in nodes if node.stores and node not in self.sinks]
        self.keyed: set[Node] = set()
        for node in by_key:
            self._require_equal_counts(node)
            self.keyed.update(each for each in node.inputs() if self.partitions[each] > 1)
        windows = [node.lineage() for node in nodes if node.span_ms]
        self.timed = set(chain.from_iterable(windows))
        # An output needs the watermark to forget the results of closed windows.
        self.timed |= {node for node in nodes if isinstance(node, OutputRepartition) and node.is_windowed}
        self.peers = {source: self._peers_of(source, windows) for source in self.sources if source in self.timed}
        self.span_ms = 0
        for lineage in windows:
            self.span_ms = max(self.span_ms, sum(node.span_ms for node in lineage))
        self.definition = self._define()

    def written_topics(self) -> list[str]:
        """Returns the user's topics that the nodes write."""
        topics: list[str] = []
        for node in self.nodes:
            topics += [topic for topic in node.topics if topic]
        return topics

    def require_definition(self, stored: Mapping[str, str]) -> None:
        """Raises a `StateError` unless this graph can continue the state of a job with the `stored` definition."""
        require_known_format(stored)
        for name in {**stored, **self.definition}:
            before = stored.get(name, "absent")
            now = self.definition.get(name, "absent")
            if before != now:
                message = f"the job no longer fits its state: `{name}` has changed\n  stored: {before}\n  now: {now}"
                raise StateError(message, hint=RESET_HINT)

    def _peers_of(self, source: Source, windows: Sequence[list[Node]]) -> list[Source]:
        """Returns the sources that share a window with `source`. `windows` has the lineage of each window."""
        shared: set[Node] = set()
        for lineage in windows:
            if source in lineage:
                shared.update(lineage)
        return [peer for peer in self.sources if peer in shared]

    def _define(self) -> dict[str, str]:
        """Describes the nodes that store or repartition rows, and the named nodes that feed them."""
        definition = {"format": _FORMAT}
        for node in self.nodes:
            if not node.stores and node not in self.repartitions:
                continue
            for each in node.lineage():
                if each.name and each not in self.tables:
                    definition[each.name] = self._describe(each)
        if self.stores or self.repartitions:
            definition["tasks"] = f"{self.count} partitions"
        return definition

    def _describe(self, node: Node) -> str:
        parts = [node.definition]
        for parent in node.parents:
            parts += [each.name for each in parent.inputs()]
        parts += [describe_columns(schema) for schema in node.stores.values()]
        if node in self.inputs:
            parts.append(f"{self.partitions[node]} partitions")
        return "; ".join(parts)

    def _require_equal_counts(self, node: Node) -> None:
        inputs = node.inputs()
        if len({self.partitions[each] for each in inputs}) > 1:
            counts = ", ".join(f"`{each.label}` has {self.partitions[each]}" for each in inputs)
            fewer = " and ".join(f"`{each.label}`" for each in inputs if self.partitions[each] < self.count)
            raise MisuseError(
                f"the topics of `{node.label}` are not partitioned alike: {counts} partitions",
                hint=f"call `key_by` on the stream of {fewer}",
            )


@dataclass
class Checkpoint:
    """The state of a task besides its stores, by the name of the input.

    Attributes:
        clocks: the clock of each source, and the watermark last sent to each repartition topic.
        clock_offsets: the offset of the record that set the clock of each source; None if no record did.
        received: the watermark that each task has sent through a repartition topic.
        newest: the highest event time of each source that this task has heard of, in any partition.
    """

    offsets: dict[str, int] = field(default_factory=dict)
    topic_ids: dict[str, str] = field(default_factory=dict)
    last_records: dict[str, str | None] = field(default_factory=dict)
    clocks: dict[str, int] = field(default_factory=dict)
    clock_offsets: dict[str, int | None] = field(default_factory=dict)
    received: dict[str, list[int]] = field(default_factory=dict)
    newest: dict[str, int] = field(default_factory=dict)


class Task:
    """The state of one partition number, and the step that changes it."""

    def __init__(self, plan: JobPlan, partition: int) -> None:
        self.plan = plan
        self.partition = partition
        self.inputs = [node for node in plan.inputs if partition < plan.partitions[node]]
        self.stores = {name: Store(schema) for name, schema in plan.stores.items()}
        self.checkpoint = Checkpoint()
        self.has_stored_definition = False
        self.has_closed_windows = False
        # What `deliver` has handed over for the next step.
        self.inbox: dict[Node, list[Parcel]] = {}
        # The markers that the next step sends for its idle partitions.
        self._markers: dict[Node, pl.DataFrame] = {}

    def clock(self, node: Node) -> int:
        """Returns the clock of an input. It is `END` if the input lacks this partition, so that windows can close."""
        return self.checkpoint.clocks.get(node.name, START) if node in self.inputs else END

    def newest(self, source: Source) -> int:
        """Returns the highest known event time of a source and its peers."""
        return max(self.checkpoint.newest.get(peer.name, START) for peer in self.plan.peers[source])

    def advance(self, source: Source, beyond_newest_ms: int) -> bool:
        """Moves the clock of a source without a record. Returns whether it has moved."""
        clock = self.newest(source) + beyond_newest_ms
        if self.newest(source) == START or clock <= self.clock(source):
            return False
        self.checkpoint.clocks[source.name] = clock
        self.checkpoint.clock_offsets[source.name] = None
        return True

    def mark_idle(self, source: ChangeSource, time: int) -> None:
        """Makes the next step tell all tasks that this partition of a table has been read past a time."""
        self._markers[source] = source.marker(self.partition, time)

    def close_windows(self) -> None:
        """Moves the clocks so far that the next steps close all windows."""
        for source in self.plan.peers:
            self.advance(source, self.plan.span_ms)
        self.has_closed_windows = True

    def step(
        self, records: Mapping[Node, pl.DataFrame], tables: Mapping[str, Store], output: Output, state_bytes_max: int
    ) -> Step:
        """Processes records of any of the inputs."""
        step = Step(output, {**self.stores, **tables}, state_bytes_max, self.partition, self.plan.partitions)
        rows = step.rows
        watermarks: dict[Node, int] = {}
        for node in self.plan.nodes:
            batches = [rows[parent] for parent in node.parents]
            step.watermark = min((watermarks[parent] for parent in node.parents), default=END)
            if isinstance(node, Source):
                rows[node] = self._read(node, records[node], step) if node in records else node.empty
                if node in self._markers:
                    rows[node] = pl.concat([self._markers.pop(node), rows[node]])
                watermarks[node] = self.clock(node)
            elif isinstance(node, Repartition):
                self._send(node, batches[0], step)
                rows[node] = self._receive(node, records.get(node), step)
                watermarks[node] = min(self.checkpoint.received.get(node.name, [START]))
            else:
                # A node with state also runs without new rows, because the watermark may expire some of its own.
                must_run = node.stores or any(len(batch) for batch in batches)
                rows[node] = node.process(step, batches) if must_run else node.empty
                watermarks[node] = node.watermark(step.watermark)
        return step

    def _read(self, source: Source, records: pl.DataFrame, step: Step) -> pl.DataFrame:
        if HEADERS in records:
            records = step.headers.take(records.with_columns(pl.lit(source.topic).alias("@@topic")))
        if isinstance(source, ChangeSource):
            return source.changes(records, step.output)
        offset = self.checkpoint.clock_offsets.get(source.name)
        rows = source.rows(records, step.output, self.clock(source), offset, is_timed=source in self.plan.timed)
        if len(rows):
            if source in self.plan.keyed:
                source.require_default_partitioner(rows, self.plan.partitions[source])
            self.checkpoint.clocks[source.name] = rows[CLOCK][-1]
            self.checkpoint.clock_offsets[source.name] = rows[CLOCK_OFFSET][-1]
            self._hear({source.name: rows.select(pl.max(TIME)).item()})
        return rows

    def _send(self, node: Repartition, rows: pl.DataFrame, step: Step) -> None:
        """Sends the rows, and after them the watermark, which also goes to the partitions that get no rows."""
        if node in self.plan.with_headers and (headers := step.headers.of(rows)) is not None:
            rows = rows.with_columns(headers)
        parcels: list[tuple[int, Parcel]] = list(node.parts(step, rows, self.plan.count).items())
        if node in self.plan.timed and (parcels or step.watermark > self.clock(node)):
            self.checkpoint.clocks[node.name] = step.watermark
            note = json.dumps([self.partition, step.watermark, self.checkpoint.newest])
            parcels += [(partition, note) for partition in range(self.plan.count)]
        if parcels:
            step.output.parcels.setdefault(node, []).extend(parcels)

    def _receive(self, node: Repartition, records: pl.DataFrame | None, step: Step) -> pl.DataFrame:
        parcels = [] if records is None else decode_parcels(records)
        parts = []
        for parcel in parcels + self.inbox.pop(node, []):
            if isinstance(parcel, str):
                sender, watermark, newest = json.loads(parcel)
                watermarks = self.checkpoint.received.setdefault(node.name, [START] * self.plan.count)
                watermarks[sender] = watermark
                self._hear(newest)
            else:
                parts.append(parcel)
        return node.rows(step, parts)

    def _hear(self, newest: Mapping[str, int]) -> None:
        for name, time in newest.items():
            self.checkpoint.newest[name] = max(time, self.checkpoint.newest.get(name, START))


def deliver(output: Output, tasks: Mapping[int, Task], bypassed: Collection[Node]) -> set[int]:
    """Turns the parcels of an output into records, or hands those of `bypassed` repartitions straight to their tasks.

    Returns the partitions of these tasks, which need another step.
    """
    receivers = set()
    for node, parcels in output.parcels.items():
        assert isinstance(node, Repartition)
        if node not in bypassed:
            output.records.append((node.topic, encode_parcels(parcels)))
            continue
        for partition, parcel in parcels:
            tasks[partition].inbox.setdefault(node, []).append(parcel)
            receivers.add(partition)
    output.parcels.clear()
    return receivers
