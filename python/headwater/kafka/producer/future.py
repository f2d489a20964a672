"""The results of sent records, and the thread that delivers them, as kafka-python's sender thread does.

Headwater's producer runs callbacks only on threads that call it, and a program that waits for a future does not. A
thread in this module calls the producer while records are in flight, and sleeps otherwise.
"""

import logging
import queue
import threading
from typing import Any, NamedTuple

from headwater import _headwater
from headwater.errors import HeadwaterError
from headwater.kafka.errors import KafkaError, from_headwater
from headwater.kafka.future import Future
from headwater.kafka.structs import TopicPartition

log = logging.getLogger(__name__)

# Timeout of each poll on the delivery thread. Short, because `close` waits for the current poll to return.
_POLL_SECONDS = 0.1


class RecordMetadata(NamedTuple):
    """Where a record was written.

    `offset` is -1 with `acks=0`; `timestamp` is in milliseconds; `checksum` is always None; a size is -1 if the record
    has no such part.
    """

    topic: str
    partition: int
    topic_partition: TopicPartition
    offset: int
    timestamp: int
    checksum: int | None
    serialized_key_size: int
    serialized_value_size: int
    serialized_header_size: int


class FutureRecordMetadata(Future[RecordMetadata]):
    """What `KafkaProducer.send` returns. Callbacks run on the delivery thread, or inside `send`, `flush` or `close`."""

    __slots__ = ()


class Deliveries:
    """Completes the futures of one producer, and counts them."""

    def __init__(self, producer: _headwater.Producer) -> None:
        self.completed = self.failed = 0
        self._producer = producer
        self._is_closed = False
        # Not an `Event`, whose lock may be held when the garbage collector calls `close`, or when the process forks.
        self._wake_ups: queue.SimpleQueue[None] = queue.SimpleQueue()
        # A daemon thread: the interpreter must not wait for it before the exit hook that closes producers.
        self._thread = threading.Thread(target=self._run, name="headwater-deliveries", daemon=True)
        self._thread.start()

    def wake(self) -> None:
        """Makes the thread poll until all records that were sent so far have a result."""
        if self._wake_ups.empty():
            self._wake_ups.put(None)

    def deliver(
        self, future: FutureRecordMetadata, sizes: tuple[int, int, int], error: HeadwaterError | None, at: Any
    ) -> None:
        """The `on_delivery` callback of a record with these sizes."""
        self.completed += 1
        if error is not None:
            self.failed += 1
            future.failure(from_headwater(error))
        else:
            partition = TopicPartition(at.topic, at.partition)
            future.success(RecordMetadata(*partition, partition, at.offset, at.timestamp, None, *sizes))

    def close(self, timeout: float) -> None:
        """Closes the producer and ends the thread; records that are not delivered in time fail."""
        if not self._thread.is_alive():
            return  # Already closed, or in a forked child, where neither the thread nor the producer exist.
        try:
            self._producer.close(timeout)
        except KafkaError:
            log.warning("closed the producer before all records were delivered", exc_info=True)
        finally:
            self._is_closed = True
            self.wake()
        if self._thread is not threading.current_thread():
            self._thread.join(timeout=10 * _POLL_SECONDS)

    def _run(self) -> None:
        while not self._is_closed:
            # Read this before the poll: once the producer is idle, one more poll runs the remaining callbacks.
            is_idle = self._producer._is_idle
            try:
                self._producer.poll(0 if is_idle else _POLL_SECONDS)
            except BaseException:
                log.exception("a callback of a sent record failed")
            if is_idle:
                self._wake_ups.get()
