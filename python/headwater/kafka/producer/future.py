"""The results of sent records, and the thread that delivers them, as kafka-python's sender thread does.

Headwater's producer runs callbacks only on threads that call it, and a program that waits for a future does not. A
thread in this module polls the producer while records are in flight, and sleeps otherwise. No other thread runs
callbacks: programs call `send` and `flush` while they hold locks that their callbacks need.
"""

import contextlib
import logging
import os
import queue
import threading
import time
from typing import Any, NamedTuple

from headwater._clients import at_exit
from headwater._headwater import Producer
from headwater.errors import HeadwaterError, TransactionError
from headwater.kafka.client import GREENLET_POLL_SECONDS, uses_greenlets
from headwater.kafka.errors import KafkaError, KafkaTimeoutError, from_headwater
from headwater.kafka.future import Future
from headwater.kafka.structs import TopicPartition

log = logging.getLogger(__name__)

# Timeout of each poll on the delivery thread. Short, because `close` waits for the current poll to return.
_POLL_SECONDS = 0.1
# How long a producer that was never closed may take to send its remaining records.
ABANDONED_CLOSE_SECONDS = 5.0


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
    """What `KafkaProducer.send` returns. Callbacks run on the producer's delivery thread."""

    __slots__ = ()


class Deliveries:
    """Completes the futures of one producer, and counts them."""

    def __init__(self, producer: Producer) -> None:
        self.completed = self.failed = 0
        self._producer = producer
        producer._run_callbacks_in_poll_only()
        self.is_closed = False
        self._pid = os.getpid()
        self._logged: HeadwaterError | None = None
        # One queue per thread that waits in `flush`, and the value of `completed` that it waits for.
        self._waiters: dict[queue.SimpleQueue[None], int] = {}
        # Not an `Event`, whose lock may be held when the garbage collector calls `close`, or when the process forks.
        self._wake_ups: queue.SimpleQueue[None] = queue.SimpleQueue()
        # A daemon thread: the interpreter must not wait for it before the exit hook that closes producers.
        self._thread = threading.Thread(target=self._run, name="headwater-deliveries", daemon=True)
        self._thread.start()
        at_exit.close_at_exit.add(self)

    def wake(self) -> None:
        """Makes the thread poll until all records that were sent so far have a result."""
        if self._wake_ups.empty():
            self._wake_ups.put(None)

    def deliver(
        self, future: FutureRecordMetadata, sizes: tuple[int, int, int], error: HeadwaterError | None, at: Any
    ) -> None:
        """The `on_delivery` callback of a record with these sizes."""
        try:
            if error is None:
                partition = TopicPartition(at.topic, at.partition)
                future.success(RecordMetadata(*partition, partition, at.offset, at.timestamp, None, *sizes))
                return
            self.failed += 1
            # Log each error once, although all records of its batch report it.
            if error is not self._logged and not future._is_watched() and not isinstance(error, TransactionError):
                self._logged = error
                log.warning("records for %s-%d were not delivered: %s", at.topic, at.partition, error)
            future.failure(from_headwater(error))
        finally:
            self.completed += 1
            if self._waiters:
                self._wake_waiters()

    def _wake_waiters(self) -> None:
        for waiter, count in self._waiters.copy().items():
            if self.completed >= count:
                waiter.put(None)

    def flush(self, timeout: float | None) -> None:
        """Waits for all records sent so far, and for their callbacks unless it is called by one."""
        started = time.monotonic()
        self._producer.flush(timeout)
        if self._thread is threading.current_thread():
            return
        count = self._producer._reported
        waiter: queue.SimpleQueue[None] = queue.SimpleQueue()
        self._waiters[waiter] = count
        try:
            if self.completed < count:
                self.wake()
                left = None if timeout is None else max(0.0, started + timeout - time.monotonic())
                waiter.get(timeout=left)
        except queue.Empty:
            raise KafkaTimeoutError(f"callbacks of sent records are still running after {timeout} s") from None
        finally:
            del self._waiters[waiter]

    def close(self, timeout: float = ABANDONED_CLOSE_SECONDS) -> None:
        """Closes the producer and ends the thread; records that are not delivered in time fail."""
        if self.is_closed or self._pid != os.getpid():
            return  # In a forked child, neither the thread nor the producer exist.
        deadline = time.monotonic() + timeout
        # A callback may send more records, so the producer stays open until no callback is left.
        with contextlib.suppress(KafkaError):
            completed = None
            while completed != self.completed and time.monotonic() < deadline:
                completed = self.completed
                self.flush(max(0.0, deadline - time.monotonic()))
        try:
            self._producer.close(max(0.0, deadline - time.monotonic()))
        except KafkaError as error:
            log.warning("closed the producer before all records were delivered: %s", error)
        finally:
            self.is_closed = True
            self.wake()
        if self._thread is not threading.current_thread():
            self._thread.join(max(timeout, 10 * _POLL_SECONDS))

    def _run(self) -> None:
        while True:
            # Read these before the poll: once the producer is closed or idle, one more poll runs the last callbacks.
            is_closed, is_idle = self.is_closed, self._producer._is_idle
            try:
                self._producer.poll(0 if is_closed or is_idle or uses_greenlets() else _POLL_SECONDS)
            except BaseException:
                log.exception("a callback of a sent record failed")
            if is_closed:
                return
            if is_idle:
                self._wake_ups.get()
            elif uses_greenlets():
                time.sleep(GREENLET_POLL_SECONDS)
