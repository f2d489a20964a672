"""Exports one topic to the table that the user has named. An error that is not temporary ends the run."""

from __future__ import annotations

import time
from dataclasses import replace

from headwater._clients.types import Offsets
from headwater.errors import OffsetError
from headwater.lake._commits.transfer import Settings, Transfer
from headwater.lake._progress import Progress
from headwater.lake._stores.store import storage_errors
from headwater.lake._workers.worker import LAG_SECONDS, ExportWorker, RunOptions


class OneTopicWorker(ExportWorker):
    def __init__(self, settings: Settings, options: RunOptions) -> None:
        super().__init__(settings, options)
        self._transfer = Transfer(settings, self._send_dead_letters, on_commit=self._on_commit)

    def progress(self) -> Progress:
        done = self._transfer.progress
        # The first commit can take long, so the export counts as running once the cluster has answered.
        state = "running" if self.state == "starting" and done.lag is not None else self.state
        return replace(done, state=state, blocked_by=self.waits.describe())

    def next_settings(self) -> Settings:
        return self._transfer.next_settings()

    def attempt(self) -> None:
        self._check_can_follow()
        with storage_errors():
            # Open the table before the group, so that an export with a wrong target never holds the topic's retention.
            self._transfer.open()
        self._open_group(self._settings.cluster)
        due = 0.0
        while not self.stopping.is_set():
            goals = self.open_goals()
            now = time.monotonic()
            if goals or (self.is_following and (now >= due or self._transfer.has_full_commit())):
                self._catch_up()
                due = now + self._options.commit_seconds
            self._commit_to_group()
            for goal in goals:
                goal.is_reached = True
            self.pause(min(due - time.monotonic(), LAG_SECONDS) if self.is_following else LAG_SECONDS)

    def is_temporary(self, error: Exception) -> bool:
        # Retry only after the cluster has answered once. Before that, the address or the topic is probably wrong.
        if self._transfer.progress.lag is None:
            return isinstance(error, OffsetError) and error.retriable
        return super().is_temporary(error)

    def _catch_up(self) -> None:
        if self._group:
            topic_id = self._transfer.progress.end_offsets.topic_id
            self._group.hold_retention({self._settings.topic: topic_id}, expects_more=False)
        with storage_errors():
            self._transfer.catch_up(is_following=self.is_following)
        self.succeeded()

    def _on_commit(self) -> None:
        self.succeeded()
        self._commit_to_group()

    def _stored_offsets(self) -> dict[str, Offsets]:
        offsets = self._transfer.stored_offsets
        return {self._settings.topic: offsets} if offsets else {}
