"""The interface between a `Scan` and its rows, and the source that reads a topic."""

from __future__ import annotations

import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from typing import Any, TypeVar

from headwater._clients.read_options import ReadOptions
from headwater._clients.types import Offsets
from headwater._display import notebook, status_line
from headwater._headwater import Plan
from headwater._process.user_warnings import warn
from headwater._runtime.checkpoints import accept, describe_expired_keys, warn_of_loss
from headwater._sources.names import (
    ALL_FIELDS,
    OPTIONAL_COLUMNS,
    RAW,
    TOMBSTONE,
    VALUE_ERRORS,
    RecordColumns,
    record_columns_of,
)
from headwater._sources.pushdown import ALL, Where

# Also the default of `batch_size`.
BATCH_ROWS_MAX = 65_536
HOW_TO_GET_ALL_FIELDS = "`headwater.infer_schema` reads all records"

_Table = TypeVar("_Table")


class Source(ABC):
    """Rows that do not change after their first use. A source can be pickled.

    A new kind of source extends `ProjectedSource`, which derives the columns, the schema and the stream. The members
    that are not abstract have defaults. What only SQL needs is in `_scans/shortcuts.py`.
    """

    @property
    @abstractmethod
    def plan(self) -> Plan:
        """The records that come from the topic."""

    @abstractmethod
    def pin(self) -> list[int]:
        """Fixes the rows now, and returns their partitions."""

    @abstractmethod
    def narrow(self, columns: Sequence[str] | None = None, where: Where = ALL) -> Source:
        """Returns a source that has at least these columns and rows, with the same types."""

    @abstractmethod
    def batches(self, expected_rows: int | None = None) -> Iterator[Any]:
        """Yields Arrow batches. `expected_rows` says after how many rows the caller will probably stop."""

    @abstractmethod
    def count(self) -> int:
        """Returns the number of rows."""

    @abstractmethod
    def end_offsets(self) -> Offsets:
        """Returns the checkpoint at which a next scan continues."""

    @property
    @abstractmethod
    def columns(self) -> list[str]:
        """The names of the columns."""

    @abstractmethod
    def __arrow_c_schema__(self) -> object: ...

    @abstractmethod
    def __arrow_c_stream__(
        self, requested_schema: object | None = None, failures: list[Exception] | None = None
    ) -> object:
        """Returns an Arrow C stream. It only passes on the text of an error, so `failures` gets the exception."""

    @property
    def record(self) -> RecordColumns:
        """The names of the record's own columns."""
        return record_columns_of(self.plan)

    @property
    def optional_columns(self) -> Sequence[str]:
        """The columns that `narrow` can add."""
        return ()

    @property
    def selection(self) -> Sequence[str] | None:
        """The argument `columns` that the source was opened with."""
        return None

    def prepare(self, columns: Sequence[str] | None = None, *, keeps_all: bool = False) -> None:
        """Announces a read of all rows, so that inference can decode these columns on its way.

        It keeps a limited number of rows, unless the caller `keeps_all` of them in memory anyway.
        """
        return

    def changes(self) -> Source:
        """Returns the same records with all their columns, as the current state needs them, and reports any gaps."""
        return self

    def split(self) -> list[Source]:
        """Returns a source for each partition."""
        return [self.narrow(where=Where((partition,))) for partition in self.pin()]


class TopicSource(Source):
    """The records of a plan. It reports the plan's losses, unless another source `has_warned` of them.

    If it `checks_filter`, its first use fails for a field of the filter that no record has.
    """

    def __init__(self, plan: Plan, *, has_warned: bool = False, checks_filter: bool = False) -> None:
        self._plan = plan
        self._checks_filter = checks_filter
        self._has_warned = has_warned

    @property
    def plan(self) -> Plan:
        return self._plan

    @property
    def selection(self) -> Sequence[str] | None:
        return self._plan.selection

    def changes(self) -> TopicSource:
        plan = self._pinned().changes()
        has_start = plan.offset_limits[0] not in (None, "earliest") or plan.times[0] is not None
        if not has_start and any(first for first, _ in plan.ranges.values()) and not notebook.is_quiet():
            warn_of_loss(describe_expired_keys(plan.topic))
        return TopicSource(plan, has_warned=True)

    def _pinned(self) -> Plan:
        if not self._has_warned:
            warn_of_missing_records(self._plan)
            self._has_warned = True
        if self._checks_filter:
            self._plan.check_filter()
            self._checks_filter = False
        return self._plan

    def pin(self) -> list[int]:
        return list(self._pinned().ranges)

    @property
    def columns(self) -> list[str]:
        return self.plan.columns

    @property
    def optional_columns(self) -> Sequence[str]:
        return (*OPTIONAL_COLUMNS, RAW.key, RAW.headers) if self.record == RAW else OPTIONAL_COLUMNS

    def __arrow_c_schema__(self) -> object:
        return self.plan.__arrow_c_schema__()

    def narrow(self, columns: Sequence[str] | None = None, where: Where = ALL) -> TopicSource:
        part = self._pinned().narrow(self._ranges(where), where.times, where.keys, where.newest)
        if columns is None:
            return TopicSource(part)
        present = set(self.columns)
        part = part.select(self._to_decode([name for name in columns if name in present]))
        if added := [name for name in columns if name not in present]:
            part = part.select([*(part.selection or part.columns), *added])
        return TopicSource(part)

    def _ranges(self, where: Where) -> dict[int, tuple[int, int]]:
        first, end = where.offsets
        partitions = self.pin() if where.partitions is None else where.partitions
        return dict.fromkeys(partitions, (first or 0, sys.maxsize if end is None else end))

    def restrict(self, where: Where) -> TopicSource:
        """Like `narrow`, but infers the types from these records and a bounded sample of the others.

        The result is this source if no row is left out.
        """
        whole = self._pinned()
        part = whole.restrict(self._ranges(where), where.times, where.keys, where.newest)
        is_whole = where.keys is None and (part.ranges, part.times) == (whole.ranges, whole.times)
        return self if is_whole else TopicSource(part)

    def look(self, rows: int = 0, hint: str | None = None) -> TopicSource:
        """Returns at least the first rows, for a read that only shows them or their columns.

        A large topic infers its types from these rows and a bounded sample, and says so in a note that ends with
        `hint`. Otherwise the result is this source.
        """
        first_rows = self._pinned().look(min(rows, sys.maxsize))
        if first_rows is None:
            return self
        notebook.note_once(describe_sample(first_rows.topic, hint))
        return TopicSource(first_rows)

    def prepare(self, columns: Sequence[str] | None = None, *, keeps_all: bool = False) -> None:
        self._pinned().prepare(columns, keeps_all=keeps_all)

    def _to_decode(self, columns: list[str]) -> list[str] | None:
        """Returns the selection that gives these columns the same content as they have in the whole source."""
        own = self.plan.selection
        # A row's errors are those of all its fields.
        if {*VALUE_ERRORS} & {*columns}:
            return own
        fields = set(self.record.from_value(self.columns)) - {TOMBSTONE}
        if fields <= {*columns} and (fields or own is None):
            # Unlike a list of all fields, `ALL_FIELDS` notices a field that inference has not seen.
            return own or [ALL_FIELDS, *(name for name in columns if name not in fields)]
        # Also decode the key, because a bad key can be the reason why the scan keeps bad rows.
        if "__key_error" in self.columns:
            columns = [*columns, "__key"]
        return list(dict.fromkeys(columns))

    def batches(self, expected_rows: int | None = None) -> Iterator[Any]:
        ranges = {at: (first, end) for at, (first, end) in self._pinned().ranges.items() if first < end}
        if expected_rows is None:
            self.prepare()
        elif ranges:
            partition, (first, end) = next(iter(ranges.items()))
            middle = min(first + expected_rows, end)
            yield from self.plan.narrow({partition: (first, middle)}).batches()
            ranges[partition] = middle, end
        if ranges:
            yield from self.plan.narrow(ranges).batches()

    def __arrow_c_stream__(
        self, requested_schema: object | None = None, failures: list[Exception] | None = None
    ) -> object:
        return self._pinned().stream(requested_schema, [] if failures is None else failures)

    def count(self) -> int:
        return sum(map(len, self._pinned().select([]).batches()))

    def end_offsets(self) -> Offsets:
        return self._pinned().end_offsets

    def __reduce__(self) -> tuple[Any, ...]:
        return TopicSource, (self._pinned(),)


def open_topic(topic: str, cluster: Any, options: ReadOptions) -> TopicSource:
    """Checks the options, and returns the source of a topic. Reads nothing yet."""
    # `needs` makes the plan report it if compaction has removed records after a checkpoint in `start`.
    return TopicSource(Plan(topic, cluster, options, needs="history"), checks_filter=True)


def describe_sample(topic: str, hint: str | None = None) -> str:
    return (
        f"the columns come from a sample of `{topic}`, and other records may have more fields or wider types; "
        f"{hint or HOW_TO_GET_ALL_FIELDS}"
    )


def converted(source: Source, convert: Callable[[Any], _Table]) -> _Table:
    """Converts all rows with another library, and raises our exceptions instead of that library's."""
    stream = _WatchedStream(source)
    with status_line.task("reading"):
        source.prepare(keeps_all=True)
        try:
            return convert(stream)
        except Exception:
            if not stream.failures:
                raise
    raise stream.failures.pop()


class _WatchedStream:
    def __init__(self, source: Source) -> None:
        self._source = source
        self.failures: list[Exception] = []

    def __arrow_c_stream__(self, requested_schema: object | None = None) -> object:
        return self._source.__arrow_c_stream__(requested_schema, self.failures)


def warn_of_missing_records(plan: Plan) -> None:
    """Warns of the losses that a plan has accepted, and if it ends early."""
    if notebook.is_quiet():
        return
    accept(plan.losses, "warn")
    for shortfall in plan.shortfalls:
        warn(shortfall)
