"""Writes the steps of a copy in transactions, each with its checkpoint.

The records of a transaction are read and checked before it begins. So a slow source never holds it open, and a stop
leaves no aborted records, which consumers with `read_uncommitted` would see.
"""

from __future__ import annotations

import re
import shlex
import signal
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress

from headwater._copy import checkpoints
from headwater._copy.checkpoints import Checkpoint
from headwater._copy.sources import Step
from headwater._headwater import Producer, TableRows
from headwater._runtime.clients import Clients
from headwater.errors import HeadwaterError

# The size of a transaction follows the speed of the target, so that it stays far below `transaction.timeout.ms`.
_BYTES_MIN = 1 << 20
_BYTES_MAX = 64 << 20
_SECONDS = 1.0
_CLOSE_SECONDS = 5
# `send_arrow` counts the rows of its batch, and calls them sent although their transaction is then aborted.
_ROW_COUNTS = re.compile(r"^row \d+: | \((nothing|the (\d+ )?rows? before it) (was|were) sent\)$")


@contextmanager
def open_producer(clients: Clients, name: str, partitioner: str, settings: dict[str, str]) -> Iterator[Producer]:
    """Yields a producer for a topic with these settings. It has fenced earlier runs, and aborted their transaction."""
    request_bytes = min(max(int(settings.get("max.message.bytes", 0)), _BYTES_MIN), _BYTES_MAX)
    producer = clients.producer(
        transactional_id=name, partitioner=partitioner, max_request_size=request_bytes, buffer_memory=2 * _BYTES_MAX
    )
    try:
        producer.init_transactions()
        yield producer
    finally:
        # Everything is committed, or the error on its way says why not.
        with suppress(HeadwaterError):
            producer.close(_CLOSE_SECONDS)


class Writer:
    def __init__(
        self, producer: Producer, name: str, topic: str, *, keeps_partitions: bool, keeps_timestamps: bool
    ) -> None:
        self._producer = producer
        self._name = name
        self._topic = topic
        self._partition = "partition" if keeps_partitions else None
        self._timestamp = "timestamp" if keeps_timestamps else None
        self._bytes_max = _BYTES_MIN
        self.has_committed = False

    def write(self, steps: Iterable[Step], checkpoint: Checkpoint) -> Iterator[Checkpoint]:
        """Yields the checkpoint of each commit."""
        for batches, position in self._transactions(steps):
            checkpoint = checkpoint.after(position, sum(map(len, batches)))
            began = time.monotonic()
            with _deferred_interrupts():
                try:
                    self._commit(batches, checkpoint)
                except HeadwaterError as error:
                    raise self._explained(error) from None
                self.has_committed = True
            if batches:
                bytes_per_second = sum(rows.nbytes for rows in batches) / max(time.monotonic() - began, 1e-3)
                self._bytes_max = min(max(int(bytes_per_second * _SECONDS), _BYTES_MIN), _BYTES_MAX)
            yield checkpoint

    def finish(self) -> None:
        """Forgets the copy. As a separate last step, it lets a run that is killed after its last records continue."""
        # A run that reports an interruption must be one that the next run continues.
        with suppress(KeyboardInterrupt), _deferred_interrupts():
            self._commit([], None)

    def _explained(self, error: HeadwaterError) -> HeadwaterError:
        message = _ROW_COUNTS.sub("", error.message)
        if "max.request.size" not in message:
            return error.reworded(message)
        change = f"headwater config alter --topic {shlex.quote(self._topic)} -c max.message.bytes=BYTES"
        return error.reworded(message, hint=f"a copy takes that limit from its target; raise it with `{change}`")

    def _transactions(self, steps: Iterable[Step]) -> Iterator[tuple[list[TableRows], dict[int, int]]]:
        batches: list[TableRows] = []
        position: dict[int, int] = {}
        size = 0
        began = time.monotonic()
        for step in steps:
            position |= step.position
            if step.rows is not None:
                batches.append(step.rows)
                size += step.rows.nbytes
            if size >= self._bytes_max or time.monotonic() - began >= _SECONDS:
                yield batches, position
                batches = []
                position = {}
                size = 0
                began = time.monotonic()
        if position:
            yield batches, position

    def _commit(self, batches: list[TableRows], checkpoint: Checkpoint | None) -> None:
        producer = self._producer
        with producer.transaction():
            for rows in batches:
                producer.send_arrow(
                    self._topic,
                    rows,
                    key="key",
                    value="value",
                    headers="headers",
                    partition=self._partition,
                    timestamp=self._timestamp,
                )
            # Other copies wait for an open transaction in the topic of the checkpoints, so keep it short there.
            producer.flush()
            checkpoints.store(producer, self._name, checkpoint)


@contextmanager
def _deferred_interrupts() -> Iterator[None]:
    """Raises the `KeyboardInterrupt` of a first Ctrl-C at the end of the block, and that of a second one at once."""
    is_main = threading.current_thread() is threading.main_thread()
    numbers = [each for each in (signal.SIGINT, signal.SIGTERM) if signal.getsignal(each) is signal.default_int_handler]
    is_interrupted = False

    def defer(*_: object) -> None:
        nonlocal is_interrupted
        if is_interrupted:
            raise KeyboardInterrupt
        is_interrupted = True

    for number in numbers if is_main else ():
        signal.signal(number, defer)
    try:
        yield
    finally:
        for number in numbers if is_main else ():
            signal.signal(number, signal.default_int_handler)
    if is_interrupted:
        raise KeyboardInterrupt
