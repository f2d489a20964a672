"""The kinds of windows. Each gives a row the bounds of its windows, and reports the row if it is late."""

from __future__ import annotations

from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from typing import cast

import polars as pl

from headwater.errors import MisuseError
from headwater.streams._operators.node import LateRows, Output
from headwater.streams._operators.rows import CLOCK, TIME
from headwater.streams._zones import DAY_MS, Zone, find_zone

# The bounds in milliseconds since 1970, and by the names that they have in results.
WINDOW_START = "@@start"
WINDOW_END = "@@end"
BOUNDS = {"window_start": WINDOW_START, "window_end": WINDOW_END}
# Hopping windows copy a row once for each of its windows.
COPIES_MAX = 1_000_000

_HOUR_MS = 3_600_000
_FIRST_MONDAY_MS = 4 * DAY_MS
# No time zone has set its clocks back further since 1970.
_CLOCK_CHANGE_MS_MAX = 7 * _HOUR_MS
_LOCAL = "@@local"
_LATEST = "@@latest"
_ROW = "@@row"


@dataclass(frozen=True, kw_only=True)
class Window(ABC):
    """What all kinds have. The `repr` is part of the stored definition of a job."""

    label: str = field(repr=False)
    is_final: bool
    grace_ms: int = 0
    time_zone: str = "UTC"
    late: LateRows = field(default=LateRows(), repr=False)

    @property
    def delay_ms(self) -> int:
        """How long after its end a window closes."""
        return self.grace_ms

    @property
    def copies(self) -> int:
        """The number of windows of a row."""
        return 1

    @property
    @abstractmethod
    def reach_ms(self) -> int:
        """The longest time from the newest row of a window to its end."""

    @abstractmethod
    def assign(self, rows: pl.DataFrame, output: Output) -> pl.DataFrame:
        """Returns a copy of each row for each of its windows that was open when the row was read."""


@dataclass(frozen=True)
class SameWindow(Window):
    """The window that a result already has. Results are never late."""

    @property
    def reach_ms(self) -> int:
        return 1

    def assign(self, rows: pl.DataFrame, output: Output) -> pl.DataFrame:
        start = pl.col("window_start").dt.epoch("ms")
        return rows.with_columns(start.alias(WINDOW_START), (pl.col(TIME) + 1).alias(WINDOW_END))


@dataclass(frozen=True)
class SessionWindow(Window):
    """Gives each row its own session, which the operator merges with those that it overlaps or touches.

    A row that is more than `grace_ms` behind its clock is late even if an open session could take it. Whether that
    session is still open would depend on how far the other partitions have been read.
    """

    gap_ms: int

    @property
    def delay_ms(self) -> int:
        # A row at the very end still extends the session.
        return self.grace_ms + 1

    @property
    def reach_ms(self) -> int:
        return self.gap_ms

    def assign(self, rows: pl.DataFrame, output: Output) -> pl.DataFrame:
        time = pl.col(TIME)
        rows = output.on_time(rows, self.grace_ms, self.late)
        return rows.with_columns(time.alias(WINDOW_START), (time + self.gap_ms).alias(WINDOW_END))


@dataclass(frozen=True)
class TimeWindow(Window):
    """Tumbling or hopping windows, which start at the multiples of `every_ms` in local time, plus `offset_ms`.

    Windows that start at least once an hour have a fixed length and ignore daylight saving time. If they followed the
    clocks, one window of a minute would contain the whole repeated hour.
    """

    size_ms: int
    every_ms: int
    offset_ms: int

    @property
    def copies(self) -> int:
        return -(-self.size_ms // self.every_ms)

    @property
    def reach_ms(self) -> int:
        return self.size_ms + _CLOCK_CHANGE_MS_MAX if self._follows_clocks else self.size_ms

    def __post_init__(self) -> None:
        if self._follows_clocks and not find_zone(self.time_zone):
            raise MisuseError(
                f"this machine has no rules for the time zone {self.time_zone!r}",
                hint="run `pip install --upgrade tzdata`, or move the windows with `offset`",
            )

    @property
    def _follows_clocks(self) -> bool:
        return self.time_zone != "UTC" and self.every_ms > _HOUR_MS

    def assign(self, rows: pl.DataFrame, output: Output) -> pl.DataFrame:
        return self._assign_by_clocks(rows, output) if self._follows_clocks else self._assign_fixed(rows, output)

    def _start_after(self, local: pl.Expr) -> pl.Expr:
        origin = self.offset_ms
        if self.every_ms % (7 * DAY_MS) == 0:
            # Weeks start on Monday, but 1 January 1970 was a Thursday.
            origin += _FIRST_MONDAY_MS
        return ((local - origin) // self.every_ms + 1) * self.every_ms + origin

    def _assign_fixed(self, rows: pl.DataFrame, output: Output) -> pl.DataFrame:
        time = pl.col(TIME)
        shift = 0 if self.time_zone == "UTC" else self._zoned(time).dt.base_utc_offset().dt.total_milliseconds()
        first = self._start_after(time + (shift - self.size_ms)) - shift
        first_open = self._start_after(pl.col(CLOCK) + (shift - self.size_ms - self.grace_ms)) - shift
        output.late(rows.filter(first < first_open), self.late)
        if self.copies == 1:
            rows = rows.filter(first >= first_open).with_columns(first.alias(WINDOW_START))
        else:
            starts = pl.int_ranges(pl.max_horizontal(first, first_open), time + 1, self.every_ms)
            rows = rows.with_columns(starts.alias(WINDOW_START)).explode(WINDOW_START, empty_as_null=False)
        return rows.with_columns((pl.col(WINDOW_START) + self.size_ms).alias(WINDOW_END))

    def _assign_by_clocks(self, rows: pl.DataFrame, output: Output) -> pl.DataFrame:
        time = pl.col(TIME)
        zone = cast(Zone, find_zone(self.time_zone))
        times = {_LOCAL: zone.local_times(rows[TIME]), _LATEST: zone.local_times(rows[TIME] - DAY_MS) + DAY_MS}
        # In a repeated hour, a window may have started at a local time that is ahead of the row's.
        latest = pl.max_horizontal(_LOCAL, _LATEST)
        starts = pl.int_ranges(self._start_after(pl.col(_LOCAL) - self.size_ms), latest + 1, self.every_ms)
        copies = rows.with_row_index(_ROW).with_columns(**times).with_columns(starts.alias(_LOCAL))
        copies = copies.drop(_LATEST).explode(_LOCAL, empty_as_null=False)
        local = copies[_LOCAL].unique()
        bounds = {_LOCAL: local, WINDOW_START: zone.instants(local), WINDOW_END: zone.instants(local + self.size_ms)}
        self._compare_with_polars(zone, pl.concat([bounds[WINDOW_START], bounds[WINDOW_END]]), output)
        copies = copies.join(pl.DataFrame(bounds), on=_LOCAL, maintain_order="left")
        copies = copies.filter(time.is_between(WINDOW_START, WINDOW_END, closed="left"))
        is_closed = pl.col(WINDOW_END) + self.grace_ms <= pl.col(CLOCK)
        late_rows = copies.filter(is_closed)[_ROW].unique(maintain_order=True)
        output.late(rows[late_rows], self.late)
        return copies.filter(~is_closed).drop(_ROW, _LOCAL)

    def _zoned(self, time: pl.Expr) -> pl.Expr:
        return time.cast(pl.Datetime("ms", self.time_zone))

    def _compare_with_polars(self, zone: Zone, bounds: pl.Series, output: Output) -> None:
        """Warns if Polars would show other local times for the bounds, and so perhaps another day."""
        shown = pl.select(self._zoned(pl.lit(bounds)).dt.replace_time_zone(None).dt.epoch("ms")).to_series()
        if (shown != zone.local_times(bounds)).any():
            output.warnings.add(
                f"Polars has other rules for {self.time_zone} than this machine: the windows follow the machine's, but "
                "expressions such as `.dt.date()` give other local times for their bounds; upgrade Polars, or use "
                "`convert_time_zone` with the current offset"
            )
