"""Reports the selected records that a table lacks. A scan, a copy and a current state accept different gaps."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from enum import Enum

from headwater._display.notebook import note_once
from headwater._headwater import Loss
from headwater._runtime.checkpoints import accept, warn_of_loss
from headwater._sources.names import MARKERS
from headwater._sources.pushdown import overlap
from headwater.errors import MisuseError
from headwater.lake._messages import warn
from headwater.lake._readers.request import Request
from headwater.lake._readers.selection import EARLIEST, Selection, microseconds, times_of_days
from headwater.lake._readers.snapshot import Snapshot
from headwater.lake._readers.stored_files import StoredFiles
from headwater.lake._records.bad_records import warn_about_bad_rows
from headwater.lake._state.coverage import Flaw
from headwater.lake._state.reading import Envelope
from headwater.lake._tables.stored_rows import report_missing

Check = Callable[[Request, Snapshot], None]


class Cause(Enum):
    # The table lists files that someone has deleted.
    MISSING_FILES = "missing files"
    # Rows have expired, were erased, or were in missing files that the table no longer lists.
    DELETED_ROWS = "deleted rows"
    # The export has a start time, an end time or a list of partitions.
    PARTIAL_EXPORT = "partial export"
    # The topic deleted records before they were exported.
    SKIPPED_RECORDS = "skipped records"
    # The user has asked for the gap, such as with a filter or dead letters.
    EXPORT_OPTIONS = "export options"


def check_scan(request: Request, snapshot: Snapshot) -> None:
    """Stops if the start is before both the table and the topic. Other gaps are only warnings or notes."""
    stored = snapshot.stored
    for cause, message in selected_gaps(stored, snapshot.selection):
        match cause:
            case Cause.MISSING_FILES:
                report_missing(stored.table, stored.missing)
            case Cause.PARTIAL_EXPORT:
                hint = "pass the `start`, `end` and `partitions` of the export, or leave out `lake`"
                warn(message, hint=hint, arguments=dict.fromkeys(["start", "end", "partitions", "lake"]))
            case Cause.DELETED_ROWS | Cause.SKIPPED_RECORDS:
                note_once(message)
    accept(_lost_at_start(request.deletions, snapshot), request.plans.options.on_data_loss)
    _warn_of_changed_values(snapshot)


def check_copy(request: Request, snapshot: Snapshot) -> None:
    """Treats every gap as a loss, because a copy needs all records. Values that do not fit a column do not matter."""
    name = snapshot.stored.table.name
    losses = _lost_at_start([*_possible_deletions(request, snapshot), *request.deletions], snapshot)
    losses += [Loss("deleted", message) for _, message in selected_gaps(snapshot.stored, snapshot.selection)]
    accept(losses, request.plans.options.on_data_loss)
    if snapshot.widened.reading.rules:
        raise MisuseError(f"the table `{name}` drops or hashes fields, so it has no original records")
    if Flaw.REPEATED_OFFSETS in snapshot.widened.coverage.flaws:
        raise MisuseError(
            f"the topic of `{name}` was recreated or truncated, so its offsets do not order the records",
            hint="select and sort its rows with SQL, and send them with `send_arrow`",
        )


def check_history(snapshot: Snapshot, on_data_loss: str) -> None:
    """Checks that the table has the complete, ordered history that `current_state` needs."""
    location = snapshot.stored.handle.location
    state = snapshot.widened
    if Flaw.REPEATED_OFFSETS in state.coverage.flaws:
        raise MisuseError(
            f"the topic of `{location}` was recreated or truncated, so the offsets in the table do not tell "
            "which row of a key is the last",
            hint="leave out `lake` to get the current state of the records that the topic has now",
            arguments={"lake": None},
        )
    has_skipped = Flaw.SKIPPED_RECORDS in state.coverage.flaws and not snapshot.stored.has_only_begun_late
    if snapshot.stored.has_deleted_rows:
        problem = f"rows of the table `{location}` have expired or were deleted, so keys may be missing or outdated"
        accept([Loss("deleted", problem)], on_data_loss)
    elif has_skipped or snapshot.lacks_beginning:
        warn_of_loss(f"the table `{location}` lacks records of its topic, so keys may be missing or outdated")
    markers = [name for name in MARKERS if name in state.fields.names]
    if markers and state.reading.formats.envelope is Envelope.CONNECT:
        warn(
            f"the table `{location}` has `{markers[0]}` as an ordinary field, so rows that it deletes stay",
            hint='export to a new table with `envelope="debezium"`',
        )


def selected_gaps(stored: StoredFiles, selection: Selection) -> Iterator[tuple[Cause, str]]:
    """Yields each gap with its message. Unless the table has stored where a gap is, any selection may have it."""
    if not selection.microseconds:
        return
    state = stored.state
    flaws = state.coverage.flaws
    table = f"the table `{stored.table.name}`"
    deleted_times = times_of_days(state, state.coverage.deleted_days)
    if stored.missing:
        yield Cause.MISSING_FILES, f"files of {table} are missing"
    elif Flaw.DELETED_ROWS in flaws and overlap(deleted_times, selection.microseconds):
        yield Cause.DELETED_ROWS, f"rows of {table} have expired or were deleted, and this scan lacks them"
    if Flaw.SKIPPED_RECORDS in flaws and not stored.has_only_begun_late:
        # Formats 3 and 4 do not tell skipped records from those before the export's start time.
        may_be_before_start = state.coverage.first_offsets is None and state.reading.rows.times[0] is not None
        cause = Cause.EXPORT_OPTIONS if may_be_before_start else Cause.SKIPPED_RECORDS
        yield cause, f"{table} does not have all records of its topic, and this scan lacks them too"
    if state.reading.rows.filter:
        yield Cause.EXPORT_OPTIONS, f"{table} only has the records that match `{state.reading.rows.filter}`"

    dead_letters = f"{table} lacks the records that its export has sent to the dead letters"
    if Flaw.DEAD_LETTERS in flaws and not state.coverage.dead_letters:
        yield Cause.EXPORT_OPTIONS, dead_letters
    for span in state.coverage.dead_letters:
        has_offsets = overlap(range(span.first_offset, span.last_offset + 1), selection.offsets(span.partition))
        if has_offsets and overlap(range(span.first_ms * 1000, span.last_ms * 1000 + 1), selection.microseconds):
            example = f"offset {span.first_offset} of {state.topic}-{span.partition}"
            yield Cause.EXPORT_OPTIONS, f"{dead_letters}, such as {example}"
            break

    if _exceeds_export(stored, selection):
        message = f"{table} only has some times or partitions of its topic, and this scan lacks the other records"
        yield Cause.PARTIAL_EXPORT, message


def _exceeds_export(stored: StoredFiles, selection: Selection) -> bool:
    """Returns whether the selection has times or partitions that the export leaves out."""
    state = stored.state
    start_ms, end_ms = state.reading.rows.times
    # If every offset has a row, the start time has left out no late record. The head supplies the earlier ones.
    firsts = stored.first_offsets
    row_count = sum(file.rows for file in stored.files)
    has_every_offset = firsts is not None and row_count == sum(state.offsets.values()) - sum(firsts.values())
    selects_earlier = start_ms is not None and overlap(microseconds(None, start_ms), selection.microseconds)
    selects_later = end_ms is not None and overlap(microseconds(end_ms, None), selection.microseconds)
    # A scan that names its partitions can only name those of the table.
    selects_other_partitions = state.reading.rows.partitions is not None and selection.partitions is None
    return bool((selects_earlier and not has_every_offset) or selects_later or selects_other_partitions)


def _late_starts(snapshot: Snapshot) -> dict[int, int]:
    """Returns the first offset of each selected partition that begins late. An estimate cannot prove a loss."""
    firsts = snapshot.stored.state.coverage.first_offsets or {}
    return {partition: first for partition, first in firsts.items() if snapshot.selection.offsets(partition)}


def _lost_at_start(deletions: list[Loss], snapshot: Snapshot) -> list[Loss]:
    """Returns the deletions of selected records that the table never had, because it begins after them."""
    state = snapshot.stored.state
    firsts = _late_starts(snapshot)
    lost = [loss for loss in deletions if loss.deleted and loss.deleted[1] < firsts.get(loss.deleted[0], 0)]
    # A deletion after a start time has no offsets. The table covers it if it has a row from before that time.
    by_time = {loss.partition: loss for loss in deletions if not loss.deleted and loss.partition in firsts}
    exported_since_ms, _ = state.reading.rows.times
    start = snapshot.selection.microseconds.start
    is_exported_since_start = exported_since_ms is not None and exported_since_ms * 1000 <= start
    if not by_time or is_exported_since_start:
        return lost
    if (oldest := snapshot.stored.lowest_values(state.record.timestamp, dict.fromkeys(by_time, start))) is None:
        return lost
    return lost + [loss for at, loss in by_time.items() if at not in oldest or oldest[at] > start]


def _possible_deletions(request: Request, snapshot: Snapshot) -> list[Loss]:
    """Returns the deletions that may lie after a start time. The topic only knows the times of expired records."""
    starts_only_by_time = snapshot.selection.times_ms[0] is not None and snapshot.selection.start == EARLIEST
    if not starts_only_by_time:
        return []
    topic = snapshot.stored.state.topic
    return [
        Loss("deleted", f"{topic}-{at}: the offsets before {first} were deleted, and may be in the range", at)
        for at, first in _late_starts(snapshot).items()
        if request.topic_starts.get(at, first) >= first
    ]


def _warn_of_changed_values(snapshot: Snapshot) -> None:
    state = snapshot.stored.state
    name = snapshot.stored.table.name
    inferences = [records.plan.inference for records in (snapshot.head, snapshot.tail) if records]
    has_new_misfits = any(inference and inference.misfits for inference in inferences)
    if Flaw.BAD_ROWS in state.coverage.flaws or has_new_misfits:
        warn_about_bad_rows(
            f"values that cannot be decoded or do not fit the columns of `{name}` are null; `__value_error` has the "
            f"reason{'' if state.reading.rules else ', and `__value_raw` the record'}",
            snapshot.widened.schema.inference,
        )
    if Flaw.AMBIGUOUS_STRINGS in state.coverage.flaws and "variant" in state.columns.types().values():
        warn(
            f'among mixed values, the table `{name}` stores a string such as "80" or "true" like the number or the '
            "boolean, and this scan returns it as that",
            hint="compare such values as text, in SQL with `->>`",
        )
