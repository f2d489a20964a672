"""Reads the partitions of a topic as one sequence: each in its own order, and interleaved by timestamp.

When a topic gets more partitions, most keys move to another one. A reader that is behind and takes the partitions in
any order could then see an old record of a key after a new one.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from headwater._headwater import Admin, Consumer, Record, RecordQueues
from headwater._runtime.waits import sleep, waiting
from headwater._sources.resuming import History
from headwater.connect._connector import BATCH_BYTES_MAX
from headwater.connect._runner.topics import CLUSTER

POLL_SECONDS = 0.2
_POLL_RECORDS_MIN = 50


class Merge:
    """Holds at most one poll for each partition of a consumer. Create a new one after `assign` or `seek`."""

    def __init__(self, admin: Admin, consumer: Consumer, history: History, records_max: int) -> None:
        self._records_max = records_max
        self._admin = admin
        self._consumer = consumer
        self._history = history
        self._partitions = {each.partition: each for each in consumer.assignment()}
        self._polled = {number: consumer.position(each) for number, each in self._partitions.items()}
        self._queues = RecordQueues()

    def offsets(self) -> dict[str, int]:
        """Returns the position after the batches so far."""
        return {str(number): self._next(number) for number in self._partitions}

    def batches(self, *, may_wait: bool) -> Iterator[list[Record]]:
        """Yields at least the records that exist now. If there are none, it may wait for the next call's records."""
        goal = self._ends()
        behind = {number for number, end in goal.items() if self._next(number) < end}
        if not behind:
            if may_wait:
                self._poll([number for number in goal if self._is_empty(number)])
            # The poll may have passed the markers of transactions.
            yield []
            return
        # The ends of partitions are not read at the same instant. So read them again, to include every record that
        # was written before one in `goal`.
        ends = self._ends() if len(goal) > 1 else goal
        self._queues.stop_at(goal)
        batch: list[Record] = []
        size = 0
        empty = list(goal)
        while behind:
            if empty:
                # The next record is only known once each partition that has more records has some in its queue.
                empty = [each for each in empty if self._is_empty(each) and self._next(each) < ends[each]]
            if empty:
                if not self._poll(empty):
                    yield batch
                    batch = []
                    size = 0
                    self._await(empty)
                behind = {number for number in behind if self._next(number) < goal[number]}
                continue
            number, taken_bytes = self._queues.take(batch, self._records_max, BATCH_BYTES_MAX - size)
            assert number is not None
            size += taken_bytes
            if self._is_empty(number):
                empty = [number]
            if self._next(number) >= goal[number]:
                behind.discard(number)
            if len(batch) >= self._records_max or size >= BATCH_BYTES_MAX:
                yield batch
                batch = []
                size = 0
        yield batch

    def _next(self, number: int) -> int:
        offset = self._queues.first_offset(number)
        return self._polled[number] if offset is None else offset

    def _is_empty(self, number: int) -> bool:
        return self._queues.first_offset(number) is None

    def _ends(self) -> dict[int, int]:
        """Returns the high watermarks, because a transaction is committed shortly before it becomes readable."""
        with waiting(CLUSTER):
            ends = self._admin.list_offsets(self._consumer.assignment())
        return {at.partition: end or 0 for at, end in ends.items()}

    def _await(self, numbers: list[int]) -> None:
        topic, number = self._partitions[numbers[0]]
        with waiting(f"partition {number} of `{topic}`, which may be offline or have an open transaction"):
            while not self._poll(numbers):
                sleep(0)

    def _poll(self, numbers: Collection[int]) -> bool:
        """Polls only these partitions. Returns whether one of them has advanced."""
        self._consumer.pause([each for number, each in self._partitions.items() if number not in numbers])
        self._consumer.resume([self._partitions[number] for number in numbers])
        share = max(self._records_max // len(self._partitions), _POLL_RECORDS_MIN)
        records = self._consumer.poll(max_records=share, timeout=POLL_SECONDS)
        self._history.after_poll()
        self._queues.add(records)
        before = self._polled
        self._polled = before | {at.partition: to.offset for at, to in self._consumer.positions().items()}
        return self._polled != before
