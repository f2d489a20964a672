"""What a copy reports."""

from __future__ import annotations

from dataclasses import dataclass

from headwater._display import html


@dataclass(frozen=True)
class CopyProgress:
    """How far `headwater.copy` has come, or its result.

    Attributes:
        records: those that this call has committed to the target.
        earlier_records: those that interrupted calls had committed before.
        offsets: the number of offsets in the whole range. A filter, transactions and compaction leave fewer records.
        lag: how many of them are left.
    """

    records: int
    earlier_records: int
    offsets: int
    lag: int

    def __str__(self) -> str:
        earlier = f", after {self.earlier_records:,} of an earlier run" if self.earlier_records else ""
        return f"copied {html.counted(self.records, 'record')}{earlier}"

    def _line(self) -> str:
        done, total = self._counts()
        return f"{100 * done // max(total, 1)}%, {self}"

    def _counts(self) -> tuple[int, int]:
        return self.offsets - self.lag, self.offsets
