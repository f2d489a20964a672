"""The records that a copy reads, as batches of a raw scan."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any, NamedTuple, Protocol

from headwater._clients.read_options import ReadOptions
from headwater._clients.types import Offsets
from headwater._copy.checkpoints import Checkpoint
from headwater._copy.checks import keeps_all_records
from headwater._headwater import Loss, Plan, TableRows, span_of_records
from headwater._runtime.checkpoints import accept
from headwater._runtime.clients import Clients
from headwater._sources.source import warn_of_missing_records

COLUMNS = ("key", "value", "partition", "offset", "timestamp", "headers")
# The partitions take turns, so that retention does not delete the start of one while the others are copied.
_ROUND_OFFSETS = 2_000_000
_TURN_OFFSETS_MIN = 10_000
# How many offsets at each end of a partition are checked before the first record is sent.
_SAMPLE_OFFSETS = 1_000


class Step(NamedTuple):
    """Consecutive records of one partition, if there are any, and the offsets from which a copy continues after it."""

    rows: TableRows | None
    position: dict[int, int]

    @staticmethod
    def of(rows: TableRows) -> Step:
        span = span_of_records(rows)
        return Step(rows, {span[0]: span[1]}) if span else Step(None, {})


class Records(Protocol):
    @property
    def identity(self) -> object:
        """Tells this source from others, in a form that JSON has."""

    def pin(self, checkpoint: Checkpoint | None) -> Checkpoint:
        """Fixes the range of a new copy, or the rest of an unfinished one. Fails if the source no longer has it."""

    def preview(self) -> Iterator[TableRows]:
        """Yields the records that are cheap to read twice."""

    def steps(self) -> Iterator[Step]:
        """Yields the pinned records, each partition in its order."""

    def close(self) -> None: ...


def raw_plan(topic: str, cluster: Any, options: ReadOptions) -> Plan:
    """Checks the options, and returns their records with the `COLUMNS`. Reads nothing yet."""
    raw = replace(options, value_format="bytes", columns=COLUMNS, lake=None, catalog=None)
    return Plan(topic, cluster, raw, is_exact=True)


class TopicRecords:
    """A topic of a cluster, of a backup or of a stopped broker. `clients` are those of a running cluster."""

    def __init__(self, topic: str, cluster: Any, options: ReadOptions, clients: Clients | None) -> None:
        self._topic = topic
        self._cluster = cluster
        self._options = options
        self._clients = clients
        self._plan = raw_plan(topic, cluster, options)
        self._held = raw_plan(topic, cluster, replace(options, start=None, end=None)).start_offsets

    @property
    def identity(self) -> object:
        # A backup has the id of its topic, so it can complete a copy whose records have expired meanwhile.
        return self._held.topic_id or repr(self._cluster)

    def pin(self, checkpoint: Checkpoint | None) -> Checkpoint:
        checkpoint = checkpoint or self._first_checkpoint()
        # With explicit offsets, records that expire during the copy are a loss.
        self._plan = raw_plan(self._topic, self._cluster, checkpoint.applied_to(self._options))
        accept(self._plan.losses, "warn")
        return checkpoint

    def _first_checkpoint(self) -> Checkpoint:
        plan = self._plan
        warn_of_missing_records(plan)
        if not plan.losses:
            accept(self._deleted_by_hand(), self._options.on_data_loss)
        ranges = plan.ranges
        read = plan.end_offsets
        last_records = {at: last for at, last in read.last_records.items() if read[at] == ranges[at][1]}
        start = Offsets({at: first for at, (first, _) in ranges.items()}, read.topic_id)
        end = Offsets({at: end for at, (_, end) in ranges.items()}, read.topic_id, last_records)
        return Checkpoint.first(start, end, plan.times)

    def _deleted_by_hand(self) -> list[Loss]:
        """Finds the partitions that have lost their beginning without a retention, and begin after the start time.

        A scan takes such a topic as it is now. For a copy, the deleted records are what the user may be looking for.
        """
        since, _ = self._plan.times
        if self._clients is None or since is None or self._plan.offset_limits[0] is not None:
            return []
        cut = {at: first for at, first in self._held.items() if first > 0}
        with self._clients.admin() as admin:
            if not cut or not keeps_all_records(admin, self._topic):
                return []
        later = raw_plan(self._topic, self._cluster, replace(self._options, start=f"@{since + 1}", end=None)).ranges
        return [
            Loss("deleted", f"{self._topic}-{at}: the offsets before {first} were deleted, and may be in the range")
            for at, first in cut.items()
            if later[at][0] == first
        ]

    def preview(self) -> Iterator[TableRows]:
        ranges = self._plan.ranges.items()
        firsts = {at: (first, min(first + _SAMPLE_OFFSETS, end)) for at, (first, end) in ranges}
        lasts = {at: (max(firsts[at][1], end - _SAMPLE_OFFSETS), end) for at, (_, end) in ranges}
        for part in (firsts, lasts):
            yield from self._plan.narrow(part).batches()

    def steps(self) -> Iterator[Step]:
        unread = self._plan.ranges
        while unread := {at: (first, end) for at, (first, end) in unread.items() if first < end}:
            length = max(_ROUND_OFFSETS // len(unread), _TURN_OFFSETS_MIN)
            ends = {at: min(first + length, end) for at, (first, end) in unread.items()}
            yield from map(Step.of, self._plan.narrow({at: (unread[at][0], ends[at]) for at in ends}).batches())
            yield Step(None, ends)
            unread = {at: (ends[at], end) for at, (_, end) in unread.items()}

    def close(self) -> None:
        pass
