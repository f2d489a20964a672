"""`aio.Consumer`."""

from __future__ import annotations

import asyncio
import functools
import inspect
import sys
import time
import weakref
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from contextlib import nullcontext, suppress
from typing import TYPE_CHECKING, Any, Literal, cast

from headwater._arguments.durations import Duration, seconds
from headwater._clients.types import ClusterLike, GroupMembership, GroupMetadata, TopicPartition
from headwater._headwater import Consumer as Native
from headwater._headwater import Record
from headwater.aio._client import Client, awaited, documented_by, immediate, serializers
from headwater.aio._loop import run
from headwater.errors import MisuseError

if TYPE_CHECKING:
    from typing import Self

CLOSE_SECONDS = 30.0


class Consumer(Client):
    """[`headwater.Consumer`][headwater.Consumer] for asyncio. Read it with `async for`, `poll` or `poll_arrow`.

    Several tasks can read it, and each record goes to one of them. A cancelled call has taken no records. The
    callbacks of `subscribe` can be coroutine functions.
    """

    def __init__(
        self,
        cluster: ClusterLike,
        topics: str | Sequence[str] | None = None,
        *,
        group: str | None = None,
        key_deserializer: Callable[[bytes], Any] | None = None,
        value_deserializer: Callable[[bytes], Any] | None = None,
        auto_offset_reset: str | None = None,
        enable_auto_commit: bool | None = None,
        isolation_level: Literal["read_committed", "read_uncommitted"] | None = None,
        group_protocol: Literal["classic", "consumer"] | None = None,
        max_poll_interval_ms: int | None = None,
        session_timeout_ms: int | None = None,
        client_id: str | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Any,
    ) -> None:
        settings |= serializers(key_deserializer=key_deserializer, value_deserializer=value_deserializer)
        settings |= {
            "auto_offset_reset": auto_offset_reset,
            "enable_auto_commit": enable_auto_commit,
            "isolation_level": isolation_level,
            "group_protocol": group_protocol,
            "max_poll_interval_ms": max_poll_interval_ms,
            "session_timeout_ms": session_timeout_ms,
            "client_id": client_id,
        }
        self._native = Native(cluster, topics, group=group, config=config, **settings)
        self._callbacks = _Callbacks(self)
        self._native._use_asyncio(self._callbacks.is_running)

    def __aiter__(self) -> Self:
        return self

    # Not an asynchronous generator, which a cancellation would end.
    async def __anext__(self) -> Record:
        record: Record | None = self._native._next_ready()
        if record is not None:
            return record
        self._callbacks.forbid_poll()
        return cast(Record, await run(next(self._native)))

    @documented_by(Native)
    def until_end(self) -> AsyncIterator[Record]:
        return _Loop(self, functools.partial(self._native._next_before_end, Native._loop_ends()))

    @documented_by(Native)
    def until_idle(self, timeout: Duration = 1) -> AsyncIterator[Record]:
        return _Loop(self, functools.partial(self._native._next_unless_idle, seconds("timeout", timeout)))

    def _subscribe(self, *args: Any, **keywords: Any) -> None:
        for name in ("on_assign", "on_revoke", "on_lost"):
            if keywords.get(name) is not None:
                keywords[name] = functools.partial(self._callbacks.start, keywords[name])
        self._native.subscribe(*args, **keywords)

    async def _poll(self, *args: Any, **keywords: Any) -> Any:
        self._callbacks.forbid_poll()
        return await run(self._native.poll(*args, **keywords))

    async def _poll_arrow(self, *args: Any, **keywords: Any) -> Any:
        self._callbacks.forbid_poll()
        return await run(self._native.poll_arrow(*args, **keywords))

    # Not a coroutine function: `wait_for` or `shield` would run that in another task, without the caller's exception.
    def _close(self, timeout: Duration | None = CLOSE_SECONDS) -> Coroutine[Any, Any, None]:
        limit = CLOSE_SECONDS if timeout is None else seconds("timeout", timeout)
        return self._revoke_and_leave(limit, has_failed=sys.exc_info()[0] is not None)

    async def _exit(self, kind: type[BaseException] | None) -> None:
        # An error here must not hide the original exception.
        with suppress(Exception) if kind else nullcontext():
            await self._revoke_and_leave(CLOSE_SECONDS, has_failed=kind is not None)

    async def _revoke_and_leave(self, left: float, *, has_failed: bool) -> None:
        try:
            left = await self._callbacks.finish(left)
            if not self._callbacks.is_running():
                self._native._revoke_all(has_failed)
                left = await self._callbacks.finish(left)
                self._callbacks.raise_failure()
        except (Exception, asyncio.CancelledError) as error:
            # A cancelled `close` can be repeated. But after one cancellation, AnyIO, and so FastAPI, cancels every
            # further wait, and an open consumer would keep its partitions.
            if has_failed or isinstance(error, Exception):
                await run(self._native._leave(left, has_failed=True))
            raise
        await run(self._native._leave(left, has_failed))
        self._callbacks.raise_failure()

    subscribe = immediate(Native.subscribe, _subscribe)
    poll = awaited(Native.poll, _poll)
    poll_arrow = awaited(Native.poll_arrow, _poll_arrow)
    close = awaited(Native.close, _close)
    unsubscribe = awaited(Native.unsubscribe)
    position = awaited(Native.position)
    seek = awaited(Native.seek)
    seek_to_beginning = awaited(Native.seek_to_beginning)
    seek_to_end = awaited(Native.seek_to_end)
    pause = awaited(Native.pause)
    resume = awaited(Native.resume)
    commit = awaited(Native.commit)
    committed = awaited(Native.committed)
    offsets_for_times = awaited(Native.offsets_for_times)
    beginning_offsets = awaited(Native.beginning_offsets)
    end_offsets = awaited(Native.end_offsets)
    partitions_for = awaited(Native.partitions_for)
    assign = immediate(Native.assign)
    assignment = immediate(Native.assignment)
    subscription = immediate(Native.subscription)
    positions = immediate(Native.positions)
    paused = immediate(Native.paused)
    lag = immediate(Native.lag)
    high_watermark = immediate(Native.high_watermark)

    @property
    @documented_by(Native)
    def member_id(self) -> str | None:
        return cast(Native, self._native).member_id

    @property
    @documented_by(Native)
    def membership(self) -> GroupMembership | None:
        return cast(Native, self._native).membership

    @property
    @documented_by(Native)
    def group_metadata(self) -> GroupMetadata:
        return cast(Native, self._native).group_metadata


class _Loop:
    """The loop of `until_end` or `until_idle`. Not an asynchronous generator, which a cancellation would end."""

    def __init__(self, consumer: Consumer, step: Callable[[], Any]) -> None:
        self._consumer = consumer
        self._step = step

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Record:
        result = self._step()
        if type(result) is Record:
            return result
        self._consumer._callbacks.forbid_poll()
        record: Record | None = await run(result)
        if record is None:
            raise StopAsyncIteration
        return record


class _Callbacks:
    """Runs rebalance callbacks as tasks, one at a time.

    As a part of the poll, a callback would be cancelled halfway by a timeout, and the rebalance would continue without
    its commit or its seek. Instead, the next poll waits for it.
    """

    def __init__(self, consumer: Consumer) -> None:
        self._consumer = weakref.ref(consumer)
        self._task: asyncio.Future[object] | None = None

    def start(self, callback: Callable[[list[TopicPartition]], object], partitions: list[TopicPartition]) -> None:
        result = callback(partitions)
        if inspect.isawaitable(result):
            self._task = asyncio.ensure_future(result)
            self._task.add_done_callback(self._ended)

    def _ended(self, _: object) -> None:
        if consumer := self._consumer():
            consumer._native._callback_ended()

    def _running(self) -> asyncio.Future[object] | None:
        task = self._task
        return task if task and not task.done() and not task.get_loop().is_closed() else None

    def is_running(self) -> bool:
        """Returns whether a poll must wait, or raises the exception of the last callback."""
        self.raise_failure()
        return self._task is not None

    def raise_failure(self) -> None:
        if self._task is None or self._running():
            return
        task = self._task
        self._task = None
        # Raise another error than `CancelledError`, which would silently end the task that polls.
        if task.cancelled() or not task.done():
            raise MisuseError("a rebalance callback was cancelled", hint="check the positions before you poll again")
        task.result()

    def forbid_poll(self) -> None:
        if self._task is not None and self._task is asyncio.current_task():
            raise MisuseError("a rebalance callback cannot poll its consumer", hint="poll after it has returned")

    async def finish(self, timeout: float) -> float:
        """Waits for the callbacks, which may commit, and cancels one after `timeout`. Returns the time that is left."""
        while (task := self._running()) and task is not asyncio.current_task():
            started = time.monotonic()
            await asyncio.wait([task], timeout=timeout)
            if not task.done():
                task.cancel()
                return 0
            timeout = max(0, timeout - (time.monotonic() - started))
        return timeout
