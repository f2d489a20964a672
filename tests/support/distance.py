"""A relay that makes a broker look far away, and counts the round trips that a client waits for."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Self

import headwater

# Otherwise clients would read the segment files directly, and no record would pass the relay.
_OVER_TCP = {"headwater.local.reads.enable": False}
# The settings of a producer whose batches are small, so that they hardly affect the bytes that a reader fetches.
SMALL_BATCHES = {"compression.type": "none", "headwater.batch.size.max": 16_384}


class Relay:
    """Passes the connections to `address` on to `target`, and delays each answer.

    Attributes:
        round_trips: the length of the longest chain in which each request was sent after the answer to the one before.
            Opening a connection counts too. Requests that wait at the same time count once.
        requests: their number.
        received_bytes: the size of all answers.
        edit: changes each answer, to imitate another broker.
    """

    def __init__(self, delay_seconds: float) -> None:
        self.target = ""
        self.edit: Callable[[bytes], bytes] = lambda answer: answer
        self._delay = delay_seconds
        self.reset()
        self._loop = asyncio.new_event_loop()
        self._server = self._loop.run_until_complete(asyncio.start_server(self._serve, "127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)

    def reset(self) -> None:
        self.round_trips = self.connections = self.requests = self.received_bytes = 0

    async def _serve(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        self.connections += 1
        depths = asyncio.Queue[int]()
        due = asyncio.Queue[tuple[float, int, bytes]]()

        async def frame(stream: asyncio.StreamReader) -> bytes:
            return (size := await stream.readexactly(4)) + await stream.readexactly(int.from_bytes(size))

        async def ask() -> None:
            while request := await frame(requests):
                self.requests += 1
                depths.put_nowait(self.round_trips + 1)
                broker.write(request)

        async def receive() -> None:
            while answer := await frame(answers):
                due.put_nowait((time.monotonic() + self._delay, await depths.get(), answer))

        async def deliver() -> None:
            while True:
                at, depth, answer = await due.get()
                await asyncio.sleep(at - time.monotonic())
                self.round_trips = max(self.round_trips, depth)
                self.received_bytes = self.received_bytes + len(answer)
                client.write(self.edit(answer))

        handshake = self.round_trips + 1
        with suppress(OSError, ExceptionGroup):
            await asyncio.sleep(self._delay)
            self.round_trips = max(self.round_trips, handshake)
            answers, broker = await asyncio.open_connection(*self.target.split(":"))
            try:
                async with asyncio.TaskGroup() as tasks:
                    for work in (ask, receive, deliver):
                        tasks.create_task(work())
            finally:
                broker.close()
        client.close()

    async def _close(self) -> None:
        self._server.close()
        others = asyncio.all_tasks() - {asyncio.current_task()}
        for task in others:
            task.cancel()
        await asyncio.gather(*others, return_exceptions=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        asyncio.run_coroutine_threadsafe(self._close(), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


@contextmanager
def distant_broker(delay_seconds: float = 0) -> Iterator[tuple[headwater.Broker, Relay]]:
    """Yields a broker, and the relay whose address it advertises. Clients that get the broker itself bypass it."""
    with (
        Relay(delay_seconds) as relay,
        headwater.Broker(config={"advertised.listeners": f"PLAINTEXT://{relay.address}", **_OVER_TCP}) as broker,
    ):
        relay.target = str(broker.bootstrap_servers)
        yield broker, relay
