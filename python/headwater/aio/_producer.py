"""`aio.Producer`."""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import Callable, Generator, Mapping
from contextlib import AbstractAsyncContextManager, suppress
from types import TracebackType
from typing import TYPE_CHECKING, Any

from headwater._arguments.durations import Duration
from headwater._clients.types import ClusterLike, GroupMetadata, OffsetAndMetadata
from headwater._files.sending import COLUMNS, Transfer
from headwater._headwater import Delivery, RecordMetadata
from headwater._headwater import Producer as Native
from headwater.aio._client import Client, awaited, can_wait, documented_by, immediate, serializers
from headwater.aio._consumer import Consumer
from headwater.aio._loop import run, run_after_effect
from headwater.errors import HeadwaterError, MisuseError

if TYPE_CHECKING:
    from headwater._headwater import _PartitionKey


class Producer(Client):
    """[`headwater.Producer`][headwater.Producer] for asyncio. Any number of tasks can share it.

    Records for a topic keep the order in which their calls started. A cancelled `produce` or `send` has sent nothing.
    """

    def __init__(
        self,
        cluster: ClusterLike,
        *,
        key_serializer: Callable[[Any], bytes] | None = None,
        value_serializer: Callable[[Any], bytes] | None = None,
        acks: int | str | None = None,
        compression_type: str | None = None,
        linger_ms: int | None = None,
        batch_size: int | None = None,
        enable_idempotence: bool | None = None,
        transactional_id: str | None = None,
        client_id: str | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Any,
    ) -> None:
        settings |= serializers(key_serializer=key_serializer, value_serializer=value_serializer)
        settings |= {
            "acks": acks,
            "compression_type": compression_type,
            "linger_ms": linger_ms,
            "batch_size": batch_size,
            "enable_idempotence": enable_idempotence,
            "transactional_id": transactional_id,
            "client_id": client_id,
        }
        self._native = Native(cluster, config=config, **settings)
        self._native._use_asyncio()
        self._transactions: _Transactions | None = None
        self._last_in_queue: weakref.ref[asyncio.Task[Any]] | None = None

    # These two run once per record. Python looks up each keyword-only default in a dict, which would double the cost
    # of the coroutine. So `_` stands for the `*` of the public signature.

    async def _produce(  # noqa: PLR0917
        self,
        topic: str,
        value: Any = None,
        _: Any = ...,
        key: Any = None,
        headers: Any = None,
        partition: Any = None,
        timestamp: Any = None,
        on_delivery: Any = None,
    ) -> None:
        if _ is not ...:
            raise TypeError("Producer.produce() takes only `topic` and `value` by position")
        operation = self._native._produce(topic, value, key, headers, partition, timestamp, on_delivery)
        if operation is not None:
            await self._append_in_turn(topic, operation)

    async def _send(  # noqa: PLR0917
        self,
        topic: str,
        value: Any = None,
        _: Any = ...,
        key: Any = None,
        headers: Any = None,
        partition: Any = None,
        timestamp: Any = None,
    ) -> Any:
        if _ is not ...:
            raise TypeError("Producer.send() takes only `topic` and `value` by position")
        result = self._native._send(topic, value, key, headers, partition, timestamp)
        return result if type(result) is Delivery else await self._append_in_turn(topic, result)

    async def _produce_many(self, topic: str, *args: Any, **keywords: Any) -> Any:
        return await self._append_in_turn(topic, self._native.produce_many(topic, *args, **keywords))

    async def _append_in_turn(self, topic: str, operation: Any) -> Any:
        """Runs a call that takes a place in the queue of its topic. `queue.rs` explains why tasks step aside."""
        task = asyncio.current_task()
        is_looping = self._last_in_queue is not None and self._last_in_queue() is task
        result = await run(operation)
        if is_looping and (pause := self._native._step_aside(topic)) is not None:
            await run_after_effect(pause)
        self._last_in_queue = weakref.ref(task) if task else None
        return result

    async def _send_file(self, topic: str, files: Any, **options: Any) -> int:
        transfer = await asyncio.to_thread(Transfer, self._native, topic, files, **options)
        # After a cancellation, a thread may still run the generator. It is closed when that thread drops it.
        batches = transfer.batches()
        while True:
            try:
                records = await asyncio.to_thread(next, batches, None)
            except (HeadwaterError, OSError) as error:
                await self.flush()
                raise transfer.unreadable(error) from None
            try:
                if records is None:
                    await self.flush()
                    return transfer.sent
                transfer.sent += await self.send_arrow(topic, records.table(), **COLUMNS)
            except HeadwaterError as error:
                raise transfer.undelivered(error) from None

    produce = awaited(Native.produce, _produce)
    send = awaited(Native.send, _send)
    produce_many = awaited(Native.produce_many, _produce_many)
    send_arrow = awaited(Native.send_arrow)
    send_file = awaited(Native.send_file, _send_file)
    poll = awaited(Native.poll)
    flush = awaited(Native.flush)
    init_transactions = awaited(Native.init_transactions)
    commit_transaction = awaited(Native.commit_transaction)
    abort_transaction = awaited(Native.abort_transaction)
    partitions_for = awaited(Native.partitions_for)
    close = awaited(Native.close)
    begin_transaction = immediate(Native.begin_transaction)

    def transaction(self) -> AbstractAsyncContextManager[Producer]:
        """Runs an `async with` block as a transaction. The blocks of several tasks run one after the other.

        A cancellation inside the block aborts it. A commit that has begun continues, and if it fails, the next
        transaction or `close` raises its error.
        """
        return _Block(self)

    async def send_offsets_to_transaction(
        self,
        offsets: Mapping[_PartitionKey, int | OffsetAndMetadata],
        consumer: Consumer | GroupMetadata,
        timeout: Duration | None = None,
    ) -> None:
        """Commits offsets of a consumer's group together with the transaction."""
        group = consumer._native if isinstance(consumer, Consumer) else consumer
        await run(self._native.send_offsets_to_transaction(offsets, group, timeout))

    @property
    @documented_by(Native)
    def buffered_bytes(self) -> int:
        return int(self._native.buffered_bytes)


class _Transactions:
    """Lets the tasks of one event loop take turns, because a producer has one transaction at a time."""

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self.lock = asyncio.Lock()
        self.owner: asyncio.Task[Any] | None = None


class _Block:
    """Implements `async with producer.transaction()`."""

    def __init__(self, producer: Producer) -> None:
        self._producer = producer

    async def __aenter__(self) -> Producer:
        producer = self._producer
        if producer._transactions is None or producer._transactions.loop is not asyncio.get_running_loop():
            producer._transactions = _Transactions()
        turns = producer._transactions
        self._turns = turns
        if turns.owner is asyncio.current_task():
            raise MisuseError("cannot begin a transaction: a transaction is open", hint="commit or abort it first")
        await turns.lock.acquire()
        try:
            await producer.init_transactions()
            producer.begin_transaction()
        except BaseException:
            turns.lock.release()
            raise
        turns.owner = asyncio.current_task()
        return producer

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        try:
            if kind is None:
                await run(self._producer._native._end_block(commit=True))
            elif kind is not GeneratorExit or can_wait(traceback):
                with suppress(HeadwaterError):
                    await run(self._producer._native._end_block(commit=False))
        finally:
            self._turns.owner = None
            self._turns.lock.release()


def delivered(delivery: Delivery) -> Generator[Any, None, RecordMetadata]:
    """Implements `await delivery`."""
    if not delivery.done():
        yield from run(delivery._wait()).__await__()
    return delivery.result()
