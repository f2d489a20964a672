"""Reports what the pinned rows lack. A scan, a copy and a current state each have their own check."""

from __future__ import annotations

from headwater._display.notebook import note_once
from headwater._headwater import Loss
from headwater._runtime.checkpoints import accept, warn_of_loss
from headwater._sources.names import MARKERS
from headwater._sources.pushdown import intersect
from headwater.errors import MisuseError
from headwater.lake._messages import warn
from headwater.lake._readers.request import Request
from headwater.lake._readers.selection import EARLIEST
from headwater.lake._readers.snapshot import Snapshot
from headwater.lake._records.bad_records import warn_about_bad_rows
from headwater.lake._records.feed import overlap
from headwater.lake._state.state import Flaw
from headwater.lake._tables.stored_rows import report_missing


def check_scan(request: Request, snapshot: Snapshot) -> None:
    """Only a start before both the table and the topic is a loss. A scan mentions what else its table lacks."""
    stored = snapshot.stored
    if stored.missing:
        report_missing(stored.table, stored.missing)
    elif problem := _deleted_rows(snapshot):
        note_once(problem)
    accept(_lost_at_start(request.deletions, snapshot), request.plans.options.on_data_loss)
    if problem := _partial_export(snapshot):
        hint = "pass the `start`, `end` and `partitions` of the export, or leave out `lake`"
        warn(problem, hint=hint, arguments=dict.fromkeys(["start", "end", "partitions", "lake"]))
    elif problem := _skipped_records(snapshot):
        note_once(problem)
    _warn_of_changed_values(snapshot)


def check_copy(request: Request, snapshot: Snapshot) -> None:
    """A copy needs every record, so all that its table lacks is a loss. It does not need their fields."""
    stored = snapshot.stored
    name = stored.table.name
    condition = stored.state.reading.filter
    problems = [
        f"files of the table `{name}` are missing" if stored.missing else _deleted_rows(snapshot),
        f"the table `{name}` only has the records that match `{condition}`" if condition else None,
        _dead_letters(snapshot),
        _partial_export(snapshot) or _skipped_records(snapshot),
    ]
    losses = _lost_at_start([*_possible_deletions(request, snapshot), *request.deletions], snapshot)
    losses += [Loss("deleted", problem) for problem in problems if problem]
    accept(losses, request.plans.options.on_data_loss)
    if snapshot.combined.reading.rules:
        raise MisuseError(f"the table `{name}` drops or hashes fields, so it has no original records")
    if Flaw.REPEATED_OFFSETS in snapshot.combined.flaws:
        raise MisuseError(
            f"the topic of `{name}` was recreated or truncated, so its offsets do not order the records",
            hint="select and sort its rows with SQL, and send them with `send_arrow`",
        )


def check_history(snapshot: Snapshot, on_data_loss: str) -> None:
    """Reports why the rows may give a wrong current state."""
    location = snapshot.stored.handle.location
    state = snapshot.combined
    if Flaw.REPEATED_OFFSETS in state.flaws:
        raise MisuseError(
            f"the topic of `{location}` was recreated or truncated, so the offsets in the table do not tell "
            "which row of a key is the last",
            hint="leave out `lake` to get the current state of the records that the topic has now",
            arguments={"lake": None},
        )
    if Flaw.DELETED_ROWS in state.flaws:
        problem = f"rows of the table `{location}` have expired or were deleted, so keys may be missing or outdated"
        accept([Loss("deleted", problem)], on_data_loss)
    elif Flaw.SKIPPED_RECORDS in state.flaws or snapshot.lacks_beginning:
        warn_of_loss(f"the table `{location}` lacks records of its topic, so keys may be missing or outdated")
    markers = [name for name in MARKERS if name in state.fields.names]
    if markers and state.reading.envelope == "connect":
        warn(
            f"the table `{location}` has `{markers[0]}` as an ordinary field, so rows that it deletes stay",
            hint='export to a new table with `envelope="debezium"`',
        )


def _late_starts(snapshot: Snapshot) -> dict[int, int]:
    """Returns the table's first offsets above 0 in the selected partitions, without those estimated from its rows."""
    state = snapshot.stored.table.state
    assert state is not None
    return {at: first for at, first in (state.first_offsets or {}).items() if snapshot.selection.offsets(at)}


def _lost_at_start(deletions: list[Loss], snapshot: Snapshot) -> list[Loss]:
    """Returns the deletions of selected records that the table never had, because it begins after them."""
    state = snapshot.stored.state
    firsts = _late_starts(snapshot)
    lost = [loss for loss in deletions if loss.deleted and loss.deleted[1] < firsts.get(loss.deleted[0], 0)]
    # A deletion after a start time has no offsets. The table covers it if it has a row from before that time.
    by_time = {loss.partition: loss for loss in deletions if not loss.deleted and loss.partition in firsts}
    exported_since_ms, _ = state.reading.times
    start = snapshot.selection.microseconds.start
    if not by_time or (exported_since_ms is not None and exported_since_ms * 1000 <= start):
        return lost
    oldest = snapshot.stored.lowest_values(state.record.timestamp, dict.fromkeys(by_time, start))
    if oldest is None:
        return lost
    return lost + [loss for at, loss in by_time.items() if at not in oldest or oldest[at] > start]


def _possible_deletions(request: Request, snapshot: Snapshot) -> list[Loss]:
    """Returns the deletions that may lie after a start time. The topic only knows that of those by retention."""
    if snapshot.selection.times_ms[0] is None or snapshot.selection.start != EARLIEST:
        return []
    topic = snapshot.stored.state.topic
    return [
        Loss("deleted", f"{topic}-{at}: the offsets before {first} were deleted, and may be in the range", at)
        for at, first in _late_starts(snapshot).items()
        if request.topic_starts.get(at, first) >= first
    ]


# Each of the next four describes selected records that the table lacks for one reason, or returns None.


def _deleted_rows(snapshot: Snapshot) -> str | None:
    stored = snapshot.stored
    if Flaw.DELETED_ROWS not in stored.state.flaws or snapshot.selection.begins_in(stored.files, stored.state):
        return None
    return f"rows of the table `{stored.table.name}` have expired or were deleted, and this scan lacks them"


def _partial_export(snapshot: Snapshot) -> str | None:
    stored = snapshot.stored
    state = stored.state
    selection = snapshot.selection
    since, until = state.reading.times
    offset_count = sum(state.offsets.values()) - sum((state.first_offsets or {}).values())
    if state.first_offsets is not None and sum(file.rows for file in stored.files) == offset_count:
        # The start time has left out no late record, and the head has the earlier ones.
        since = None
    has_times = intersect((since, until), selection.times_ms) == selection.times_ms
    if has_times and (selection.partitions is not None or state.reading.partitions is None):
        return None
    problem = f"the table `{stored.table.name}` only has some times or partitions of its topic"
    return f"{problem}, and this scan lacks the other records"


def _skipped_records(snapshot: Snapshot) -> str | None:
    stored = snapshot.stored
    if Flaw.SKIPPED_RECORDS not in stored.state.flaws or stored.state.reading.times[0] is not None:
        return None
    return f"the table `{stored.table.name}` does not have all records of its topic, and this scan lacks them too"


def _dead_letters(snapshot: Snapshot) -> str | None:
    state = snapshot.stored.state
    selection = snapshot.selection
    problem = f"the table `{snapshot.stored.table.name}` lacks the records that its export has sent to the dead letters"
    for span in state.dead_letters:
        offsets = overlap(range(span.first_offset, span.last_offset + 1), selection.offsets(span.partition))
        if offsets and overlap(range(span.first_ms * 1000, span.last_ms * 1000 + 1), selection.microseconds):
            return f"{problem}, such as offset {span.first_offset} of {state.topic}-{span.partition}"
    return problem if Flaw.DEAD_LETTERS in state.flaws and not state.dead_letters else None


def _warn_of_changed_values(snapshot: Snapshot) -> None:
    state = snapshot.stored.state
    name = snapshot.stored.table.name
    inferences = [records.plan.inference for records in (snapshot.head, snapshot.tail) if records]
    if Flaw.BAD_ROWS in state.flaws or any(inference and inference.misfits for inference in inferences):
        warn_about_bad_rows(
            f"values that cannot be decoded or do not fit the columns of `{name}` are null; `__value_error` has the "
            "reason, and `__value_raw` the record",
            snapshot.combined.schema.inference,
        )
    if Flaw.LOOKALIKES in state.flaws and "variant" in state.columns.types().values():
        warn(
            f'among mixed values, the table `{name}` stores a string such as "80" or "true" like the number or the '
            "boolean, and this scan returns it as that",
            hint="compare such values as text, in SQL with `->>`",
        )
