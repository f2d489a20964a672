"""The records that a copy reads, as batches of a raw scan."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any, NamedTuple, Protocol

from headwater._clients.read_options import ReadOptions
from headwater._clients.types import Offsets
from headwater._copy.checkpoints import Checkpoint
from headwater._copy.last_records import records_from_end, with_counted_bounds
from headwater._headwater import Loss, Plan, TableRows, span_of_records
from headwater._runtime.checkpoints import accept
from headwater._sources.source import warn_of_missing_records

COLUMNS = ("key", "value", "partition", "offset", "timestamp", "headers")
# The partitions take turns, so that retention does not delete the start of one while the others are copied.
_ROUND_OFFSETS = 2_000_000
_TURN_OFFSETS_MIN = 10_000
# How many offsets at each end of a partition are checked before the first record is sent.
_SAMPLE_OFFSETS = 1_000
# How much a merge reads ahead: in all partitions together, and at least in each.
_AHEAD_BYTES = 32 << 20
_AHEAD_BYTES_MIN = 256 << 10


class Step(NamedTuple):
    """The next records, if there are any, and the offsets from which a copy continues after them."""

    rows: TableRows | None
    position: dict[int, int]

    @staticmethod
    def of(rows: TableRows) -> Step:
        """Returns the step of consecutive records of one partition."""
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

    def steps_by_partition(self) -> list[Iterator[Step]]:
        """Returns the same records for a reader of all partitions at once, which are in ascending order."""

    def close(self) -> None: ...


def raw_plan(topic: str, cluster: Any, options: ReadOptions) -> Plan:
    """Checks the options, and returns their records with the `COLUMNS`. Reads nothing yet."""
    # Only a filter decodes records.
    registry = options.schema_registry if options.filter else None
    raw = replace(options, value_format="bytes", columns=COLUMNS, lake=None, catalog=None, schema_registry=registry)
    return Plan(topic, cluster, raw, is_exact=True)


def may_end_too_early(plan: Plan) -> bool:
    """Returns whether a range has an end, and no start offset. A scan then skips deleted records without a word."""
    start, end = plan.offset_limits
    return start in (None, "earliest") and (plan.times[1] is not None or end not in (None, 0, "earliest", "latest"))


class TopicRecords:
    """A topic of a cluster, of a backup or of a stopped broker."""

    def __init__(self, topic: str, cluster: Any, options: ReadOptions) -> None:
        self._topic = topic
        self._cluster = cluster
        self._options = options
        self._plan = raw_plan(topic, cluster, options)
        self._whole = raw_plan(topic, cluster, replace(options, start=None, end=None))
        self._held = self._whole.start_offsets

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
        if records_from_end(self._plan):
            warn_of_missing_records(self._whole)
            counted = with_counted_bounds(self._options, self._plan, self._whole.ranges, self._places)
            self._plan = raw_plan(self._topic, self._cluster, counted)
        plan = self._plan
        warn_of_missing_records(plan)
        if not plan.losses:
            accept(self._deleted_after_start() or self._deleted_before_end(), self._options.on_data_loss)
        plan.check_filter()
        ranges = plan.ranges
        read = plan.end_offsets
        last_records = {at: last for at, last in read.last_records.items() if read[at] == ranges[at][1]}
        start = Offsets({at: first for at, (first, _) in ranges.items()}, read.topic_id)
        end = Offsets({at: end for at, (_, end) in ranges.items()}, read.topic_id, last_records)
        return Checkpoint.first(start, end, plan.times)

    def _places(self, options: ReadOptions) -> Iterator[TableRows]:
        yield from raw_plan(self._topic, self._cluster, options).select(["partition", "offset"]).batches()

    def _deleted_after_start(self) -> list[Loss]:
        """Finds the partitions that have lost their beginning, and whose first record is later than the start time.

        A scan trusts the retention to have kept such a range. But Kafka does not say why records are gone: someone may
        have deleted them, or the retention was shorter. For a copy, they are what the user may be looking for.
        """
        since, _ = self._plan.times
        cut = {at: first for at, first in self._held.items() if first > 0}
        if not cut or since is None or self._plan.offset_limits[0] not in (None, "earliest"):
            return []
        later = raw_plan(self._topic, self._cluster, replace(self._options, start=f"@{since + 1}", end=None)).ranges
        return [
            Loss("deleted", f"{self._topic}-{at}: the offsets before {first} were deleted, and may be in the range")
            for at, first in cut.items()
            if later[at][0] == first
        ]

    def _deleted_before_end(self) -> list[Loss]:
        """Finds the partitions that have no record left before the end of the range."""
        if not may_end_too_early(self._plan):
            return []
        _, end = self._plan.offset_limits
        cut = {at: first for at, first in self._held.items() if first > 0}
        ends = end if isinstance(end, Offsets) else dict.fromkeys(cut, end if isinstance(end, int) else 0)
        gone = [at for at, first in cut.items() if 0 < ends.get(at, 0) <= first]
        if cut and not gone and self._plan.times[1] is not None:
            # One partition without such records may only have been idle, so they must be missing in all.
            unfiltered = raw_plan(self._topic, self._cluster, replace(self._options, start=None, filter=None))
            gone = [] if any(unfiltered.batches()) else list(cut)
        return [
            Loss(
                "deleted", f"{self._topic}-{at}: the offsets before {cut[at]} were deleted, and the range has no others"
            )
            for at in gone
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

    def steps_by_partition(self) -> list[Iterator[Step]]:
        ranges = self._plan.ranges
        bytes_max = max(_AHEAD_BYTES // max(len(ranges), 1), _AHEAD_BYTES_MIN)
        return [self._steps_of(at, *ranges[at], bytes_max) for at in sorted(ranges)]

    def _steps_of(self, at: int, first: int, end: int, bytes_max: int) -> Iterator[Step]:
        """Reads in short scans, because an open one for each partition would hold its threads and its buffers."""
        length = _SAMPLE_OFFSETS
        while first < end:
            stop = min(first + min(length, _ROUND_OFFSETS), end)
            steps = []
            size = 0
            for rows in self._plan.narrow({at: (first, stop)}).batches():
                steps.append(Step.of(rows))
                size += rows.nbytes
                if size >= bytes_max and rows:
                    stop = steps[-1].position[at]
                    break
            yield from steps
            yield Step(None, {at: stop})
            length = (stop - first) * min(bytes_max, 8 * size + 8) // (size + 1) + 1
            first = stop

    def close(self) -> None:
        pass
