"""Derives the methods of an asyncio client from those of its native class, so that each signature is written once."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Coroutine
from types import TracebackType
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, TypeVar

from headwater.aio._loop import run
from headwater.errors import MisuseError

if TYPE_CHECKING:
    from typing import Self

P = ParamSpec("P")
T = TypeVar("T")


def awaited(
    native: Callable[Concatenate[Any, P], T], instead: Callable[..., Coroutine[Any, Any, Any]] | None = None
) -> Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]:
    """Returns a coroutine method with the signature of `native`. It runs `native`, or the given method `instead`."""

    async def method(self: Client, /, *args: P.args, **keywords: P.kwargs) -> Any:
        return await run(native(self._native, *args, **keywords))

    return functools.wraps(native)(instead or method)


def immediate(
    native: Callable[Concatenate[Any, P], T], instead: Callable[..., Any] | None = None
) -> Callable[Concatenate[Any, P], T]:
    """Like `awaited`, for a method that never waits."""

    def method(self: Client, /, *args: P.args, **keywords: P.kwargs) -> T:
        return native(self._native, *args, **keywords)

    return functools.wraps(native)(instead or method)


def documented_by(native: type) -> Callable[[T], T]:
    """Gives a method, or the function of a property, the docstring of the native one."""

    def document(function: Any) -> Any:
        function.__doc__ = getattr(native, function.__name__).__doc__
        return function

    return document


def serializers(**given: object) -> dict[str, Any]:
    """Returns the serializers that are set. They must be plain functions, because nothing awaits their results."""
    for name, function in given.items():
        if inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(type(function).__call__):
            raise MisuseError(f"`{name}` must not be a coroutine function", hint="await it in your own code")
    return {name: function for name, function in given.items() if function is not None}


class Client:
    """Wraps a native client on which `_use_asyncio` was called."""

    _native: Any

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        # A coroutine that the garbage collector closes cannot wait. The client closes when it is dropped.
        if kind is not GeneratorExit or can_wait(traceback):
            await self._exit(kind)

    async def _exit(self, kind: type[BaseException] | None) -> None:
        await run(self._native.__exit__(kind))

    if not TYPE_CHECKING:

        def __enter__(self):
            raise MisuseError(f"`aio.{type(self).__name__}` does not support `with`", hint="use `async with`")

        def __exit__(self, *_):
            """Python calls `__enter__` only if this exists."""

    def __repr__(self) -> str:
        return f"aio.{self._native!r}"


def can_wait(traceback: TracebackType | None) -> bool:
    """Returns whether a `GeneratorExit` is in an asynchronous generator, which unlike a coroutine may still await."""
    return traceback is not None and bool(traceback.tb_frame.f_code.co_flags & inspect.CO_ASYNC_GENERATOR)
