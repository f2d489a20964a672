"""Removes files from a table: those of expired days, and those that someone else has deleted.

Iceberg and Delta commit first, because their readers fail at a listed file that is gone. A Parquet directory deletes
first, because its readers would still see a file that is no longer listed. After a crash between the two steps, the
next run finds the remaining work by comparing the table with its folders.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from datetime import date, timedelta
from time import time

from headwater._runtime.checkpoints import warn_of_loss
from headwater._runtime.waits import sleep
from headwater.lake._directory import OWN_FILE, ParquetDirectory
from headwater.lake._table import CONFLICTS_MAX, EPOCH, ConflictError, DataFile, Table, listed, log

DAY_SECONDS = 86_400
# Iceberg and Delta keep the files of an expired day for this long, so that running queries can finish.
GRACE_SECONDS = DAY_SECONDS


def first_kept_day(retention: float | None) -> date:
    """Returns the oldest day that ended less than `retention` seconds ago."""
    if retention is None or retention > (EPOCH - date.min).total_seconds():
        return date.min
    return EPOCH + timedelta((time() - retention) // DAY_SECONDS)


def prune(table: Table, retention: float | None = None, *, accepted_gap: str | None = None) -> None:
    """Removes the expired and the missing files from the newest version of a table."""
    for _ in range(CONFLICTS_MAX):
        table.refresh()
        table.recover()
        try:
            _prune_loaded(table, retention, accepted_gap)
            return
        except ConflictError:
            continue
    raise ConflictError


def _prune_loaded(table: Table, retention: float | None, accepted_gap: str | None) -> None:
    if table.state is None:
        return
    first_day, files = first_kept_day(retention), table.entries()
    first_stored_day = first_kept_day(retention and retention + GRACE_SECONDS)
    expired = [file for file in files if file.day and file.day < first_day]
    missing = table.missing([file for file in files if not file.day or file.day >= first_day])
    if retention and isinstance(table, ParquetDirectory):
        _delete_days(table, first_day)
    if expired or missing:
        if table.gap != accepted_gap:
            table.check_no_gap()
        table.remove(replace(table.state, has_deleted_rows=True), expired + missing)
    if expired:
        log.info("the retention has removed %s from `%s`", _contents(expired), table.name)
    if missing:
        report_missing(table, missing)
    if retention and not isinstance(table, ParquetDirectory):
        _delete_days(table, first_stored_day)


def _delete_days(table: Table, first_day: date) -> None:
    """Deletes the data files before a day, including those that only earlier versions list."""
    if table.state is None or (store := table.own_store()) is None:
        return
    data_file = re.compile(rf"((?:data/)?{table.state.day_column}=(\d{{4}}-\d\d-\d\d))/[^/]+\.parquet")
    for path in sorted(store.paths()):
        is_foreign = isinstance(table, ParquetDirectory) and not OWN_FILE.fullmatch(path)
        if (match := data_file.fullmatch(path)) and match[2] < first_day.isoformat() and not is_foreign:
            sleep(0)
            store.delete(path)
            store.delete_if_empty(match[1])


def report_missing(table: Table, files: Sequence[DataFile]) -> None:
    warn_of_loss(f"files of the table `{table.name}` were deleted; continuing without {_contents(files)}")


def _contents(files: Sequence[DataFile]) -> str:
    rows, places = sum(file.rows for file in files), sorted({str(file.day or file.path) for file in files})
    return f"{rows:,} row{'' if rows == 1 else 's'} ({listed(places)})"
