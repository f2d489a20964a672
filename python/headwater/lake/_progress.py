"""The progress of an exporter, and its display in a terminal or a notebook."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import NamedTuple

from headwater._runtime.progress import notebook_bar


class Progress(NamedTuple):
    """What an exporter has done since it was created.

    Attributes:
        records: the records that it has committed.
        commits: its commits, without those that merge files.
        files: the files with these records.
        bytes_written: their size.
        lag: the offsets of the topic that the table lacked at the last look; None before the first one.
        offsets: the next offset of each partition in the table.
        uncommitted: the records that it has read for the next commit.
    """

    records: int
    commits: int
    files: int
    bytes_written: int
    lag: int | None
    offsets: dict[int, int]
    uncommitted: int = 0

    def __str__(self) -> str:
        lag = "unknown" if self.lag is None else f"{self.lag:,}"
        writing = f", writing {self.uncommitted:,}" if self.uncommitted else ""
        plural = "" if self.records == 1 else "s"
        return f"exported {self.records:,} record{plural}, {self.bytes_written / 1e6:.1f} MB, lag {lag}{writing}"


class Display:
    """Passes progress to the user's function, a bar in a notebook, or a line on a terminal."""

    def __init__(self, topic: str, requested: bool | Callable[[Progress], object]) -> None:
        self._topic = topic
        self._callback = requested if callable(requested) else None
        self._bar = notebook_bar(topic) if requested is True else None
        self._on_terminal = requested is True and self._bar is None and sys.stderr is not None and sys.stderr.isatty()

    def show(self, progress: Progress) -> None:
        if self._callback:
            self._callback(progress)
        if self._bar:
            self._bar(progress.records + progress.uncommitted, progress.records + (progress.lag or 0))
        self._line(f"{self._topic}: {progress}")

    def clear(self) -> None:
        self._line("")

    def _line(self, text: str) -> None:
        if self._on_terminal:
            print(f"\x1b[K{text}", end="\r", file=sys.stderr, flush=True)
