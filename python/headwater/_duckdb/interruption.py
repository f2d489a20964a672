"""Lets Ctrl-C end a statement of DuckDB.

DuckDB checks for signals itself, but it can miss one, turn one that arrives in our code into an error of the query, or
return while its tasks keep running. So a statement runs in a thread, which gets no signals. The calling thread only
waits, and passes an interruption on to DuckDB and to our scans.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextvars import copy_context
from typing import TYPE_CHECKING, TypeVar

from headwater._display import status_line
from headwater._headwater import set_stop_check
from headwater._process.user_warnings import for_caller

if TYPE_CHECKING:
    import duckdb

T = TypeVar("T")
_INTERRUPT_SECONDS = 0.05


class Interruption:
    def __init__(self) -> None:
        self._is_requested = False

    def watch(self) -> None:
        """Makes the scans of the current thread end at an interruption."""
        set_stop_check(self._check)

    def _check(self) -> None:
        if self._is_requested:
            raise KeyboardInterrupt

    def run(self, work: Callable[[], T], connection: duckdb.DuckDBPyConnection) -> T:
        """Returns the result of `work`. The exception of a signal handler is raised once `work` has ended."""
        outcome: Future[T] = Future()
        arguments = for_caller(self._complete), outcome, work
        try:
            threading.Thread(target=copy_context().run, args=arguments, name="headwater-sql", daemon=True).start()
            # Polars installs a signal handler that restarts system calls, so a wait without a timeout would not end.
            with status_line.task("running the query") as show_progress:
                while not wait([outcome], _INTERRUPT_SECONDS).done:
                    show_progress()
            return outcome.result()
        finally:
            # Repeated, because interrupting DuckDB between two of its calls has no effect.
            while not (outcome.done() or outcome.cancel()):
                self._is_requested = True
                connection.interrupt()
                wait([outcome], _INTERRUPT_SECONDS)
            # The traceback of an error refers to this frame, and the cycle would keep the connection alive.
            del outcome, arguments

    def _complete(self, outcome: Future[T], work: Callable[[], T]) -> None:
        if outcome.set_running_or_notify_cancel():
            self.watch()
            try:
                outcome.set_result(work())
            except BaseException as error:
                outcome.set_exception(error)
                del outcome
