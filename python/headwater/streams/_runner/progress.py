"""What an instance tells its user: its counters, and what it waits for."""

from __future__ import annotations

from contextlib import AbstractContextManager
from dataclasses import asdict, dataclass

from headwater._display import html
from headwater._runtime.waits import GROUP_SILENT_SECONDS_MAX, waiting


@dataclass(frozen=True)
class Progress:
    """What this instance has committed since it was started.

    Attributes:
        state: "stopped", "joining", "restoring", "running", "retrying" or "failed".
        partitions: the partition numbers that it works on.
        records: records read from streams, including bad and skipped ones.
        written: records written by `to`, including tombstones.
        late: rows that were too far behind their partition's clock for a window, a join or `deduplicate`.
        dead_letters: records sent to the dead-letter topic.
        skipped: tombstones in streams, and database changes that a stream does not include.
        lag: offsets that it has yet to read in its partitions of the streams.
        state_rows: rows in its state, including tables.
        state_bytes: their estimated size.
        waiting_for: its partitions, like "orders-2", that keep windows open because they lack newer events.
        blocked_by: what the instance or `catch_up` waits for, such as an open transaction or another instance; or None.
    """

    state: str = "stopped"
    partitions: tuple[int, ...] = ()
    records: int = 0
    written: int = 0
    late: int = 0
    dead_letters: int = 0
    skipped: int = 0
    lag: int = 0
    state_rows: int = 0
    state_bytes: int = 0
    waiting_for: tuple[str, ...] = ()
    blocked_by: str | None = None

    def _counts(self) -> tuple[int, int]:
        return self.records, self.records + self.lag

    def _line(self) -> str:
        state = f"waiting for {self.blocked_by}" if self.blocked_by else self.state
        return f"{state}, {self.records:,} read, {self.written:,} written, {self.late:,} late, lag {self.lag:,}"

    def _repr_html_(self) -> str:
        values = asdict(self)
        cells = []
        for value in values.values():
            shown = (html.joined(value) or None) if isinstance(value, tuple) else value
            cells.append(html.or_dash(shown))
        return html.table("Progress", [name.replace("_", " ") for name in values], [cells])


def waiting_for_cluster() -> AbstractContextManager[None]:
    """Marks calls that block during an outage, so that the wait is reported and `stop` can end it."""
    return waiting("an answer from the cluster", after=GROUP_SILENT_SECONDS_MAX)
