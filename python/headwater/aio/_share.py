"""`aio.ShareConsumer`."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, cast

from headwater._clients.share_loops import Loop
from headwater._clients.types import ClusterLike
from headwater._headwater import Record
from headwater._headwater import ShareConsumer as Native
from headwater.aio._client import Client, awaited, documented_by, immediate, serializers
from headwater.aio._loop import run

if TYPE_CHECKING:
    from typing import Self


class ShareConsumer(Client):
    """[`headwater.ShareConsumer`][headwater.ShareConsumer] for asyncio. Read it with `async for` or `poll`.

    Several tasks can each run their own loop, and each record goes to one of them. A task that is cancelled in its loop
    releases its record. The records of a cancelled `poll` go to the next one, or back to the group. An acknowledgement
    that has started is still sent.
    """

    def __init__(
        self,
        cluster: ClusterLike,
        topics: str | Sequence[str],
        *,
        group: str | None = None,
        key_deserializer: Callable[[bytes], Any] | None = None,
        value_deserializer: Callable[[bytes], Any] | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Any,
    ) -> None:
        settings |= serializers(key_deserializer=key_deserializer, value_deserializer=value_deserializer)
        self._native = Native(cluster, topics, group=group, config=config, **settings)
        self._native._use_asyncio()

    def __aiter__(self) -> AsyncIterator[Record]:
        return _AsyncLoop(self._native)

    poll = awaited(Native.poll)
    accept = awaited(Native.accept)
    release = awaited(Native.release)
    reject = awaited(Native.reject)
    close = awaited(Native.close)
    holds = immediate(Native.holds)
    subscription = immediate(Native.subscription)

    @property
    @documented_by(Native)
    def member_id(self) -> str:
        return cast(Native, self._native).member_id


class _AsyncLoop(Loop):
    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Record:
        self._check_acknowledged()
        records = await run(self._consumer.poll())
        while not records:
            records = await run(self._consumer.poll())
        self._record = cast(Record, records[0])
        return self._record
