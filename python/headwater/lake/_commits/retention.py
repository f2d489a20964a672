"""Removes files from a table: those of expired periods, and those that someone else has deleted.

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

from headwater._display import html
from headwater._runtime.checkpoints import warn_of_loss
from headwater.errors import MisuseError
from headwater.lake._commits.kinds import kind_of
from headwater.lake._errors import warn
from headwater.lake._state.state import Flaw, State
from headwater.lake._tables.table import EPOCH, DataFile, Table, listed, log

DAY_SECONDS = 86_400
# Iceberg and Delta keep the files of an expired period for this long, so that running queries can finish.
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


def check_has_periods(table: Table, state: State) -> None:
    """Raises a `MisuseError` unless the folders of a table have one time by which they can expire."""
    arguments = {"retention": None, "partition_by": None}
    times = sorted({level.source for level in state.partitioning.levels if level.unit})
    if len(times) > 1:
        raise MisuseError(
            f"`retention` needs one time, but the table is partitioned by `{times[0]}` and `{times[1]}`",
            hint="export to a new table with only one of them in `partition_by`",
            arguments=arguments,
        )
    if not (table.has_periods(state) if table.state else times):
        raise MisuseError(
            "`retention` deletes whole folders, but the table is not partitioned by a time",
            hint="export to a new table with a time in `partition_by`",
            arguments=arguments,
        )


def prune(table: Table, first_day: date | None = None, *, accepted_gap: str | None = None) -> None:
    """Removes the periods that end before `first_day`, and the missing files, from the newest version of a table."""
    table.change_newest(lambda: _prune_loaded(table, first_day, accepted_gap))


def _prune_loaded(table: Table, first_day: date | None, accepted_gap: str | None) -> None:
    if table.state is None:
        return
    expired = []
    kept = []
    for file in table.entries():
        days = table.state.partitioning.days_of(file.folder) if first_day else None
        # The folder of a file without rows shows the readers of a directory the types of the levels.
        if first_day and days and days.last < first_day and (file.rows or table.lists_files):
            expired.append(file)
        else:
            kept.append(file)
    missing = table.missing(kept)
    table.hide(expired)
    if expired or missing:
        if table.gap != accepted_gap:
            table.check_no_gap()
        state = table.state.with_flaw(Flaw.DELETED_ROWS)
        transaction = table.begin(state, deletes_replaced=kind_of(state).replaces_files)
        transaction.remove(state, expired + missing)
    if expired:
        log.info("the retention has removed %s from `%s`", _contents(table, expired), table.name)
    if missing:
        report_missing(table, missing)
    if first_day:
        _delete_periods(table, first_day - GRACE)


def _delete_periods(table: Table, first_day: date) -> None:
    """Deletes our data files of the periods that end before a day, which only earlier versions list."""
    level = table.state.partitioning.time_level if table.state else None
    if level is None or (stored := table.stored_files()) is None:
        return
    store, paths = stored
    period = re.compile(rf"(?:^|/){level.added_column}=([0-9-]+)/")

    def has_expired(path: str) -> bool:
        found = period.search(path)
        days = level.days_of(found[1]) if found else None
        return days is not None and days.last < first_day

    store.delete_all(filter(has_expired, paths))


def report_missing(table: Table, files: Sequence[DataFile]) -> None:
    warn_of_loss(f"files of the table `{table.name}` were deleted; continuing without {_contents(table, files)}")


def _contents(table: Table, files: Sequence[DataFile]) -> str:
    rows = sum(file.rows for file in files)
    assert table.state is not None
    places = sorted({table.state.folder_path(file.folder).removesuffix("/") or file.path for file in files})
    return f"{html.counted(rows, 'row')} ({listed(places)})"
