"""Commits, in the foreground or on a background thread."""

import concurrent.futures
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import Any

from headwater._clients.types import GroupMetadata
from headwater._headwater import Consumer
from headwater.kafka.client import seconds
from headwater.kafka.errors import REBALANCED, CommitFailedError, KafkaTimeoutError
from headwater.kafka.future import Future
from headwater.kafka.structs import Offsets, to_committed

Callback = Callable[[Offsets, Any], object]


def _check_unchanged(before: GroupMetadata, now: GroupMetadata, offsets: Offsets) -> None:
    """Fails a commit that has become outdated while it was queued."""
    if (before.member_id, before.generation) != (now.member_id, now.generation):
        raise CommitFailedError("the group has rebalanced since the commit was requested")
    ids = {(topic, partition): topic_id for topic, partition, topic_id in now.topic_ids}
    for topic, partition, topic_id in before.topic_ids:
        if (topic, partition) in offsets and ids.get((topic, partition), topic_id) != topic_id:
            raise CommitFailedError(f"the topic `{topic}` was recreated since the commit was requested")


class Commits:
    """The commits of one consumer. Callbacks of background commits run on the thread that uses the consumer."""

    def __init__(self, consumer: Consumer) -> None:
        self._consumer = consumer
        # The consumer joins its group in the background, but the program only learns of that in a poll.
        # An `Event`, so that the callback that sets it needs no reference that would keep the consumer alive.
        self.assignment_polled = threading.Event()
        # Created by the first commit. Even importing the class fails once the main thread has ended.
        self._worker: concurrent.futures.Executor | None = None
        self._newest = Future[None]().success(None)
        self._completed: deque[tuple[Callback, Offsets, Any]] = deque()

    def wait(self, timeout_ms: float) -> None:
        """Waits for the background commits, so that they cannot overwrite a later commit."""
        if not self._newest.wait(seconds(timeout_ms)):
            raise KafkaTimeoutError("earlier commits are still running in the background")

    def commit(self, offsets: Offsets, as_member: bool, timeout_ms: float) -> None:
        """Commits after the background commits have ended; `as_member` is false for partitions assigned by hand."""
        started = time.monotonic()
        self.wait(timeout_ms)
        waited_ms = int((time.monotonic() - started) * 1000)
        self._send(offsets, as_member, self.assignment_polled.is_set(), timeout_ms - waited_ms)

    def _send(self, offsets: Offsets, as_member: bool, had_assignment: bool, timeout_ms: float | None = None) -> None:
        if not offsets:
            return
        if as_member and (not had_assignment or self._consumer.membership is None):
            # Fail here, because the broker would accept the commit and overwrite the offsets of the group's members.
            raise CommitFailedError("the consumer is not a member of its group: it has not polled yet, or was removed")
        try:
            self._consumer.commit({at: to_committed(offsets[at]) for at in offsets}, timeout=seconds(timeout_ms))
        except REBALANCED as error:
            raise CommitFailedError(str(error)) from error.__cause__

    def start(self, offsets: Offsets, as_member: bool, callback: Callback) -> Future[None]:
        """Starts a commit in the background."""
        future = Future[None]()
        future.add_both(lambda outcome: self._completed.append((callback, offsets, outcome)))
        requested_by, had_assignment = self._consumer.group_metadata, self.assignment_polled.is_set()

        def run() -> None:
            try:
                if offsets:
                    _check_unchanged(requested_by, self._consumer.group_metadata, offsets)
                self._send(offsets, as_member, had_assignment)
            except BaseException as error:
                future.failure(error)
            else:
                future.success(None)

        try:
            self._worker = self._worker or concurrent.futures.ThreadPoolExecutor(1, "headwater-commits")
            self._worker.submit(run)
        except RuntimeError:
            # Commit on this thread instead. Executors reject work once the main thread has ended.
            self._newest.wait()
            run()
        self._newest = future
        return future

    def run_callbacks(self) -> None:
        """Calls `callback(offsets, None or the exception)` for each background commit that has ended."""
        while self._completed:
            callback, offsets, outcome = self._completed.popleft()
            callback(offsets, outcome)

    def close(self) -> None:
        """Waits for commits in the background."""
        if self._worker is not None:
            self._worker.shutdown()
        self.run_callbacks()
