"""The thread that does the work of a job, a pipeline or an exporter.

There is one way to recover: after a temporary error, the worker waits and calls `attempt` again, which starts from the
stored position. A retry is therefore the same as a restart of the process.
"""

from __future__ import annotations

import atexit
import logging
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable

from headwater._display import notebook
from headwater._process.user_warnings import for_caller
from headwater._runtime.waits import Stopped, Waits
from headwater.errors import HeadwaterError

BACKOFF_SECONDS_MIN = 0.2
BACKOFF_SECONDS_MAX = 30.0
_EXIT_SECONDS_MAX = 15


class Goal:
    """A request to catch up. A worker first takes its open goals, then looks up the end of its input."""

    def __init__(self) -> None:
        self.reached = threading.Event()

    @property
    def is_reached(self) -> bool:
        return self.reached.is_set()

    @is_reached.setter
    def is_reached(self, is_reached: bool) -> None:
        if is_reached:
            self.reached.set()


def is_temporary(error: BaseException) -> bool:
    """Returns whether waiting may fix `error`."""
    return isinstance(error, TimeoutError | ConnectionError) or (isinstance(error, HeadwaterError) and error.retriable)


def backoff_seconds(earlier_failures: int) -> float:
    """Returns the pause after a failure. It doubles with each earlier one in a row, up to a limit."""
    return min(BACKOFF_SECONDS_MIN * 2.0 ** min(earlier_failures, 16), BACKOFF_SECONDS_MAX)


class Worker(ABC):
    """Runs `attempt` in a thread until `stop` is called or an error is not temporary. It can be started only once.

    Attributes:
        retries: the limit for failed attempts in a row; None for no limit.
        is_following: False if `catch_up` has started the worker, and will stop it.
        state: "starting", "running", "retrying", "stopped" or "failed".
        error: what has ended the thread.
        goals: the requests of callers that wait in `catch_up`.
    """

    def __init__(
        self, name: str, log: logging.Logger, *, retries: int | None = None, redact: Callable[[str], str] = str
    ) -> None:
        self.name = name
        self.log = log
        self.retries = retries
        self.stopping = threading.Event()
        self.ended = threading.Event()
        self.waits = Waits(name, log, self.stopping, redact)
        self.is_following = True
        self.state = "starting"
        self.error: BaseException | None = None
        self.goals: list[Goal] = []
        # Whether a caller is waiting who will raise `error`, so that it need not be logged.
        self.is_watched = False
        self._failures = 0
        self._wake = threading.Condition()

    @abstractmethod
    def attempt(self) -> None:
        """Starts from the stored position, and works until `stopping` is set. An earlier return starts it again."""

    def is_temporary(self, error: Exception) -> bool:
        return is_temporary(error)

    def describe(self, error: BaseException) -> str:
        """Returns the text of an error for the log."""
        return str(error)

    def on_retry(self, error: Exception) -> None:  # noqa: B027
        """Runs before the wait for the next attempt."""

    def close(self) -> None:  # noqa: B027
        """Runs at the end of the thread, when `error` is known."""

    def start(self) -> None:
        atexit.register(self._stop_at_exit)
        threading.Thread(target=for_caller(self._run), name=f"headwater-{self.name}", daemon=True).start()
        threading.Thread(target=self.waits.watch, args=[self.ended], daemon=True).start()

    def stop(self) -> None:
        """Asks the thread to end after its current commit, and returns at once."""
        with self._wake:
            self.stopping.set()
            self._wake.notify_all()

    def abandon(self) -> None:
        """Lets the process exit without waiting for the thread."""
        atexit.unregister(self._stop_at_exit)

    def request(self, goal: Goal) -> None:
        with self._wake:
            self.goals.append(goal)
            self._wake.notify_all()

    def open_goals(self) -> list[Goal]:
        return [goal for goal in list(self.goals) if not goal.is_reached]

    def succeeded(self) -> None:
        """Records progress, so that the next failure counts as the first."""
        self.state = "running"
        self._failures = 0

    def pause(self, seconds: float) -> None:
        """Sleeps, but wakes up for `stop` and for a goal."""
        with self._wake:
            self._wake.wait_for(lambda: self.stopping.is_set() or self.open_goals(), seconds)

    def _run(self) -> None:
        self.waits.attach()
        for step in (self._retry, self.close):
            try:
                with notebook.quiet(only_progress=True):
                    step()
            except Stopped:
                pass
            except BaseException as error:
                # This includes `sys.exit` in the user's code, which would end the thread without a trace.
                self.error = self.error or error
        if self.error and not self.is_watched:
            self.log.error("%s: failed: %s", self.name, self.describe(self.error))
        self.state = "failed" if self.error else "stopped"
        self.abandon()
        self.ended.set()

    def _retry(self) -> None:
        while not self.stopping.is_set():
            try:
                self.attempt()
            except Exception as error:
                if not self.is_temporary(error) or (self.retries is not None and self._failures >= self.retries):
                    raise
                pause = backoff_seconds(self._failures)
                self._failures += 1
                self.state = "retrying"
                self.on_retry(error)
                self.log.warning("%s: retrying in %.1f s: %s", self.name, pause, self.describe(error))
                self.stopping.wait(pause)

    def _stop_at_exit(self) -> None:
        self.stop()
        self.ended.wait(_EXIT_SECONDS_MAX)
