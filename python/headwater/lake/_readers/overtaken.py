"""Handles a scan that is overtaken: an export stores its next records, and then the topic deletes them.

    when the scan began   |  files  |           tail           |
    now                   |  files              |  topic
    still to read                         |=====|==============|

These records are not lost. A scan that is being pinned starts again, and one that is being read continues in the table.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace

from headwater.errors import DataLossError
from headwater.lake._errors import FileChangedError
from headwater.lake._readers.local_files import has_other_values
from headwater.lake._readers.selection import EARLIEST, NO_END
from headwater.lake._readers.snapshot import Snapshot
from headwater.lake._readers.stored_files import StoredFiles
from headwater.lake._state.state import Flaw, State, only

# The first offset and the end of each partition, as in `Plan.ranges`.
Ranges = dict[int, tuple[int, int]]


def overtaken_error() -> FileChangedError:
    return FileChangedError("records have moved from the topic to its table after the scan began", hint="scan again")


def check_not_overtaken(stored: StoredFiles) -> None:
    """Raises a `FileChangedError` if an export has advanced since `stored` was loaded."""
    newest = stored.handle.reopened().table.state
    if newest and newest.offsets != stored.state.offsets:
        raise overtaken_error() from None


@contextmanager
def unless_overtaken(stored: StoredFiles) -> Iterator[None]:
    """Replaces a `DataLossError` with a `FileChangedError` if the table may have the records by now."""
    try:
        yield
    except DataLossError:
        check_not_overtaken(stored)
        raise


def exported_part(snapshot: Snapshot, unread: Ranges, names: Sequence[str]) -> Snapshot | None:
    """Returns a snapshot whose files have the unread records that were exported meanwhile; None if there are none.

    Raises:
        FileChangedError: the table may have other rows for these records, or other values in the columns `names`.
    """
    newest = StoredFiles.load(snapshot.stored.handle.reopened())
    firsts = {at: first for at, (first, end) in unread.items() if first < min(end, newest.state.offsets.get(at, 0))}
    if not firsts:
        return None
    selection = replace(
        snapshot.selection,
        record=snapshot.record,
        partitions=list(firsts),
        start=EARLIEST._replace(by_partition=firsts),
        end=NO_END._replace(by_partition={at: unread[at][1] for at in firsts}),
    )
    if newest.table.gap or not _has_same_rows(newest.state, snapshot.combined, names, selection.columns):
        raise overtaken_error() from None
    # The files that the scan has pinned end before its tail.
    earlier = set(snapshot.stored.files)
    later = [file for file in newest.files if file not in earlier]
    return snapshot._replace(selection=selection, stored=newest).with_files(later)


def _has_same_rows(newest: State, combined: State, names: Sequence[str], bound_names: Sequence[str]) -> bool:
    """Returns whether the rows that an export has added are those that a scan with `combined` would have returned."""
    return (
        newest.position.topic_id == combined.position.topic_id
        and newest.flaws - {Flaw.SKIPPED_RECORDS} <= combined.flaws - {Flaw.REPEATED_OFFSETS}
        # A table with a start time leaves out late records.
        and newest.reading.times[0] is None
        and (newest.reading.rules, newest.reading.filter) == (combined.reading.rules, combined.reading.filter)
        and newest.schema.lost_columns == combined.schema.lost_columns
        and {*bound_names} <= {*newest.fields.names} & {*combined.fields.names}
        and not has_other_values(only(combined.fields, names), newest, combined)
    )
