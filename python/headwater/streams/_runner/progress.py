"""What an instance tells its user: its counters, and what it waits for."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import asdict, dataclass

from headwater import _html
from headwater._runtime.waits import waiting
from headwater.streams._errors import log

_DESCRIBE_SECONDS = 0.5
# Longer than the 3 seconds for which a broker delays the first rebalance of a group.
_SILENT_SECONDS_MAX = 5


@dataclass(frozen=True)
class Progress:
    """What this instance has committed since it was started.

    Attributes:
        state: "stopped", "joining", "restoring", "running", "retrying" or "failed".
        partitions: the partition numbers that it works on.
        records: records read from streams, including bad and skipped ones.
        written: records written by `to`.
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
        return _html.table("Progress", [name.replace("_", " ") for name in values], [list(values.values())])


# What a job waits for, or a function that asks the cluster for that; "" if the job makes progress.
Obstacle = str | Callable[[], str]


def waiting_for_cluster() -> AbstractContextManager[None]:
    """Marks calls that block during an outage, so that the wait is reported and `stop` can end it."""
    return waiting("an answer from the cluster", after=_SILENT_SECONDS_MAX)


class Wait:
    """Explains long waits. It does not block, because a waiting instance must keep polling its group and its input."""

    def __init__(self, job: str) -> None:
        self._job = job
        self.reason = self._logged = ""
        self._began_at = self._described_at = time.monotonic()

    def note(self, obstacle: Obstacle) -> None:
        """Updates `reason`, and logs it once if the wait is long. Call this in each round of a loop."""
        now = time.monotonic()
        if not obstacle:
            self.reason = self._logged = ""
            self._began_at = self._described_at = now
        elif now >= self._described_at + _DESCRIBE_SECONDS:
            self.reason, self._described_at = obstacle() if callable(obstacle) else obstacle, now
            if now >= self._began_at + _SILENT_SECONDS_MAX and self.reason != self._logged:
                self._logged = self.reason
                log.warning("job %s: waiting for %s", self._job, self.reason)
