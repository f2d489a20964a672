"""What all operators have in common. Operators only compute: their state and their output belong to a `Step`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import NamedTuple

import polars as pl

from headwater.errors import MisuseError
from headwater.streams._errors import RecordError, StateError
from headwater.streams._operators.headers import Headers
from headwater.streams._operators.rows import (
    CLOCK,
    CLOCK_OFFSET,
    HIDDEN,
    KEY,
    ORIGIN,
    PREFIX,
    RESULT,
    START,
    TIME,
    empty,
)
from headwater.streams._operators.store import Store

# Why a row is bad, and the bytes of its record's value and key.
REASON = "@@reason"
RAW = "@@raw"
RAW_KEY = "@@raw key"
_AS_JSON = {"key": pl.col(KEY), "value": pl.struct(pl.exclude(*HIDDEN, REASON))}


def record_error(rows: pl.DataFrame, hint: str) -> RecordError:
    """Returns the error for the first of these rows, which have a `REASON`."""
    topic, partition, offset, reason = rows.select(*ORIGIN, REASON).row(0)
    where = f"topic `{topic}`, partition {partition}, offset {offset}" if topic else "an aggregated row"
    error = RecordError(f"{where}: {reason}", hint=hint)
    error.topic = topic
    error.partition = partition
    error.offset = offset
    return error


class LateRows(NamedTuple):
    """What an operator does with late rows, besides counting them."""

    topic: str | None = None
    # The default of `grace`, if the user has chosen neither that nor a topic. A late row then stops the job.
    unchosen_grace: str | None = None


# What a task sends through a repartition: rows, or a note with its watermark.
Parcel = pl.DataFrame | str


@dataclass
class Output:
    """The records of one transaction, by topic. Their columns are arguments of `send_arrow`, or `ORIGIN`."""

    dead_letters: str | None = None
    records: list[tuple[str, pl.DataFrame]] = field(default_factory=list)
    # For each repartition, the receiving partitions and what they get. `deliver` empties this.
    parcels: dict[Node, list[tuple[int, Parcel]]] = field(default_factory=dict)
    # What becomes dead letters, with the columns `ORIGIN`, `REASON`, `key` and `value`.
    rejected: list[pl.DataFrame] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)
    late_rows: list[pl.DataFrame] = field(default_factory=list)
    # An instance logs each of these only once.
    warnings: set[str] = field(default_factory=set)

    def write(self, topic: str, rows: pl.DataFrame, **columns: pl.Expr) -> None:
        """Writes the visible columns as JSON, unless `columns` has another value."""
        self.records.append((topic, rows.select(*ORIGIN, **_AS_JSON | columns)))

    def late(self, rows: pl.DataFrame, handling: LateRows) -> None:
        """Reports late rows."""
        if rows.is_empty():
            return
        # If no record has set the clock, the user has closed the windows, with `idle` or `close_windows`.
        if handling.unchosen_grace and len(overtaken := rows.drop_nulls(CLOCK_OFFSET)):
            behind = overtaken.select(pl.duration(milliseconds=pl.col(CLOCK) - pl.col(TIME))).item(0, 0)
            reason = f"its timestamp is {behind} behind that of an earlier record, so the results would leave it out"
            raise record_error(
                overtaken.with_columns(pl.lit(reason).alias(REASON)),
                f'`grace="{handling.unchosen_grace}"` leaves such records out, and `late` keeps them in a topic; to '
                "include them, pass a longer `grace`, call `job.reset()`, and delete the output topic",
            )
        self.counts["late"] += len(rows)
        self.late_rows.append(rows.select(TIME, CLOCK, CLOCK_OFFSET, *ORIGIN))
        if handling.topic:
            self.write(handling.topic, rows)

    def on_time(self, rows: pl.DataFrame, grace_ms: int, handling: LateRows) -> pl.DataFrame:
        """Returns the rows that are at most `grace_ms` behind their clock, and reports the others."""
        if rows.is_empty():
            return rows
        is_late = pl.col(TIME) + grace_ms < pl.col(CLOCK)
        self.late(rows.filter(is_late), handling)
        return rows.filter(~is_late)

    def reject(self, rows: pl.DataFrame, cause: BaseException | None = None) -> None:
        """Keeps rows with a `REASON` for the dead-letter topic, or raises an error for the first."""
        if self.dead_letters is None:
            hint = "correct the job's schema or code, or set such records aside with `Job(..., dead_letters=TOPIC)`"
            raise record_error(rows, hint) from cause
        columns = {"key": pl.col(RAW_KEY), "value": pl.col(RAW)} if RAW in rows else _AS_JSON
        self.rejected.append(rows.select(*ORIGIN, REASON, **columns))
        self.counts["dead_letters"] += len(rows)


@dataclass
class Step:
    """What an operator may use while it processes one batch of one partition."""

    output: Output
    stores: Mapping[str, Store]
    state_bytes_max: int
    partition: int
    partition_counts: Mapping[Node, int]
    # The lowest watermark of the operator's inputs, after this batch.
    watermark: int = START
    # The rows that have left each node.
    rows: dict[Node, pl.DataFrame] = field(default_factory=dict)
    # `RESULT` and the key columns of the results that each node has replaced or deleted.
    replaced: dict[Node, pl.DataFrame] = field(default_factory=dict)
    # The `awaited_time` of the source of each table that has one.
    awaited_times: dict[Node, int] = field(default_factory=dict)
    headers: Headers = field(default_factory=Headers)

    def replaced_in(self, node: Node, key: Sequence[str] = ()) -> pl.DataFrame:
        """Returns the results whose earlier rows in the output of `node` no longer count."""
        found = [node.empty, *(self.replaced[each] for each in node.updaters if each in self.replaced)]
        return pl.concat(each[[RESULT, *key]] for each in found)

    def require_memory(self, size_bytes: int, what: str, remedy: str) -> None:
        """Stops an operator that multiplies rows. The check of the whole state after the step would be too late."""
        if size_bytes > self.state_bytes_max:
            raise StateError(
                f"{size_bytes:,} bytes are needed for {what}, but `state_bytes_max` is {self.state_bytes_max:,}",
                hint=f"raise the limit, or {remedy}",
            )


class Node:
    """An operator in the graph of a job. This base class merges its parents.

    Attributes:
        key: the columns by which the rows are partitioned, if known.
        is_gathered: whether all rows are in one partition, after `key_by()` without columns.
        updaters: the nearest nodes in its lineage that replace their earlier rows; none for a stream of events.
        has_deletions: whether an update can remove a result without giving a new row for it.
        result_key: the columns that identify a result of `agg` or `top`, as long as the rows have them unchanged.
        is_windowed: whether the rows are results of windows, whose record keys include the window.
        is_single: whether some rows stand for one record of a topic that the job reads by partition.
        needs_grace: whether the rows have times from `time=`, in the order in which their records arrived.
        name: identifies its topic or state. Operators without either have none, so a job can gain and lose them.
        definition: what its stored data depends on.
        stores: the schema of each store.
        topics: the user's topics that it writes.
        span_ms: how long after its event time a row can stay in the state.
        delay_ms: how far the watermark of its output is behind that of its input.
    """

    name = definition = ""
    span_ms = delay_ms = 0

    def __init__(self, label: str, parents: Sequence[Node], schema: pl.Schema, key: tuple[str, ...]) -> None:
        if reserved := [name for name in schema if name.startswith(PREFIX)]:
            raise MisuseError(f"the column name `{reserved[0]}` is reserved")
        self.label = label
        self.parents = parents
        self.schema = schema
        self.key = key
        self.is_gathered: bool = bool(parents) and all(parent.is_gathered for parent in parents)
        self.updaters: list[Node] = _distinct(parent.updaters for parent in parents)
        self.has_deletions: bool = any(parent.has_deletions for parent in parents)
        self.result_key: tuple[str, ...] = ()
        self.is_windowed: bool = bool(parents) and all(parent.is_windowed for parent in parents)
        self.is_single: bool = any(parent.is_single for parent in parents)
        self.needs_grace: bool = any(parent.needs_grace for parent in parents)
        self.empty = empty(schema)
        self.stores: dict[str, pl.Schema] = {}
        self.topics: list[str | None] = []

    def process(self, step: Step, batches: Sequence[pl.DataFrame]) -> pl.DataFrame:
        """Returns the output for one batch of each parent."""
        return pl.concat(batch[self.empty.columns] for batch in batches)

    def watermark(self, lowest: int) -> int:
        """Returns the watermark of the output, for the lowest one of the inputs."""
        return lowest - self.delay_ms

    def state(self, stores: Mapping[str, Store]) -> pl.DataFrame:
        """Returns the state as the user sees it."""
        rows = pl.concat((stores[name].rows() for name in self.stores), how="diagonal")
        return rows.select(name for name in self.schema if name in rows)

    def lineage(self) -> list[Node]:
        """Returns this node and all that feed it, parents first."""
        return [*_distinct(parent.lineage() for parent in self.parents), self]

    def inputs(self) -> list[Node]:
        """Returns the nearest nodes in its lineage that read a topic."""
        return _distinct(parent.inputs() for parent in self.parents)


def _distinct(groups: Iterable[list[Node]]) -> list[Node]:
    """Returns the nodes of all groups in order, each only once."""
    return list(dict.fromkeys(chain.from_iterable(groups)))
