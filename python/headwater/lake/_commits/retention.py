"""Removes files from a table: those of expired days, and those that someone else has deleted.

Iceberg and Delta commit first, because their readers fail at a listed file that is gone. A Parquet directory deletes
first, because its readers would still see a file that is no longer listed. After a crash between the two steps, the
next run finds the remaining work by comparing the table with its folders.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence
from datetime import date, timedelta
from time import time

from headwater._runtime.checkpoints import warn_of_loss
from headwater.lake._commits.kinds import kind_of
from headwater.lake._errors import warn
from headwater.lake._state.state import Flaw
from headwater.lake._tables.table import EPOCH, DataFile, Table, listed, log

DAY_SECONDS = 86_400
# Iceberg and Delta keep the files of an expired day for this long, so that running queries can finish.
GRACE = timedelta(days=1)
# A larger difference between the clocks is reported.
DIFFERENCE_SECONDS_MAX = 3600


class Expiry:
    """Decides which days have expired. This machine's clock alone deletes nothing, because it may be wrong."""

    # The oldest day that a table keeps; None if it keeps all.
    first_day: date | None = None
    _has_warned = False

    def update(self, retention: float, time_of_source: tuple[int, int] | None) -> None:
        """Keeps the days that ended less than `retention` seconds ago, by the clock or by the source's time in ms."""
        now = time()
        earliest_ms, latest_ms = time_of_source or (0, sys.maxsize)
        if now > latest_ms / 1000 + DIFFERENCE_SECONDS_MAX and not self._has_warned:
            self._has_warned = True
            warn(
                "the clock of this machine is ahead of the cluster's, so the retention uses the earlier time",
                hint="synchronize both with NTP",
            )
        limit = min(now, earliest_ms / 1000) - retention
        has_expired_days = earliest_ms > 0 and limit > (date.min + GRACE - EPOCH).total_seconds()
        self.first_day = EPOCH + timedelta(limit // DAY_SECONDS) if has_expired_days else None


def prune(table: Table, first_day: date | None = None, *, accepted_gap: str | None = None) -> None:
    """Removes the files before `first_day` and the missing ones from the newest version of a table."""
    table.change_newest(lambda: _prune_loaded(table, first_day, accepted_gap))


def _prune_loaded(table: Table, first_day: date | None, accepted_gap: str | None) -> None:
    if table.state is None:
        return
    files = table.entries()
    first_kept = first_day or date.min
    expired = [file for file in files if file.day and file.day < first_kept]
    missing = table.missing([file for file in files if not file.day or file.day >= first_kept])
    table.hide(expired)
    if expired or missing:
        if table.gap != accepted_gap:
            table.check_no_gap()
        state = table.state.with_flaw(Flaw.DELETED_ROWS)
        transaction = table.begin(state, deletes_replaced=kind_of(state).replaces_files)
        transaction.remove(state, expired + missing)
    if expired:
        log.info("the retention has removed %s from `%s`", _contents(expired), table.name)
    if missing:
        report_missing(table, missing)
    if first_day:
        _delete_days(table, first_day - GRACE)


def _delete_days(table: Table, first_day: date) -> None:
    """Deletes our data files before a day, which only earlier versions list."""
    if table.state is None or (stored := table.stored_files()) is None:
        return
    store, paths = stored
    day = re.compile(rf"{table.state.day_column}=(\d{{4}}-\d\d-\d\d)/")
    store.delete_all(path for path in paths if (found := day.search(path)) and found[1] < first_day.isoformat())


def report_missing(table: Table, files: Sequence[DataFile]) -> None:
    warn_of_loss(f"files of the table `{table.name}` were deleted; continuing without {_contents(files)}")


def _contents(files: Sequence[DataFile]) -> str:
    rows = sum(file.rows for file in files)
    places = sorted({str(file.day or file.path) for file in files})
    return f"{rows:,} row{'' if rows == 1 else 's'} ({listed(places)})"
