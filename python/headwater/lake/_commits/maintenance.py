"""What an export does to its table after each round: it removes expired periods, and merges small files."""

from __future__ import annotations

import sys
from datetime import date, timedelta
from time import time

from headwater._runtime.waits import waiting
from headwater.lake._commits.checks import check_has_periods
from headwater.lake._commits.merge import merge_files
from headwater.lake._commits.retention import GRACE, prune
from headwater.lake._messages import warn
from headwater.lake._options import Settings
from headwater.lake._records.plans import Plans
from headwater.lake._state.state import State
from headwater.lake._stores.store import SLOW_SECONDS
from headwater.lake._tables.table import EPOCH, Table

# A larger difference between the clocks is reported.
DIFFERENCE_SECONDS_MAX = 3600


class Maintenance:
    """Lives as long as one run of an export."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        # The oldest day that the table keeps; None if it keeps all.
        self.first_day: date | None = None
        # Pruning lists all files, so it only happens once per run and day.
        self._pruned_for: date | None = None
        self._has_merged = False
        self._has_warned_of_clock = False

    def begin_round(self, table: Table, state: State, plans: Plans) -> None:
        """Checks that `retention` applies to the table, and computes `first_day` from the time of the cluster."""
        retention = self._settings.retention_seconds
        if retention is None:
            if table.state is None:
                # A table that this run creates has no missing files.
                self._pruned_for = date.today()
            return
        # The units of a new table depend on the types of its first records.
        if table.state or not state.partitioning.levels:
            check_has_periods(table, state)
        with waiting("the cluster to tell its time", after=SLOW_SECONDS):
            earliest_ms, latest_ms = plans.plan(state.reading).time_of_source() or (0, sys.maxsize)
        # This machine's clock alone deletes nothing, because it may be wrong.
        now = time()
        if now > latest_ms / 1000 + DIFFERENCE_SECONDS_MAX and not self._has_warned_of_clock:
            self._has_warned_of_clock = True
            warn(
                "the clock of this machine is ahead of the cluster's, so the retention uses the earlier time",
                hint="synchronize both with NTP",
            )
        limit = min(now, earliest_ms / 1000) - retention
        has_expired_days = earliest_ms > 0 and limit > (date.min + GRACE - EPOCH).total_seconds()
        # Adding to a date rounds down to whole days.
        self.first_day = EPOCH + timedelta(seconds=limit) if has_expired_days else None

    def end_round(self, table: Table, state: State, *, is_following: bool) -> None:
        day = self.first_day or date.today()
        if day != self._pruned_for:
            prune(table, self.first_day)
            self._pruned_for = day
        merge = self._settings.write.merge
        # A stream on a Parquet directory would get the rows of merged files again.
        merges_by_default = is_following and table.lists_files
        if merge or state.current or (merge is None and merges_by_default):
            only_similar = is_following or not merge
            if merge_files(table, self._settings.encoding, only_similar=only_similar, has_warned=self._has_merged):
                self._has_merged = True
