"""Reports what a worker is waiting for, and interrupts the wait when it stops.

A thread that is blocked in a database driver can do neither. So it marks each blocking call with `waiting`, and a
second thread watches the marks. A thread that must keep polling while it waits calls `Waits.note` instead.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TypeVar

from headwater._headwater import never_wait_for_own_records, set_stop_check
from headwater._process.user_warnings import for_caller

# A shorter wait is normal, and is not logged.
SILENT_SECONDS_MAX = 2.0
# The same for a consumer group. A broker delays its first rebalance by 3 seconds.
GROUP_SILENT_SECONDS_MAX = 5.0
_DESCRIBE_SECONDS = 0.5
_WATCH_SECONDS = 0.25
_POLL_SECONDS = 0.05
T = TypeVar("T")

# What a loop waits for, or a function that finds this out; "" if it makes progress.
Obstacle = str | Callable[[], str]


class Stopped(BaseException):
    """Ends an attempt from inside a wait, after `stop`. Like `KeyboardInterrupt`, it passes `except Exception`."""


@dataclass
class _Wait:
    what: str
    cancel: Callable[[], object] | None
    report_at: float
    is_cancelled: bool = False


class Waits:
    """The waits of one thread, the outermost first."""

    def __init__(
        self,
        name: str,
        log: logging.Logger,
        stopping: threading.Event | None = None,
        redact: Callable[[str], str] = str,
    ) -> None:
        self._log = log
        self._name = name
        self.stopping = stopping or threading.Event()
        self._redact = redact
        self.open: list[_Wait] = []
        self.stop_check: Callable[[], None] | None = None
        self._noted = self._logged = ""
        self._progressed_at = self._noted_at = time.monotonic()

    def attach(self) -> None:
        """Collects the waits of the calling thread from now on, which works in the background."""
        _current.set(self)
        never_wait_for_own_records()

    def _long(self) -> list[_Wait]:
        return [wait for wait in list(self.open) if time.monotonic() >= wait.report_at]

    def blocking_call(self) -> str | None:
        """Returns what a marked call has been waiting for unusually long, or None."""
        return next((self._redact(wait.what) for wait in self._long()), None)

    def describe(self) -> str | None:
        """Returns what the thread has been waiting for unusually long, or None."""
        return self.blocking_call() or self._noted or None

    def note(self, obstacle: Obstacle) -> None:
        """Reports a wait that does not block, and logs it once if it is long. Call this in each round of a loop."""
        now = time.monotonic()
        if not obstacle:
            self._noted = self._logged = ""
            self._progressed_at = self._noted_at = now
        elif now >= self._noted_at + _DESCRIBE_SECONDS:
            self._noted = self._redact(obstacle() if callable(obstacle) else obstacle)
            self._noted_at = now
            if now >= self._progressed_at + GROUP_SILENT_SECONDS_MAX and self._noted != self._logged:
                self._logged = self._noted
                self._log.warning("%s: waiting for %s", self._name, self._noted)

    def watch(self, ended: threading.Event) -> None:
        """Logs long waits until `ended` is set, and cancels them once `stopping` is set."""
        what = None
        while not ended.wait(_WATCH_SECONDS):
            logged = what
            what = self.blocking_call()
            if what not in (None, logged):
                self._log.warning("%s: waiting for %s", self._name, what)
            if self.stopping.is_set():
                self.cancel()

    def cancel(self) -> None:
        for wait in self._long():
            if wait.cancel:
                wait.is_cancelled = True
                # The call may have ended just now, and closed its connection.
                with suppress(Exception):
                    wait.cancel()


_current: ContextVar[Waits] = ContextVar("waits")


def _waits() -> Waits:
    return _current.get(None) or Waits("", logging.getLogger("headwater"))


@contextmanager
def waiting(what: str, cancel: Callable[[], object] | None = None, after: float | None = None) -> Iterator[None]:
    """Marks a call that may block. `cancel` is called from another thread, and makes the call fail.

    `after` is the number of seconds that are still normal for this call.
    """
    waits = _waits()
    report_at = time.monotonic() + (after or SILENT_SECONDS_MAX)
    wait = _Wait(what, cancel, report_at)
    waits.open.append(wait)
    try:
        yield
    except Exception:
        if wait.is_cancelled:
            raise Stopped from None
        raise
    finally:
        waits.open.pop()


def sleep(seconds: float) -> None:
    """Sleeps, but ends the attempt if the worker stops."""
    if _waits().stopping.wait(seconds):
        raise Stopped


@contextmanager
def interruptible(*, only_long_waits: bool = False) -> Iterator[None]:
    """Makes scans and the calls of our clients end the attempt if the worker stops.

    With `only_long_waits`, a call is only ended inside a reported wait, so a commit of normal length finishes.
    """
    waits = _waits()

    def check() -> None:
        if waits.stopping.is_set() and (not only_long_waits or waits.blocking_call()):
            raise Stopped

    outer = waits.stop_check
    waits.stop_check = check
    set_stop_check(check)
    try:
        yield
    finally:
        waits.stop_check = outer
        set_stop_check(outer)


def wait_while(is_blocked: Callable[[], object], what: str) -> None:
    with waiting(what):
        while is_blocked():
            sleep(_POLL_SECONDS)


def watched(name: str, action: Callable[[], T], log: logging.Logger) -> T:
    """Runs `action` in another thread, so that the calling one can report its waits and receive Ctrl-C."""
    waits = Waits(name, log)
    ended = threading.Event()
    results: list[T] = []
    errors: list[BaseException] = []

    def run() -> None:
        waits.attach()
        try:
            results.append(action())
        except BaseException as error:
            errors.append(error)
        ended.set()

    threading.Thread(target=for_caller(run), name=f"headwater-{name}", daemon=True).start()
    try:
        waits.watch(ended)
    finally:
        waits.stopping.set()
        waits.cancel()
    if errors:
        raise errors[0]
    return results[0]
