"""Turns the rows of records into those that a table may store: sends bad ones as dead letters, and applies rules."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain, starmap

from headwater._headwater import ExportPlan, TableRows
from headwater._runtime.dead_letters import BadRecord
from headwater.lake._records.bad_records import with_export_hints
from headwater.lake._records.inference import nearby_rows
from headwater.lake._records.plans import Plans, fetching
from headwater.lake._state.dead_letters import Span, covering
from headwater.lake._state.state import State

SendDeadLetters = Callable[[list[BadRecord]], object]
# Dead letters wait until all rows of their commit have passed the checks. Otherwise each attempt of a stopped export
# would repeat them. More than this many bytes are sent at once.
_WAITING_BYTES_MAX = 32 << 20
# About the memory of a `BadRecord` without its key, value and headers.
_RECORD_BYTES = 500


class RowFilter:
    """Reads the rows of one commit. `dead_letters` has the offsets of the records that it has left out so far."""

    def __init__(
        self, plans: Plans, records: ExportPlan, state: State, send_dead_letters: SendDeadLetters | None
    ) -> None:
        self.dead_letters: tuple[Span, ...] = ()
        self._plans = plans
        self._records = records
        self._state = state
        self._send = send_dead_letters
        self._waiting: list[BadRecord] = []
        self._waiting_bytes = 0

    def good_rows(self) -> Iterator[TableRows]:
        batches = self._read()
        while True:
            with fetching(self._records), with_export_hints(self._records, self._state):
                rows = next(batches, None)
            if rows is None or self._waiting_bytes > _WAITING_BYTES_MAX:
                self._send_waiting()
            if rows is None:
                return
            if good := self._with_rules(rows) if self._state.reading.rules else self._without_dead_letters(rows):
                yield good

    def _read(self) -> Iterator[TableRows]:
        """Begins to read at the first `next`, so that its errors and waits are reported like the later ones."""
        if self._state.is_current_state:
            # Only the current state needs pyarrow.
            from headwater.lake._commits.current import changes_of

            yield from changes_of(self._records, self._state, has_dead_letters=self._send is not None)
        else:
            yield from self._records.batches(with_records=bool(self._send or self._state.reading.rules))

    def _with_rules(self, rows: TableRows) -> TableRows:
        # Only rules need pyarrow.
        from headwater.lake._rules.masking import masked
        from headwater.lake._rules.rows import checked_rows

        state = self._state
        nearby = partial(nearby_rows, self._plans, state)
        good = checked_rows(rows, state, nearby, self._without_dead_letters if self._send else None)
        return masked(good, state.reading.rules, state.fields) if good else good

    def _without_dead_letters(self, rows: TableRows) -> TableRows:
        if self._send is None:
            return rows
        places = rows.places_of_bad()
        good, bad = rows.split_bad()
        if bad:
            self.dead_letters = covering([*self.dead_letters, *starmap(Span.of, places)])
            records = [BadRecord(self._state.topic, *record) for record in bad]
            self._waiting += records
            self._waiting_bytes += sum(map(_size, records))
        return good

    def _send_waiting(self) -> None:
        if self._send and self._waiting:
            self._send(self._waiting)
        self._waiting = []
        self._waiting_bytes = 0


def _size(record: BadRecord) -> int:
    parts = [record.key, record.value, *chain.from_iterable(record.headers)]
    return _RECORD_BYTES + sum(len(part) for part in parts if part)
