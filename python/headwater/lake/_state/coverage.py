"""How completely a table has the records of its topic. A query with `lake=` and a copy report what is missing."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from datetime import date
from enum import Enum

from headwater.lake._state.dead_letters import Span, covering
from headwater.lake._state.document import Document
from headwater.lake._state.partitioning import Days


class Flaw(Enum):
    """A way in which the rows of a table differ from its topic. A scan with `lake=` reports it."""

    # Rows have expired or were erased, or their files were deleted. `Coverage.deleted_days` says where.
    DELETED_ROWS = "deleted_rows"
    # The table has continued after a loss. Without `Coverage.first_offsets`, it may only have begun late.
    SKIPPED_RECORDS = "skipped_records"
    # The topic was recreated or truncated, so older rows can have the same or higher offsets than newer ones.
    REPEATED_OFFSETS = "repeated_offsets"
    # A row has null for a value that cannot be decoded, or does not fit its column.
    BAD_ROWS = "bad_rows"
    # Records went to the dead letters instead of the table. The user has asked for that, so only a copy reports it.
    DEAD_LETTERS = "dead_letters"
    # A `variant` has a string such as "80", which the files cannot tell from another value.
    AMBIGUOUS_STRINGS = "ambiguous_strings"


@dataclass(frozen=True)
class Coverage:
    """Where the rows of a table begin, how they differ from the records after that, and where."""

    flaws: frozenset[Flaw] = frozenset()
    # Where the table begins in the partitions in which that is not 0. None if an earlier format has not stored it.
    first_offsets: dict[int, int] | None = field(default_factory=dict)
    # Where the dead letters were. With `Flaw.DEAD_LETTERS` but no span, they may have been anywhere.
    dead_letters: tuple[Span, ...] = ()
    # The days of the folders from which rows were deleted. With `Flaw.DELETED_ROWS`, None means any folder.
    deleted_days: Days | None = None

    def beginning_at(self, offsets: Mapping[int, int]) -> Coverage:
        return replace(self, first_offsets={at: offset for at, offset in sorted(offsets.items()) if offset})

    def with_flaw(self, flaw: Flaw) -> Coverage:
        return replace(self, flaws=self.flaws | {flaw})

    def without_flaw(self, flaw: Flaw) -> Coverage:
        return replace(self, flaws=self.flaws - {flaw})

    def with_deleted_rows(self, days: Days | None) -> Coverage:
        """Records that rows of these days were deleted. None stands for any day."""
        if days and Flaw.DELETED_ROWS in self.flaws:
            earlier = self.deleted_days
            days = earlier and Days(min(earlier.first, days.first), max(earlier.last, days.last))
        return replace(self.with_flaw(Flaw.DELETED_ROWS), deleted_days=days)

    def with_dead_letters(self, spans: Collection[Span]) -> Coverage:
        may_be_anywhere = Flaw.DEAD_LETTERS in self.flaws and not self.dead_letters
        if not spans or may_be_anywhere:
            return self
        return replace(self.with_flaw(Flaw.DEAD_LETTERS), dead_letters=covering([*self.dead_letters, *spans]))

    @staticmethod
    def from_json(state: Document) -> Coverage:
        """Reads the fields that `State.to_json` stores at its top level."""
        with state.checking("flaws"):
            flaws = frozenset(map(Flaw, state.array("flaws", str)))
        dead_letters = state.groups("dead_letters") if "dead_letters" in state.fields else []
        return Coverage(
            flaws=flaws,
            first_offsets=None if state.is_null("first_offsets") else state.by_partition("first_offsets", int),
            dead_letters=tuple(map(Span.from_json, dead_letters)),
            deleted_days=_deleted_days(state) if "deleted_days" in state.fields else None,
        )


def _deleted_days(state: Document) -> Days:
    with state.checking("deleted_days"):
        first, last = map(date.fromisoformat, state.array("deleted_days", str))
    return Days(first, last)
