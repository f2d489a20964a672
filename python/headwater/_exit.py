"""Delivers the records of open producers when the process ends, or warns that they are lost.

A process ends normally in three ways, and only the first runs `atexit` handlers:

- The interpreter exits.
- A forked child calls `os._exit`, as the workers of multiprocessing, Celery, RQ and `socketserver` do.
- multiprocessing sends SIGTERM to a daemonic child, at the end of a `with Pool()` block or of the parent.
"""

from __future__ import annotations

import atexit
import contextlib
import functools
import os
import sys
import weakref
from collections.abc import Callable
from typing import Any, NoReturn, Protocol

from headwater import _headwater


class _Closeable(Protocol):
    def close(self) -> None: ...


close_at_exit: weakref.WeakSet[_Closeable] = weakref.WeakSet()
"""Objects to close after the records were delivered."""


def watch() -> None:
    """Prepares the end of this process. Every new producer calls this."""
    if not hasattr(os._exit, "delivers_records"):
        _wrap_os_exit()
    if getattr(_child_process(), "daemon", False):
        _headwater.deliver_on_sigterm()


def _child_process() -> Any:
    """Returns this process if multiprocessing has started it, otherwise None."""
    process = sys.modules.get("multiprocessing.process")
    return process.current_process() if process and process.parent_process() else None


def _wrap_os_exit() -> None:
    # Python has no hook for `os._exit`, and each library that forks has its own, or none.
    exit_now: Callable[[int], NoReturn] = os._exit

    @functools.wraps(exit_now)
    def deliver_and_exit(status: int) -> NoReturn:
        try:
            # Any other status is a program that wants to stop at once, and says that it has failed.
            if status == 0 or _child_process():
                _deliver()
        finally:
            exit_now(status)

    vars(deliver_and_exit)["delivers_records"] = True
    os._exit = deliver_and_exit


def _deliver() -> None:
    _headwater.deliver_at_exit()
    for closeable in list(close_at_exit):
        closeable.close()
    with contextlib.suppress(AttributeError, OSError, ValueError):
        sys.stderr.flush()


class _AfterAllHandlers:
    """Runs when `atexit` releases its handlers, after the last one. Any of them may still send records."""

    def __del__(self) -> None:
        _deliver()


atexit.register(id, _AfterAllHandlers())
