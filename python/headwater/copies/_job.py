"""Runs a job of the Rust copier like all other long work. The job retries by itself, and a thread watches it."""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from headwater._arguments.durations import Duration
from headwater._headwater import CopyJob, set_stop_check
from headwater._runtime.runnable import Runnable
from headwater._runtime.worker import Goal, Worker
from headwater._terminal import logger
from headwater.copies._progress import Progress, RestoredPoint, read_status

log = logger("headwater.copies")

_WARNINGS_MAX = 10_000


class _Watcher(Worker):
    def __init__(self, name: str, begin: Callable[[bool], CopyJob]) -> None:
        super().__init__(name, log, retries=0)
        self._begin = begin
        self._is_blocked = False
        self.job: CopyJob | None = None
        self.result: dict[str, Any] | None = None
        self.warnings: deque[str] = deque(maxlen=_WARNINGS_MAX)

    def start(self) -> None:
        # Begin in the caller's thread, so that an invalid argument is raised at once.
        try:
            self.job = self._begin(self.is_following)
        except BaseException:
            self.state = "failed"
            self.ended.set()
            raise
        super().start()

    def request(self, goal: Goal) -> None:
        super().request(goal)
        if self.result is not None and not self.is_following:
            goal.is_reached = True

    def stop(self) -> None:
        super().stop()
        if self.job:
            self.job.stop()

    def attempt(self) -> None:
        assert self.job
        # A stopped job ends by itself, after its last steps.
        set_stop_check(None)
        numbers: dict[Goal, int] = {}
        try:
            while (result := self.job.poll()) is None:
                if self.is_following:
                    earlier = numbers
                    numbers = {}
                    for goal in self.open_goals():
                        numbers[goal] = earlier.get(goal) or self.job.request_goal()
                reached = [goal for goal, number in numbers.items() if self.job.has_reached(number)]
                self._log(self.job)
                for goal in reached:
                    goal.is_reached = True
        finally:
            self._log(self.job)
        self.result = json.loads(result)
        for goal in self.open_goals():
            goal.is_reached = self.result is not None and not self.stopping.is_set()
        self.stopping.set()

    def _log(self, job: CopyJob) -> None:
        for warning in job.take_warnings():
            self.warnings.append(warning)
            log.warning("%s: %s", self.name, warning)
        blocked_by = json.loads(job.progress())["blocked_by"]
        if blocked_by and not self._is_blocked:
            log.warning("%s: retrying: %s", self.name, blocked_by)
        self._is_blocked = bool(blocked_by)


class Copier(Runnable[_Watcher, Progress]):
    """Work of the copier. `begin` starts a job; its argument says whether to follow the source."""

    def __init__(self, label: str, begin: Callable[[bool], CopyJob]) -> None:
        super().__init__(label)
        self._begin = begin

    def _create_workers(self) -> list[_Watcher]:
        return [_Watcher(self._label, self._begin)]

    @property
    def _result(self) -> dict[str, Any]:
        if not self._workers:
            return {}
        return self._workers[0].result or {}

    @property
    def progress(self) -> Progress:
        """The progress of the current or last run."""
        watcher = self._workers[0] if self._workers else None
        if watcher is None or watcher.job is None:
            return Progress()
        progress = Progress(**json.loads(watcher.job.progress()))
        progress = replace(progress, stopped=tuple(progress.stopped), warnings=tuple(watcher.warnings))
        return self._with_result(replace(progress, state=watcher.state)) if watcher.ended.is_set() else progress

    def _with_result(self, progress: Progress) -> Progress:
        point = self._result.get("recovery_point")
        return replace(
            progress,
            recovery_point=RestoredPoint(**point) if point else None,
            topics=tuple(map(read_status, self._result.get("topics", ()))),
            groups=tuple(self._result.get("groups", ())),
            schemas=self._result.get("schemas", 0),
        )

    def catch_up(
        self, *, timeout: Duration | None = None, progress: bool | Callable[[Progress], object] = True
    ) -> Progress:
        """Copies what the source has now, and returns the progress.

        After `start`, the copy continues in the background. Otherwise it stops, and an outage is retried for a minute.

        Args:
            timeout: how long to wait; default: no limit.
            progress: True shows the progress in terminals and notebooks. A function is called with it instead.

        Raises:
            OffsetError: a partition cannot be copied exactly. The others have caught up.
            TimedOutError: `timeout` has passed.
            ClosedError: another thread called `stop` first.
        """
        reached = super().catch_up(timeout=timeout, progress=progress)
        if job := self._workers[0].job:
            job.check_stopped()
        return reached
