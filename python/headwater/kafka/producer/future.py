"""The results of sent records, and the thread that delivers them, as kafka-python's sender thread does.

Headwater's producer runs callbacks only on threads that call it, and a program that waits for a future does not. A
thread in this module calls the producer while records are in flight, and sleeps otherwise.
"""

import logging
import os
import threading
import time
from typing import NamedTuple

from headwater import _headwater
from headwater.errors import HeadwaterError
from headwater.kafka.errors import KafkaError, KafkaTimeoutError, from_headwater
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
    """What `KafkaProducer.send` returns.

    Callbacks run on the producer's delivery thread, or on a thread of yours that is inside `send`, `flush` or `close`.
    """

    __slots__ = ()


class Deliveries:
    """The records of one producer that are in flight."""

    def __init__(self, producer: _headwater.Producer) -> None:
        self._producer = producer
        self._changed = threading.Condition()
        self._pending: set[FutureRecordMetadata] = set()
        self._thread: threading.Thread | None = None
        self._is_closed = False
        self._process = os.getpid()
        self._local = threading.local()
        self.sent = 0
        """Records that have a result."""
        self.failed = 0
        """Those of them that could not be delivered."""

    def expect(self, future: FutureRecordMetadata) -> None:
        """Adds a record that is about to be sent."""
        self._check_process()
        with self._changed:
            self._pending.add(future)
            if self._thread is None:
                # A daemon thread: the interpreter must not wait for it before the exit hook that closes producers.
                self._thread = threading.Thread(target=self._run, name="headwater-deliveries", daemon=True)
                self._thread.start()
            elif len(self._pending) == 1:
                self._changed.notify_all()

    def deliver(
        self,
        future: FutureRecordMetadata,
        sizes: tuple[int, int, int],
        error: HeadwaterError | None,
        at: _headwater.RecordMetadata,
    ) -> None:
        """The `on_delivery` callback of a record with these sizes."""
        outer = self._is_inside_callback()
        self._local.is_delivering = True
        try:
            if error is not None:
                future.failure(from_headwater(error))
            else:
                partition = TopicPartition(at.topic, at.partition)
                future.success(RecordMetadata(*partition, partition, at.offset, at.timestamp, None, *sizes))
        finally:
            self._local.is_delivering = outer
            self.settle(future)

    def settle(self, future: FutureRecordMetadata) -> None:
        """Removes a record that has a result, or that was not sent after all."""
        with self._changed:
            self._pending.discard(future)
            self.sent += future.is_done
            self.failed += future.failed()
            self._changed.notify_all()

    def flush(self, timeout: float | None) -> None:
        """Waits until all records sent before have a result and their callbacks have run."""
        self._check_process()
        deadline = None if timeout is None else time.monotonic() + timeout
        with self._changed:
            sent = set(self._pending)
        self._producer.flush(timeout)
        # The delivery thread may still be running callbacks. A callback that flushes must not wait for itself.
        if not self._is_inside_callback():
            left = None if deadline is None else deadline - time.monotonic()
            with self._changed:
                if not self._changed.wait_for(lambda: sent.isdisjoint(self._pending), left):
                    raise KafkaTimeoutError(f"records are still in flight after {timeout} s")

    def close(self, timeout: float) -> None:
        """Closes the producer and ends the thread; records that are not delivered in time fail.

        Does nothing in a forked child, where neither the thread nor the producer exist.
        """
        if self._process != os.getpid() or self._is_closed:
            return
        self._is_closed = True
        try:
            self._producer.close(timeout)
        except KafkaError:
            log.warning("closed the producer before all records were delivered", exc_info=True)
        with self._changed:
            self._changed.notify_all()
        if self._thread is not None and self._thread is not threading.current_thread():
            self._thread.join(timeout=10 * _POLL_SECONDS)

    def _check_process(self) -> None:
        # Before taking any lock: the thread that holds it may exist only in the parent.
        if self._process != os.getpid():
            raise RuntimeError(
                "this KafkaProducer was created before the process forked and does not work in the child; "
                "create a new KafkaProducer here"
            )

    def _is_inside_callback(self) -> bool:
        return bool(getattr(self._local, "is_delivering", False))

    def _run(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._pending or self._is_closed)
                if not self._pending:
                    return
            try:
                self._producer.poll(_POLL_SECONDS)
            except Exception:
                log.exception("callbacks of sent records could not be run")
