"""One topic of an export: when it is due, and the thread that brings its table up to date."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from dataclasses import replace

from headwater._clients.types import Offsets
from headwater._runtime.waits import interruptible
from headwater._runtime.worker import Goal, Worker, backoff_seconds, is_temporary
from headwater.errors import OffsetError
from headwater.lake._commits.transfer import Transfer
from headwater.lake._messages import log, name_topic_in_messages
from headwater.lake._progress import Progress
from headwater.lake._workers.selection import is_missing_topic

# How often a table without new records is loaded, so that its `retention` applies.
MAINTENANCE_SECONDS = 3600.0
# How often a topic that has failed is tried again, because the user may have fixed the cause.
FAILED_RETRY_SECONDS = 60.0


class Round(Worker):
    """Commits the records that a topic has now, and ends. The `Topic` decides about retries.

    A first round only claims the table, so that every topic is held soon, however long the others take to export.
    """

    def __init__(self, topic: Topic, on_end: Callable[[], object]) -> None:
        super().__init__(topic.name, log, retries=0)
        self.is_watched = True
        self.goals = list(topic.goals)
        self.ends = topic.ends
        self.is_complete = False
        self.is_over = False
        # After a lasting error, the offsets that remain to be exported.
        self.unread: Offsets | None = None
        self._topic = topic
        self._on_end = on_end

    def attempt(self) -> None:
        if not self._topic.is_alone:
            name_topic_in_messages(self.name)
        if group := self._topic.unclaimed_group:
            self._topic.transfer.claim(group)
        else:
            self._topic.transfer.catch_up(is_following=self.is_following)
            self.is_complete = True
        self.stop()

    def close(self) -> None:
        try:
            if self.error and not (self._topic.is_alone or is_temporary(self.error)):
                with interruptible():
                    self.unread = self._topic.transfer.unread_offsets()
        finally:
            self.is_over = True
            self._on_end()


class Topic:
    """Only the thread of the `ExportWorker` changes it.

    Attributes:
        is_alone: whether the user has named its table. If it fails, the run ends.
        topic_id: its id, once that is known.
        ends: its ends at the last lookup; None if they are unknown.
        goals: the requests to catch up that still wait for it.
        error: why its last attempt has failed.
        has_failed: whether waiting is unlikely to fix `error`.
    """

    def __init__(self, name: str, transfer: Transfer, retries: int | None, default_group: str | None) -> None:
        self.name = name
        self.is_alone = not transfer.settings.is_one_of_many
        self.transfer = transfer
        self.topic_id: str | None = None
        self.ends: Offsets | None = None
        self.goals: set[Goal] = set()
        self.round: Round | None = None
        self.began_at = -math.inf
        self.error: BaseException | None = None
        self.has_failed = False
        self._retries = retries
        self._default_group = default_group
        self._lookup_error: Exception | None = None
        # What `ends` was before the last complete round.
        self._exported_ends: Offsets | None = None
        self._unread: Offsets | None = None
        self._failures = 0
        self._commits_at_failure = 0
        self._retry_at = -math.inf

    @property
    def unclaimed_group(self) -> str | None:
        """The default group, while the table has yet to take its hold on the retention."""
        return self._default_group if self.transfer.settings.write.hold_retention and not self.transfer.hold else None

    def note_ends(self, found: Offsets | Exception) -> None:
        """Takes the result of a lookup."""
        if isinstance(found, Exception):
            self.ends = None
            self._lookup_error = found
            return
        if self.error and self._lookup_error:
            self._retry_at = -math.inf
        self.topic_id = found.topic_id
        self.ends = found
        self._lookup_error = None

    def add_goals(self, goals: list[Goal]) -> None:
        self.goals.update(goals)
        self._retry_at = -math.inf

    def due_at(self, *, is_following: bool, commit_seconds: float) -> float:
        """Returns when the next round should begin."""
        if self.round or not (self.goals or is_following):
            return math.inf
        if self.goals or self.error or self.transfer.progress.lag is None:
            return self._retry_at
        if self.ends is not None and self.ends == self._exported_ends:
            return self.began_at + MAINTENANCE_SECONDS if self.transfer.settings.retention_seconds else math.inf
        if (self._lag() or 0) >= self.transfer.records_max:
            return self.began_at
        return self.began_at + commit_seconds

    def begin_round(self, *, is_following: bool, on_end: Callable[[], object]) -> None:
        self.began_at = time.monotonic()
        if self._lookup_error and not self.is_alone:
            # A round would wait for the same answer, and keep its thread from the other topics.
            self._fail(self._lookup_error)
            return
        self.round = Round(self, on_end)
        self.round.is_following = is_following
        self.round.start()

    def end_round(self) -> None:
        """Takes the result of a round that is over."""
        ended = self.round
        assert ended is not None
        self.round = None
        self._unread = ended.unread
        if ended.error:
            self._fail(ended.error)
        elif ended.is_complete:
            if self.error:
                log.info("%s: running again", self.name)
            self.error = None
            self.has_failed = False
            self.goals.difference_update(ended.goals)
            self._exported_ends = ended.ends
            self._failures = 0

    def _fail(self, error: BaseException) -> None:
        done = self.transfer.progress
        if done.commits > self._commits_at_failure:
            self._commits_at_failure = done.commits
            self._failures = 0
        has_failed = not self._is_temporary(error) or (self._retries is not None and self._failures >= self._retries)
        pause = FAILED_RETRY_SECONDS if has_failed else backoff_seconds(self._failures)
        if has_failed:
            self.goals.clear()
            if not (self.is_alone or (self.has_failed and str(error) == str(self.error))):
                log.error("%s: failed: %s", self.name, error)
        elif self.is_alone or not self.error:
            log.warning("%s: retrying in %.1f s: %s", self.name, pause, error)
        # The frames of the error would keep the rows of the failed commit in memory.
        self.error = error if has_failed and self.is_alone else error.with_traceback(None)
        self.has_failed = has_failed
        self._failures += 1
        self._retry_at = time.monotonic() + pause

    def _is_temporary(self, error: BaseException) -> bool:
        if self.is_alone and self.transfer.progress.lag is None:
            # Until the cluster has answered once, the address or the topic is probably wrong.
            return isinstance(error, OffsetError) and error.retriable
        return is_temporary(error) and (self.is_alone or not is_missing_topic(error))

    def _lag(self) -> int | None:
        done = self.transfer.progress
        ends = self.ends
        unread = self._unread or done.end_offsets
        # A round knows its own lag, and only a round knows where `end` is.
        if ends is None or not unread or self.round or (done.lag is not None and self.transfer.settings.read.end):
            return done.lag
        # The table may be ahead of the last lookup, and it may leave out partitions.
        return sum(max(ends.get(partition, 0) - offset, 0) for partition, offset in unread.items())

    def progress(self) -> Progress:
        """Other threads also call this."""
        running = self.round
        if self.error:
            state = "failed" if self.has_failed else "retrying"
        else:
            state = "starting" if self.transfer.progress.lag is None else "running"
        return replace(
            self.transfer.progress,
            lag=self._lag(),
            state=state,
            blocked_by=running.waits.describe() if running else None,
            error=str(self.error) if self.error else None,
        )
