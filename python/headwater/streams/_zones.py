"""The rules of time zones, for windows that follow the local clocks.

Polars has a copy of the time zone database that can be over a year old, and countries change their rules at shorter
notice. So the rules come from the system's database or from the package `tzdata`, whichever is newer.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from functools import cache
from importlib import resources
from pathlib import Path
from zoneinfo import TZPATH, ZoneInfo

import polars as pl

DAY_MS = 86_400_000
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND = timedelta(milliseconds=1)
# The years 2 to 9998, whose local times `datetime` can hold.
_TIME_MS_MIN = -62_104_060_800_000
_TIME_MS_MAX = 253_370_764_799_999
# Linux and `tzdata` have the first file, and macOS has the second.
_VERSION_FILES = ("tzdata.zi", "+VERSION")


def _version(database: Path) -> str:
    """Returns a version such as `2026a`, or an empty text if the database has none."""
    for name in _VERSION_FILES:
        if (database / name).is_file():
            with (database / name).open(encoding="utf-8") as file:
                found = re.search(r"\d{4}[a-z]+", file.readline())
            return found[0] if found else ""
    return ""


def _databases() -> list[Path]:
    folders = [Path(folder) for folder in TZPATH]
    try:
        return [*folders, Path(str(resources.files("tzdata.zoneinfo")))]
    except ModuleNotFoundError:
        return folders


@cache
def find_zone(name: str) -> Zone | None:
    """Returns the newest rules for a name of the IANA database; None if this machine has none."""
    databases = [database for database in _databases() if (database / name).is_file()]
    if not databases:
        return None
    with (max(databases, key=_version) / name).open("rb") as file:
        return Zone(ZoneInfo.from_file(file, name))


class Zone:
    """Converts between instants and local times, both in milliseconds since 1970.

    It assumes that the clocks change at most once in two days.
    """

    def __init__(self, rules: ZoneInfo) -> None:
        self._rules = rules

    def local_times(self, instants: pl.Series) -> pl.Series:
        """Returns what the local clocks show at these instants."""
        starts = []
        offsets = []
        for day in (instants // DAY_MS).unique().sort():
            start = day * DAY_MS
            last = (day + 1) * DAY_MS - 1
            starts.append(start)
            offsets.append(self._offset_ms(start))
            if self._offset_ms(last) != offsets[-1]:
                starts.append(self._change_between(start, last))
                offsets.append(self._offset_ms(last))
        periods = pl.Series(starts, dtype=pl.Int64).search_sorted(instants, "right") - 1
        return instants + pl.Series(offsets, dtype=pl.Int64).gather(periods)

    def instants(self, local_times: pl.Series) -> pl.Series:
        """Converts a repeated local time to its first occurrence, and a skipped one to the moment of the change."""
        return pl.Series([self._instant(local) for local in local_times], dtype=pl.Int64)

    def _instant(self, local: int) -> int:
        for offset in (self._offset_ms(local - DAY_MS), self._offset_ms(local + DAY_MS)):
            if self._offset_ms(local - offset) == offset:
                return local - offset
        return self._change_between(local - DAY_MS, local + DAY_MS)

    def _offset_ms(self, instant: int) -> int:
        time = _EPOCH + min(max(instant, _TIME_MS_MIN), _TIME_MS_MAX) * _MILLISECOND
        return (time.astimezone(self._rules).utcoffset() or timedelta()) // _MILLISECOND

    def _change_between(self, before: int, after: int) -> int:
        """Returns the first instant that has another offset than `before`. `zoneinfo` does not list the changes."""
        old_offset = self._offset_ms(before)
        while after - before > 1:
            middle = (before + after) // 2
            if self._offset_ms(middle) == old_offset:
                before = middle
            else:
                after = middle
        return after
