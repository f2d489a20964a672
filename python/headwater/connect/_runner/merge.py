"""Reads the partitions of a topic as one sequence: each in its own order, and interleaved by timestamp.

When a topic gets more partitions, most keys move to another one. A reader that is behind and takes the partitions in
any order could then see an old record of a key after a new one.
"""

from __future__ import annotations

import heapq
from collections import defaultdict, deque
from collections.abc import Collection, Iterator

from headwater._headwater import Admin, Consumer, Record
from headwater._runtime.waits import sleep, waiting
from headwater._sources.resuming import History
from headwater.connect._connector import BATCH_BYTES_MAX, BATCH_RECORDS_MAX
from headwater.connect._runner.topics import CLUSTER

POLL_SECONDS = 0.2
_POLL_RECORDS_MIN = 50


class Merge:
    """Holds at most one poll for each partition of a consumer. Create a new one after `assign` or `seek`."""

    def __init__(self, admin: Admin, consumer: Consumer, history: History) -> None:
        self._admin = admin
        self._consumer = consumer
        self._history = history
        self._partitions = {each.partition: each for each in consumer.assignment()}
        self._polled = {number: consumer.position(each) for number, each in self._partitions.items()}
        self._queues: dict[int, deque[Record]] = defaultdict(deque)
        # A heap with the timestamp of the first record of each queue, and its partition.
        self._heads: list[tuple[int, int]] = []

    def offsets(self) -> dict[str, int]:
        """Returns the position after the batches so far."""
        return {str(number): self._next(number) for number in self._partitions}

    def batches(self, *, may_wait: bool) -> Iterator[list[Record]]:
        """Yields at least the records that exist now. If there are none, it may wait for the next call's records."""
        goal = self._ends()
        behind = {number for number, end in goal.items() if self._next(number) < end}
        if not behind:
            if may_wait:
                self._poll([number for number in goal if not self._queues[number]])
            # The poll may have passed the markers of transactions.
            yield []
            return
        # The ends of partitions are not read at the same instant. So read them again, to include every record that
        # was written before one in `goal`.
        ends = self._ends() if len(goal) > 1 else goal
        batch: list[Record] = []
        size = 0
        empty = list(goal)
        while behind:
            if empty:
                # The next record is only known once each partition that has more records has some in its queue.
                empty = [each for each in empty if not self._queues[each] and self._next(each) < ends[each]]
            if empty:
                if not self._poll(empty):
                    yield batch
                    batch = []
                    size = 0
                    self._await(empty)
                behind = {number for number in behind if self._next(number) < goal[number]}
                continue
            number = self._heads[0][1]
            queue = self._queues[number]
            record = queue.popleft()
            batch.append(record)
            size += len(record.value or b"") + len(record.key or b"")
            for name, value in record.headers:
                size += len(name) + len(value or b"")
            if queue:
                heapq.heapreplace(self._heads, (queue[0].timestamp, number))
                offset = queue[0].offset
            else:
                heapq.heappop(self._heads)
                empty = [number]
                offset = self._polled[number]
            if offset >= goal[number]:
                behind.discard(number)
            if len(batch) >= BATCH_RECORDS_MAX or size >= BATCH_BYTES_MAX:
                yield batch
                batch = []
                size = 0
        yield batch

    def _next(self, number: int) -> int:
        queue = self._queues[number]
        return queue[0].offset if queue else self._polled[number]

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
        share = max(BATCH_RECORDS_MAX // len(self._partitions), _POLL_RECORDS_MIN)
        records = self._consumer.poll(max_records=share, timeout=POLL_SECONDS)
        self._history.after_poll()
        for record in records:
            queue = self._queues[record.partition]
            if not queue:
                heapq.heappush(self._heads, (record.timestamp, record.partition))
            queue.append(record)
        before = self._polled
        self._polled = before | {at.partition: to.offset for at, to in self._consumer.positions().items()}
        return self._polled != before
