"""One topic of an export: when it is due, and what follows from the outcome of its rounds.

healthy ──► a round fails ──► retrying ──► too many retries, or a lasting error ──► failed
   ▲                             │                                                    │
   └─────────────────────────────┴────────────── a round catches up ◄─────────────────┘
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import NamedTuple

from headwater._clients.types import Offsets
from headwater._runtime.worker import Goal, backoff_seconds, is_temporary
from headwater.errors import OffsetError
from headwater.lake._commits.transfer import Transfer
from headwater.lake._messages import log
from headwater.lake._progress import Progress, total_lag
from headwater.lake._workers.round import Ending, Failed, Round
from headwater.lake._workers.selection import Found, is_missing_topic

# How often a table without new records is loaded, so that its `retention` applies.
MAINTENANCE_SECONDS = 3600.0
# How often a topic that has failed is tried again, because the user may have fixed the cause.
FAILED_RETRY_SECONDS = 60.0


@dataclass(frozen=True)
class LastFailure:
    """Why the last attempt has failed."""

    error: BaseException
    # Whether waiting is unlikely to fix it.
    is_lasting: bool
    retry_at: float
    # The number of failed attempts since the run had made this many commits.
    failures: int
    commits: int
    # As in `Failed`.
    unread: Offsets | None


class _Target(NamedTuple):
    """What a round has reached once it has caught up."""

    goals: set[Goal]
    ends: Offsets | None


class TopicExport:
    """Schedules the rounds of one transfer. All times are those of `time.monotonic`.

    Attributes:
        topic_id: its id, once a lookup has found it.
        goals: the requests to catch up that still wait for it. A round that catches up or a lasting failure ends them.
        began_at: when its last round began; None before the first.
        round: the one that is running.
    """

    def __init__(self, transfer: Transfer, retries: int | None, default_group: str | None) -> None:
        self.name = transfer.topic
        self.transfer = transfer
        self.topic_id: str | None = None
        self.goals: set[Goal] = set()
        self.began_at: float | None = None
        self.round: Round | None = None
        # Whether it is the only topic. The worker then raises its lasting error, which therefore needs no log line.
        self._is_alone = not transfer.settings.is_one_of_many
        self._retries = retries
        self._default_group = default_group
        # That of the running round; None if it only claims the table.
        self._target: _Target | None = None
        self._failure: LastFailure | None = None
        self._found: Found = None
        # The ends that the last successful round has reached. While lookups find the same, no round is needed.
        self._exported_ends: Offsets | None = None

    @property
    def has_loaded(self) -> bool:
        """Whether a round has loaded the table and its topic."""
        return self.transfer.progress.lag is not None

    @property
    def lasting_error(self) -> BaseException | None:
        failure = self._failure
        return failure.error if failure and failure.is_lasting else None

    @property
    def group_to_claim(self) -> str | None:
        """The default group, if the table must hold the retention and has not chosen its group yet."""
        must_claim = self.transfer.options.hold_retention and not self.transfer.retention_group
        return self._default_group if must_claim else None

    @property
    def _ends(self) -> Offsets | None:
        return found if isinstance(found := self._found, Offsets) else None

    def note(self, found: Found) -> None:
        """Takes the result of a lookup. If that has failed before, the cause of a failure is probably gone too."""
        if isinstance(found, Offsets):
            self.topic_id = found.topic_id
            if isinstance(self._found, Exception):
                self._retry_now()
        self._found = found

    def add_goals(self, goals: list[Goal]) -> None:
        self.goals.update(goals)
        self._retry_now()

    def _retry_now(self) -> None:
        if self._failure:
            self._failure = replace(self._failure, retry_at=time.monotonic())

    def due_at(self, now: float, commit_seconds: float) -> float | None:
        """Returns when the next round should begin; None if only the end of a round or a lookup can make it due."""
        if self.round:
            return None
        if self._failure:
            return self._failure.retry_at
        if self.goals or self.began_at is None or not self.has_loaded:
            return now
        ends = self._ends
        exported = self._exported_ends
        # Equal offsets do not include the id, which shows that the topic was recreated.
        if ends is not None and exported is not None and (ends, ends.topic_id) == (exported, exported.topic_id):
            return self.began_at + MAINTENANCE_SECONDS if self.transfer.settings.retention_seconds else None
        if (self._lag() or 0) >= self.transfer.records_max:
            return now
        return self.began_at + commit_seconds

    def begin_round(self, *, is_following: bool, on_end: Callable[[], object]) -> None:
        self.began_at = time.monotonic()
        found = self._found
        if not self._is_alone and isinstance(found, Exception) and (is_temporary(found) or is_missing_topic(found)):
            # A round would wait for the same answer, and keep its thread from the others. It stores any other error.
            self._fail(found, self._failure.unread if self._failure else None)
            return
        if group := self.group_to_claim:
            # A claim is quick, so the retention of all topics is held before the first long export begins.
            self._target = None
            step = partial(self.transfer.claim, group, is_following=is_following)
        else:
            self._target = _Target(set(self.goals), self._ends)
            step = partial(self.transfer.catch_up, is_following=is_following)
        self.round = Round(self.transfer, step, on_end)
        self.round.start()

    def end_round(self, outcome: Ending | Failed) -> None:
        self.round = None
        if isinstance(outcome, Failed):
            self._fail(outcome.error, outcome.unread)
        elif outcome is Ending.DONE and self._target:
            if self._failure:
                log.info("%s: running again", self.name)
            self._failure = None
            self._exported_ends = self._target.ends
            self.goals -= self._target.goals

    def _fail(self, error: BaseException, unread: Offsets | None) -> None:
        last = self._failure
        commits = self.transfer.progress.commits
        failures = last.failures if last and last.commits == commits else 0
        is_lasting = not self._is_temporary(error) or (self._retries is not None and failures >= self._retries)
        pause = FAILED_RETRY_SECONDS if is_lasting else backoff_seconds(failures)
        if is_lasting:
            self.goals.clear()
            is_repeated = last and last.is_lasting and str(error) == str(last.error)
            if not (self._is_alone or is_repeated):
                log.error("%s: failed: %s", self.name, error)
        elif self._is_alone or not last:
            log.warning("%s: retrying in %.1f s: %s", self.name, pause, error)
        if not (is_lasting and self._is_alone):
            # The frames of the error and of its causes would keep the rows of the failed commit in memory.
            error.__traceback__ = error.__context__ = error.__cause__ = None
        self._failure = LastFailure(error, is_lasting, time.monotonic() + pause, failures + 1, commits, unread)

    def _is_temporary(self, error: BaseException) -> bool:
        if not self._is_alone:
            # A topic that does not exist must not keep `catch_up` waiting for the others.
            return is_temporary(error) and not is_missing_topic(error)
        if not self.has_loaded:
            # Until the cluster has answered once, the address or the topic is probably wrong.
            return isinstance(error, OffsetError) and error.retriable
        return is_temporary(error)

    def _lag(self) -> int | None:
        """Returns the lag as of the last lookup, or as of the last round if that knows better."""
        done = self.transfer.progress
        ends = self._ends
        failure = self._failure
        unread = (failure.unread if failure else None) or done.end_offsets
        # A lookup finds the end of the topic, but with the option `end`, the export stops earlier.
        has_own_end = self.has_loaded and self.transfer.settings.read.end
        if ends is None or not unread or self.round or has_own_end:
            return done.lag
        return total_lag(unread, ends)

    def progress(self) -> Progress:
        """Other threads also call this."""
        round = self.round
        failure = self._failure
        state = "running" if self.has_loaded else "starting"
        if failure:
            state = "failed" if failure.is_lasting else "retrying"
        return replace(
            self.transfer.progress,
            lag=self._lag(),
            state=state,
            blocked_by=round.waits.describe() if round else None,
            error=str(failure.error) if failure else None,
        )
