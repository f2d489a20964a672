"""What an export does to its table after each round: it removes expired periods, and merges small files."""

from __future__ import annotations

from datetime import date

from headwater._runtime.waits import waiting
from headwater.lake._commits.checks import check_has_periods
from headwater.lake._commits.merge import merge_files
from headwater.lake._commits.retention import Expiry, prune
from headwater.lake._options import Settings
from headwater.lake._records.plans import Plans
from headwater.lake._state.state import State
from headwater.lake._stores.store import SLOW_SECONDS
from headwater.lake._tables.table import Table


class Maintenance:
    """Lives as long as one run of an export."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._expiry = Expiry()
        # Pruning lists all files, so it only happens once per run and day.
        self._pruned_for: date | None = None
        self._has_merged = False

    @property
    def first_day(self) -> date | None:
        """The oldest day that the table keeps; None if it keeps all."""
        return self._expiry.first_day

    def update_first_day(self, table: Table, state: State, plans: Plans) -> None:
        """Checks that `retention` applies to the table, and computes `first_day` from the time of the cluster."""
        retention = self._settings.retention_seconds
        if retention is None:
            return
        # The units of a new table depend on the types of its first records.
        if table.state or not state.partitioning.levels:
            check_has_periods(table, state)
        with waiting("the cluster to tell its time", after=SLOW_SECONDS):
            time_of_source = plans.plan(state.reading).time_of_source()
        self._expiry.update(retention, time_of_source)

    def run(self, table: Table, state: State, *, is_following: bool) -> None:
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
