"""Removes files from a table: those of expired periods, and those that someone else has deleted.

Iceberg and Delta commit first, because their readers fail at a listed file that is gone. A Parquet directory deletes
first, because its readers would still see a file that is no longer listed. After a crash between the two steps, the
next run finds the remaining work by comparing the table with its folders.
"""

from __future__ import annotations

import re
from datetime import date, timedelta

from headwater.lake._messages import log
from headwater.lake._state.state import State
from headwater.lake._tables.commit import commit_nothing
from headwater.lake._tables.stored_rows import describe_files, report_missing
from headwater.lake._tables.table import Table, change_newest

# Iceberg and Delta keep the files of an expired period for this long, so that running queries can finish.
GRACE = timedelta(days=1)


def prune(table: Table, first_day: date | None = None, *, accepted_gap: str | None = None) -> None:
    """Removes the periods that end before `first_day`, and the missing files, from the newest version of a table."""
    change_newest(table, lambda: _prune_loaded(table, first_day, accepted_gap))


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
    missing = table.storage.missing(kept)
    # Another exporter may be about to commit one of these files. So list them first, and only delete them after a
    # commit, which makes that one fail.
    unused = _paths_before(table, table.state, first_day - GRACE) if first_day else []
    if (expired or missing or unused) and table.gap != accepted_gap:
        table.check_no_gap()
    if expired or missing:
        state = table.state.with_deleted_rows_in(file.folder for file in expired + missing)
        transaction = table.begin(state)
        transaction.remove(state, expired + missing)
    elif unused:
        commit_nothing(table)
    if expired:
        log.info("the retention has removed %s from `%s`", describe_files(table, expired), table.name)
    if missing:
        report_missing(table, missing)
    table.storage.delete(unused, keeping=kept)


def _paths_before(table: Table, state: State, first_day: date) -> list[str]:
    """Returns our data files of the periods that end before a day, whether or not a version lists them."""
    level = state.partitioning.time_level
    if level is None:
        return []
    period = re.compile(rf"(?:^|/){level.added_column}=([0-9-]+)/")

    def has_expired(path: str) -> bool:
        found = period.search(path)
        days = level.days_of(found[1]) if found else None
        return days is not None and days.last < first_day

    return list(filter(has_expired, table.storage.own_paths()))
