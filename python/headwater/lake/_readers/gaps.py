"""Finds the gaps of a table: the ranges in which it may lack records. `checks.py` decides how to report them."""

from __future__ import annotations

from collections.abc import Iterator
from enum import Enum
from typing import NamedTuple

from headwater._sources.pushdown import overlap
from headwater.lake._readers.selection import ALL_OFFSETS, ALL_TIMES, Selection, microseconds, times_of_days
from headwater.lake._readers.stored_files import StoredFiles
from headwater.lake._state.coverage import Flaw


class Cause(Enum):
    # The table lists files that someone has deleted.
    MISSING_FILES = "missing files"
    # Rows have expired, were erased, or were in missing files that the table no longer lists.
    DELETED_ROWS = "deleted rows"
    FILTER = "filter"
    DEAD_LETTERS = "dead letters"
    # The export has a start time, an end time or a list of partitions.
    PARTIAL_EXPORT = "partial export"
    # The topic deleted records before they were exported.
    SKIPPED_RECORDS = "skipped records"
    # Formats 3 and 4 do not tell skipped records from those before the export's start time.
    POSSIBLY_SKIPPED_RECORDS = "possibly skipped records"


class Gap(NamedTuple):
    """A range that contains absent records. Unless the table has stored where they are, that is the whole topic."""

    cause: Cause
    message: str
    microseconds: range = ALL_TIMES
    # None stands for all partitions.
    partition: int | None = None
    offsets: range = ALL_OFFSETS

    def overlaps(self, selection: Selection) -> bool:
        has_offsets = self.partition is None or overlap(self.offsets, selection.offsets(self.partition))
        return bool(has_offsets and overlap(self.microseconds, selection.microseconds))


def selected_gaps(stored: StoredFiles, selection: Selection) -> dict[Cause, str]:
    """Returns the message of the first gap of each cause that overlaps the selection."""
    messages: dict[Cause, str] = {}
    for gap in (*_lost(stored), *_rejected(stored), *_outside_export(stored, selection)):
        if gap.overlaps(selection):
            messages.setdefault(gap.cause, gap.message)
    return messages


def _lost(stored: StoredFiles) -> Iterator[Gap]:
    state = stored.state
    table = f"the table `{stored.table.name}`"
    if stored.missing:
        yield Gap(Cause.MISSING_FILES, f"files of {table} are missing")
    elif Flaw.DELETED_ROWS in state.coverage.flaws:
        message = f"rows of {table} have expired or were deleted, and this scan lacks them"
        yield Gap(Cause.DELETED_ROWS, message, times_of_days(state, state.coverage.deleted_days))
    if Flaw.SKIPPED_RECORDS in state.coverage.flaws:
        is_ambiguous = stored.exact_first_offsets is None and state.reading.rows.times[0] is not None
        cause = Cause.POSSIBLY_SKIPPED_RECORDS if is_ambiguous else Cause.SKIPPED_RECORDS
        yield Gap(cause, f"{table} does not have all records of its topic, and this scan lacks them too")


def _rejected(stored: StoredFiles) -> Iterator[Gap]:
    state = stored.state
    table = f"the table `{stored.table.name}`"
    if state.reading.rows.filter:
        yield Gap(Cause.FILTER, f"{table} only has the records that match `{state.reading.rows.filter}`")
    message = f"{table} lacks the records that its export has sent to the dead letters"
    if Flaw.DEAD_LETTERS in state.coverage.flaws and not state.coverage.dead_letters:
        yield Gap(Cause.DEAD_LETTERS, message)
    for span in state.coverage.dead_letters:
        yield Gap(
            Cause.DEAD_LETTERS,
            f"{message}, such as offset {span.first_offset} of {state.topic}-{span.partition}",
            range(span.first_ms * 1000, span.last_ms * 1000 + 1),
            span.partition,
            range(span.first_offset, span.last_offset + 1),
        )


def _outside_export(stored: StoredFiles, selection: Selection) -> Iterator[Gap]:
    state = stored.state
    message = (
        f"the table `{stored.table.name}` only has some times or partitions of its topic, and this scan lacks the "
        "other records"
    )
    start_ms, end_ms = state.reading.rows.times
    # If every offset has a row, the start time has left out no late record. The head supplies the earlier ones.
    offset_count = sum(state.offsets.values()) - sum((state.coverage.first_offsets or {}).values())
    has_every_offset = (
        state.coverage.first_offsets is not None and sum(file.rows for file in stored.files) == offset_count
    )
    if start_ms is not None and not has_every_offset:
        yield Gap(Cause.PARTIAL_EXPORT, message, microseconds(None, start_ms))
    if end_ms is not None:
        yield Gap(Cause.PARTIAL_EXPORT, message, microseconds(end_ms, None))
    # A scan that names its partitions can only name those of the table.
    if state.reading.rows.partitions is not None and selection.partitions is None:
        yield Gap(Cause.PARTIAL_EXPORT, message)
