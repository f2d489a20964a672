"""A result that arrives later."""

from __future__ import annotations

import asyncio
import functools
import logging
import threading
from collections.abc import Callable, Generator
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from headwater.kafka.errors import KafkaTimeoutError, RetriableError

if TYPE_CHECKING:
    from typing import Self

log = logging.getLogger(__name__)
T = TypeVar("T")


class Future(Generic[T]):
    """A result that arrives later: once `is_done`, it has a `value` or an `exception`.

    Callbacks run on the thread that sets the result, or immediately if it is already there.
    """

    __slots__ = ("_arrived", "_callbacks", "_lock", "_setter", "exception", "is_done", "value")

    error_on_callbacks = False
    """Whether an exception of a callback is raised where the result is set, in addition to being logged."""

    def __init__(self) -> None:
        self.is_done = False
        self.value: T | None = None
        self.exception: BaseException | None = None
        # Pairs of (callback, whether it is an errback).
        self._callbacks: list[tuple[Callable[..., object], bool]] = []
        self._lock = threading.Lock()
        # Created by the first `wait`: a program rarely waits for each result separately.
        self._arrived: threading.Event | None = None
        # The id of the thread that has set the result, while it runs the callbacks.
        self._setter: int | None = None

    def succeeded(self) -> bool:
        """Whether there is a value."""
        return self.is_done and self.exception is None

    def failed(self) -> bool:
        """Whether there is an exception."""
        return self.is_done and self.exception is not None

    def retriable(self) -> bool:
        """Whether it failed with an error that may not occur again."""
        return self.is_done and isinstance(self.exception, RetriableError)

    def success(self, value: T) -> Self:
        """Sets the value."""
        return self._set(value, None)

    def failure(self, e: BaseException | type[BaseException]) -> Self:
        """Sets the exception."""
        exception = e() if isinstance(e, type) else e
        if not isinstance(exception, BaseException):
            raise TypeError(f"failure() expects an exception, got {type(exception).__name__}")
        return self._set(None, exception)

    def _set(self, value: T | None, exception: BaseException | None) -> Self:
        with self._lock:
            self.value, self.exception, self.is_done = value, exception, True
            callbacks, self._callbacks = self._callbacks, []
            self._setter = threading.get_ident()
        try:
            for callback, is_errback in callbacks:
                self._run(callback, is_errback)
        finally:
            with self._lock:
                self._setter, arrived = None, self._arrived
            if arrived is not None:
                arrived.set()
        return self

    def _is_watched(self) -> bool:
        """Whether an errback or a waiting thread would learn of a failure."""
        return self._arrived is not None or any(is_errback for _, is_errback in self._callbacks)

    def _run(self, callback: Callable[..., object], is_errback: bool) -> None:
        try:
            if is_errback == self.failed():
                callback(self.exception if is_errback else self.value)
        except Exception:
            log.exception("a callback of a future failed")
            if self.error_on_callbacks:
                raise

    def _add(self, callback: Callable[..., object], is_errback: bool) -> Self:
        with self._lock:
            if not self.is_done:
                self._callbacks.append((callback, is_errback))
                return self
        self._run(callback, is_errback)
        return self

    def add_callback(self, f: Callable[..., object], *args: Any, **kwargs: Any) -> Self:
        """Calls `f(*args, value, **kwargs)` when the value arrives."""
        return self._add(functools.partial(f, *args, **kwargs), is_errback=False)

    def add_errback(self, f: Callable[..., object], *args: Any, **kwargs: Any) -> Self:
        """Calls `f(*args, exception, **kwargs)` when the exception arrives."""
        return self._add(functools.partial(f, *args, **kwargs), is_errback=True)

    def add_both(self, f: Callable[..., object], *args: Any, **kwargs: Any) -> Self:
        """Calls `f` with the value or the exception, whichever arrives."""
        return self.add_callback(f, *args, **kwargs).add_errback(f, *args, **kwargs)

    def chain(self, future: Future[T]) -> Self:
        """Passes the value or the exception on to another future."""
        return self.add_callback(future.success).add_errback(future.failure)

    def wait(self, timeout: float | None = None) -> bool:
        """Waits up to `timeout` seconds (None: without a limit) for the result and its callbacks.

        Returns whether they have arrived and run. Inside one of these callbacks, it returns True at once.
        """
        with self._lock:
            if self.is_done and self._setter in (None, threading.get_ident()):
                return True
            self._arrived = self._arrived or threading.Event()
        return self._arrived.wait(timeout)

    def get(self, timeout: float | None = None) -> T:
        """Waits for the value or the exception; raises `KafkaTimeoutError` after `timeout` seconds."""
        if not self.wait(timeout) and not self.is_done:
            raise KafkaTimeoutError(f"there is no result after {timeout} s")
        if self.exception is not None:
            raise self.exception
        return self.value  # type: ignore[return-value]  # None only where T allows it

    def __await__(self) -> Generator[Any, None, T]:
        if not self.is_done:
            loop, arrived = asyncio.get_running_loop(), asyncio.Event()
            self.add_both(lambda _: loop.call_soon_threadsafe(arrived.set))
            yield from arrived.wait().__await__()
        return self.get(0)
