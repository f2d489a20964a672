"""The ways in which SQL reads less than a whole source, or infers its types from fewer records.

Each function accepts any `Source`, so a new kind of source needs nothing here. Most of the work that they save is
inference, which only a topic has, and the current state of a topic.
"""

from __future__ import annotations

from collections.abc import Collection

from headwater._display import notebook
from headwater._scans.state import CurrentState
from headwater._sources.names import DECODED
from headwater._sources.pushdown import ALL, Where
from headwater._sources.source import Source, TopicSource
from headwater.lake._readers.local_files import LocalFiles
from headwater.lake._readers.table_source import TableSource


def restrict(source: Source, where: Where) -> Source:
    """Returns at least these rows; possibly the source itself, if no row is left out.

    Call it before asking for the columns, so that a topic infers its types from these rows and a sample.
    """
    if isinstance(source, TopicSource):
        return source.restrict(where)
    if isinstance(source, CurrentState):
        return source
    part = source.narrow(where=where)
    is_whole = where._replace(newest=None) == ALL and part.plan.times == source.plan.times
    return source if is_whole else part


def first_rows(source: Source, rows: int, hint: str | None = None) -> Source:
    """Returns at least the first rows, for a read that only shows them or their columns. See `TopicSource.look`."""
    if isinstance(source, TopicSource):
        return source.look(rows, hint)
    # Even the first row of a state depends on all records, but its columns do not.
    if isinstance(source, CurrentState) and rows == 0:
        history = first_rows(source.history, 0, hint)
        return source if history is source.history else source.with_history(history)
    return source


def largest_offsets(source: Source, rows: int) -> Source:
    """Like `restrict`, for at least this many rows with the largest offsets in any partition."""
    if not isinstance(source, TopicSource):
        return source
    source.pin()
    ranges = [(first, end) for first, end in source.plan.ranges.values() if first < end]
    first = min((first for first, _ in ranges), default=0)
    start = max((end for _, end in ranges), default=0)
    # Transactions, compaction and conditions leave offsets without a row.
    length = rows
    found = 0
    while found < rows and start > first:
        end = start
        start = max(end - length, first)
        found += source.restrict(Where(offsets=(start, end))).count()
        length *= 4
    return source.restrict(Where(offsets=(start, None)))


def sample(source: Source) -> Source | None:
    """Returns the columns of a bounded sample, and reports nothing; None if those of all rows cost no more."""
    if isinstance(source, CurrentState):
        history = sample(source.history)
        return None if history is None else source.with_history(history)
    if not isinstance(source, TopicSource):
        return None
    source.pin()
    # The note about the format is not part of the sample, so the formats are resolved first.
    if source.plan.has_columns:
        return None
    with notebook.quiet():
        plan = source.plan.sample()
    return None if plan is None else TopicSource(plan)


def local_files(source: Source) -> LocalFiles | None:
    """Returns the files of an exported table, if they are local and have the values of the source as they are."""
    return source.local_files() if isinstance(source, TableSource) else None


def without_values(source: Source, columns: Collection[str]) -> Source:
    """Returns at least these columns of the record, if possible without inferring the types of the values."""
    if not isinstance(source, TopicSource):
        return source
    source.pin()
    names = [source.record.offset, *(name for name in DECODED if name in columns)]
    plan = source.plan.without_values(list(dict.fromkeys(names)))
    return source if plan is None else TopicSource(plan, has_warned=True)
