"""The thread that brings the table of one topic up to date."""

from __future__ import annotations

from collections.abc import Callable

from headwater._clients.types import Offsets
from headwater._runtime.waits import interruptible
from headwater._runtime.worker import Worker, is_temporary
from headwater.errors import MisuseError
from headwater.lake._commits.failures import recording_failures
from headwater.lake._commits.transfer import Transfer
from headwater.lake._messages import log, name_topic_in_messages
from headwater.lake._records.feed import check_topic
from headwater.lake._state.state import State


class Round(Worker):
    """Commits the records that a topic has now, and ends. The `TopicExport` decides about retries.

    With a `group_to_claim`, it only claims the table: it chooses the group that holds the retention. That is quick,
    so the retention of all topics is held before the first long export begins.
    """

    def __init__(self, transfer: Transfer, group_to_claim: str | None, on_end: Callable[[], object]) -> None:
        super().__init__(transfer.topic, log, retries=0)
        self.is_watched = True
        # Whether the thread is done with the transfer. Only then are `error` and the next two attributes final.
        self.is_over = False
        # Whether the table has the records that existed when the round began.
        self.has_caught_up = False
        # Where one of many topics would continue after a lasting error, so that it still shows its lag.
        self.unread: Offsets | None = None
        self._transfer = transfer
        self._group_to_claim = group_to_claim
        self._on_end = on_end

    def attempt(self) -> None:
        if self._transfer.settings.is_one_of_many:
            name_topic_in_messages(self.name)
        if self._group_to_claim:
            self._transfer.retention_group = self._choose_group(self._group_to_claim)
        else:
            self._transfer.catch_up(is_following=self.is_following)
            self.has_caught_up = True
        self.stop()

    def close(self) -> None:
        try:
            if self.error and self._transfer.settings.is_one_of_many and not is_temporary(self.error):
                with interruptible():
                    self.unread = self._transfer.unread_offsets()
        finally:
            self.is_over = True
            self._on_end()

    def _choose_group(self, default: str) -> str:
        """Returns the user's group, or else the table's own, or else `default`. The table must read the whole topic."""
        transfer = self._transfer
        # Load the newest version.
        transfer.close()
        table = transfer.open()
        stored = table.state
        with recording_failures(table, self.name, is_unattended=self.is_following or transfer.settings.is_one_of_many):
            if stored and not (transfer.options.overwrite and table.can_overwrite):
                _check_can_hold(stored, self.name)
        old = stored.group if stored and stored.topic == self.name else None
        group = transfer.options.group or old or default
        if old not in (None, group):
            log.warning("the table no longer commits to the group `%s`, so remove that from `retention.groups`", old)
        return group


def _check_can_hold(stored: State, topic: str) -> None:
    """Rejects a hold on records that a table will never read."""
    check_topic(stored, topic)
    for name, is_limited in [("partitions", stored.reading.rows.partitions), ("end", stored.reading.rows.times[1])]:
        if is_limited:
            raise MisuseError(
                f"the table was created with `{name}`, so `hold_retention` would keep the other records forever",
                hint="leave out `hold_retention`, or export the whole topic to a new table",
                arguments={name: None, "hold_retention": None},
            )
