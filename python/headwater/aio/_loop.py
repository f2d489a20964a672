"""Runs the operations of the extension module on an event loop. `call.rs` describes the design."""

from __future__ import annotations

import asyncio
import itertools
import os
import socket
import weakref
from typing import Any

from headwater._headwater import Operation, Wakeups
from headwater._process.platforms import read_in_loop

_numbers = itertools.count()
_by_loop: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, _Waiting] = weakref.WeakKeyDictionary()


class _Waiting:
    """The suspended operations of one event loop, by number."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        reader, writer = socket.socketpair()
        self.wakeups = Wakeups(writer)
        self.operations: dict[int, tuple[Operation, asyncio.Future[None]]] = {}
        weakref.finalize(self, reader.close).atexit = False
        # Weak, because a thread may wait for the socket until this object is dropped.
        wake = weakref.WeakMethod(self._wake)
        process = os.getpid()

        def read() -> bytes:
            if os.getpid() != process:
                raise RuntimeError("this event loop was created before the process forked; create a new one here")
            return reader.recv(1)

        def receive(_: bytes) -> None:
            if method := wake():
                method()

        read_in_loop(loop, reader, read, receive)

    def _wake(self) -> None:
        for number in self.wakeups.drain():
            _, woken = self.operations.get(number, (None, None))
            if woken is not None and not woken.done():
                woken.set_result(None)


def _forget_closed_loops() -> None:
    """Cancels the operations that will never continue, because other calls of their clients may wait for them."""
    for reference in _by_loop.keyrefs():
        loop = reference()
        if loop is None or not loop.is_closed():
            continue
        if waiting := _by_loop.pop(loop, None):
            for operation, _ in list(waiting.operations.values()):
                operation.cancel()


async def run(operation: Any) -> Any:
    """Returns the result of a native method, which is either an `Operation` or already the result."""
    if type(operation) is not Operation:
        return operation
    loop = asyncio.get_running_loop()
    number = next(_numbers)
    if len(_by_loop) > 1 or loop not in _by_loop:
        _forget_closed_loops()
    waiting = _by_loop.get(loop) or _by_loop.setdefault(loop, _Waiting(loop))
    try:
        while (result := operation.step(waiting.wakeups, number)) is operation:
            woken = loop.create_future()
            waiting.operations[number] = operation, woken
            await woken
        return result
    finally:
        waiting.operations.pop(number, None)
        # Cancel it explicitly, because a traceback would otherwise keep the operation alive, with its locks.
        operation.cancel()


async def run_after_effect(operation: Any) -> None:
    """Runs the last wait of a call that has already had its effect, and so must not raise `CancelledError`.

    A cancellation ends the wait, and is repeated at the task's next one, as if it had arrived a little later.
    """
    task = asyncio.current_task()
    if task is None:
        return
    requests = task.cancelling()
    try:
        await run(operation)
    except asyncio.CancelledError as error:
        task.get_loop().call_soon(_cancel_again, task, requests, error.args)


def _cancel_again(task: asyncio.Task[Any], earlier_requests: int, message: tuple[Any, ...]) -> None:
    # A block such as that of `asyncio.timeout` withdraws its request when it ends.
    if not task.done() and task.cancelling() > earlier_requests:
        task.uncancel()
        task.cancel(*message)
