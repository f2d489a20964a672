"""The records of files as `replay` takes them: counted first, and then read a few at a time."""

from __future__ import annotations

from array import array
from contextlib import closing

from headwater._files.reader import Reader
from headwater._headwater import FileRecords, TableRows
from headwater.errors import MisuseError


class PacedFiles:
    """Like a table, but holds one batch, and gives its rows only in order.

    Attributes:
        seconds: the time in the field `time` of each row, or -inf for null.
    """

    def __init__(self, reader: Reader, time: str | None) -> None:
        self.seconds = array("d")
        self._reader = reader
        self._total = 0
        try:
            reader.survey()
            with closing(reader.batches()) as batches:
                for records in batches:
                    self._total += len(records)
                    times = [] if time is None else reader.fields.times(records, time)
                    self.seconds.extend(float("-inf") if ms is None else ms / 1000 for ms in times)
        except BaseException:
            reader.close()
            raise
        self._batches = reader.batches(in_background=True)
        self._current: FileRecords | None = None
        # The index of its first row.
        self._start = 0

    def __len__(self) -> int:
        return self._total

    def slice(self, start: int, count: int) -> TableRows:
        """Returns up to `count` rows, and at least one."""
        while self._current is None or start >= self._start + len(self._current):
            self._start += len(self._current or ())
            self._current = next(self._batches, None)
            if self._current is None:
                raise MisuseError("the file has changed while it was read")
        return self._current.slice(start - self._start, count).table()

    def close(self) -> None:
        self._batches.close()
        self._reader.close()
