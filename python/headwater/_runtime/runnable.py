"""The four ways to run a job, pipelines or an exporter: `catch_up`, `run`, `start` and `stop`.

The work always happens in the threads of `worker.py`. The caller's thread only waits and shows progress, so Ctrl-C
never interrupts a commit.
"""

from __future__ import annotations

import math
import signal
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Generic, TypeVar

from headwater._arguments.durations import Duration, seconds
from headwater._display.status_line import Display, R
from headwater._runtime.waits import SILENT_SECONDS_MAX
from headwater._runtime.worker import Goal, Worker
from headwater.errors import ClosedError, DataLossError, TimedOutError

if TYPE_CHECKING:
    from typing import Self

W = TypeVar("W", bound=Worker)

# With the backoff of a worker, these take about a minute.
_CATCH_UP_RETRIES = 8
_POLL_SECONDS = 0.01
_DISPLAY_SECONDS = 0.1


class Runnable(ABC, Generic[W, R]):
    """Work that continues from a stored position. It can be run again after it has stopped or failed."""

    def __init__(self, label: str) -> None:
        self._label = label
        self._workers: Sequence[W] = ()
        self._starting = threading.Lock()

    @abstractmethod
    def _create_workers(self) -> Sequence[W]:
        """Checks the arguments, and returns new workers in the order in which they catch up."""

    @property
    @abstractmethod
    def progress(self) -> R:
        """The progress of the current or last run."""

    def _wait_for_own_records(self) -> None:
        """Waits for the records that this process has produced to the input. The workers do not do that."""

    def _failure(self, failed: Sequence[W]) -> BaseException | None:
        """Returns the error to raise for the workers that have one."""
        return failed[0].error

    def catch_up(self, *, timeout: Duration | None = None, progress: bool | Callable[[R], object] = True) -> R:
        """Processes the data that exists now, and returns the progress.

        After `start`, the work continues in the background. Otherwise it stops, and an outage is retried 8 times.

        Args:
            timeout: how long to wait; default: no limit.
            progress: True shows the progress in terminals and notebooks. A function is called with it instead.

        Raises:
            TimedOutError: `timeout` has passed.
            ClosedError: another thread called `stop` first.
        """
        return self._catch_up(Goal, timeout, progress)

    def run(self, *, progress: bool | Callable[[R], object] = True) -> R:
        """Processes data as it arrives, until Ctrl-C, SIGTERM or `stop`. Outages are retried without a limit."""
        with self._display(progress) as display:
            try:
                with _interrupt_on_signals(), suppress(KeyboardInterrupt):
                    self._start(is_watched=True)
                    self._wait(lambda: not self._is_running, display)
            finally:
                self.stop()
        return self.progress

    def start(self) -> Self:
        """Works like `run`, but in the background, and returns this object. A `with` block calls `start` and `stop`.

        A failure is logged, and raised by the next call of `catch_up`, `run`, `start` or `stop`.
        """
        self._start(is_watched=False)
        return self

    def stop(self) -> R:
        """Waits for the current commit, stops, and returns the progress. Raises the error of a failed run, once."""
        self._halt()
        self._raise_failure()
        return self.progress

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._halt()
        if kind is None:
            self._raise_failure()

    @property
    def _is_running(self) -> bool:
        return any(not worker.ended.is_set() for worker in self._workers)

    def _start(self, *, is_watched: bool, is_following: bool = True) -> bool:
        """Returns False if the workers were already running."""
        with self._starting:
            if self._is_running and not all(worker.stopping.is_set() for worker in self._workers):
                return False
            self.stop()
            self._workers = self._create_workers()
            for worker in self._workers:
                # One of several workers logs its own error, because the caller only raises it when all have ended.
                worker.is_watched = is_watched and len(self._workers) == 1
                worker.is_following = is_following
                if not is_following and worker.retries is None:
                    worker.retries = _CATCH_UP_RETRIES
                worker.start()
            return True

    def _catch_up(
        self, new_goal: Callable[[], Goal], timeout: Duration | None, shown: bool | Callable[[R], object]
    ) -> R:
        deadline = math.inf if timeout is None else time.monotonic() + seconds("timeout", timeout)
        self._wait_for_own_records()
        with self._display(shown) as display:
            has_started = self._start(is_watched=True, is_following=False)
            try:
                reached = []
                for worker in self._workers:
                    reached.append(self._pursue(worker, new_goal(), deadline, display))
            finally:
                if has_started:
                    self._halt()
            self._raise_failure()
            if not all(reached):
                stopped = self._workers[reached.index(False)]
                raise ClosedError(f"`{stopped.name}` stopped before it had caught up")
        return self.progress

    def _pursue(self, worker: W, goal: Goal, deadline: float, display: Display[R]) -> bool:
        """Returns False if the worker has ended before it reached the goal."""
        worker.request(goal)
        try:
            self._wait(lambda: worker.ended.is_set() or time.monotonic() > deadline, display, goal.reached)
        finally:
            worker.goals.remove(goal)
        if not goal.is_reached and not worker.ended.is_set():
            raise TimedOutError(f"`{worker.name}` has not caught up within the timeout: {self.progress._line()}")
        return goal.is_reached

    def _wait(self, is_over: Callable[[], bool], display: Display[R], done: threading.Event | None = None) -> None:
        """Shows the progress until `is_over`, which is polled, or until `done` is set."""
        done = done or threading.Event()
        due = 0.0
        while not is_over():
            now = time.monotonic()
            if now >= due:
                due = now + _DISPLAY_SECONDS
                display.show(self.progress)
            if done.wait(_POLL_SECONDS):
                return

    @contextmanager
    def _display(self, requested: bool | Callable[[R], object]) -> Iterator[Display[R]]:
        display = Display(self._label, requested)
        succeeded = False
        try:
            yield display
            display.show(self.progress)
            succeeded = True
        finally:
            display.finish(succeeded=succeeded)

    def _halt(self) -> None:
        workers = self._workers
        for worker in workers:
            worker.stop()
            # If Ctrl-C ends the wait below, the exit of the process must not wait again.
            worker.abandon()
        for worker in workers:
            if not worker.ended.wait(SILENT_SECONDS_MAX):
                worker.log.warning("%s: waiting for the current step to finish; Ctrl-C ends the wait", worker.name)
                worker.ended.wait()

    def _raise_failure(self) -> None:
        failed = [worker for worker in self._workers if worker.ended.is_set() and worker.error]
        error = self._failure(failed) if failed else None
        for worker in failed:
            worker.error = None
        if error:
            if isinstance(error, DataLossError):
                # The message explains the loss, and the worker's stack would only distract from it.
                raise error.with_traceback(None)
            raise error


@contextmanager
def _interrupt_on_signals() -> Iterator[None]:
    """Makes both signals raise `KeyboardInterrupt`. A shell disables SIGINT for a command in the background."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    earlier = {}
    for number in (signal.SIGINT, signal.SIGTERM):
        earlier[number] = signal.signal(number, signal.default_int_handler)
    try:
        yield
    finally:
        for number, handler in earlier.items():
            signal.signal(number, signal.SIG_DFL if handler is None else handler)
