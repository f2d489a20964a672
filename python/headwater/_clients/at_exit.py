"""Delivers the records of open producers when the process ends, or makes its exit status fail.

A process ends normally in three ways, and only the first runs `atexit` handlers:

- The interpreter exits.
- A forked child calls `os._exit`, as the workers of multiprocessing, Celery, RQ and `socketserver` do.
- multiprocessing sends SIGTERM to a daemonic child, at the end of a `with Pool()` block or of the parent. On
  Windows it kills the child instead, which nothing can notice.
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

from headwater._headwater import deliver_at_exit, deliver_on_sigterm, exit_status, forget_losses


class _Closeable(Protocol):
    def close(self) -> None: ...


close_at_exit: weakref.WeakSet[_Closeable] = weakref.WeakSet()
"""Objects to close after the records were delivered."""

senders: dict[object, Callable[[], None]] = {}
"""Work that still has records to send, each with the function that finishes it or reports its loss."""

if sys.platform != "win32":
    os.register_at_fork(after_in_child=senders.clear)


def finish_senders() -> None:
    for sender, finish in senders.copy().items():
        senders.pop(sender, None)
        finish()


def keep_exit_status() -> None:
    """Lets the senders and the losses so far leave the exit status alone."""
    senders.clear()
    forget_losses()


def watch() -> None:
    """Installs the hooks that deliver records when this process ends. Every new producer calls this."""
    if not hasattr(os._exit, "delivers_records"):
        _wrap_os_exit()
    if getattr(_child_process(), "daemon", False):
        deliver_on_sigterm()


def _child_process() -> Any:
    """Returns this process if multiprocessing has started it, otherwise None."""
    process = sys.modules.get("multiprocessing.process")
    return process.current_process() if process and process.parent_process() else None


def _wrap_os_exit() -> None:
    # Replace `os._exit`, because Python has no hook for it, and the libraries that fork have no common one.
    exit_now: Callable[[int], NoReturn] = os._exit

    @functools.wraps(exit_now)
    def deliver_and_exit(status: int) -> NoReturn:
        try:
            # A status other than 0 asks for an immediate exit, except in a child of multiprocessing.
            if status == 0 or _child_process():
                _deliver()
                status = exit_status(status)
        finally:
            exit_now(status)

    vars(deliver_and_exit)["delivers_records"] = True
    os._exit = deliver_and_exit


def _deliver() -> None:
    finish_senders()
    deliver_at_exit()
    for closeable in list(close_at_exit):
        closeable.close()
    with contextlib.suppress(AttributeError, OSError, ValueError):
        sys.stderr.flush()


class _AfterAllHandlers:
    """Delivers records when `atexit` drops this object. That is after all handlers, which may still send records."""

    def __del__(self) -> None:
        _deliver()


# The handler does nothing. It only keeps the object alive until `atexit` drops its handlers.
atexit.register(id, _AfterAllHandlers())
