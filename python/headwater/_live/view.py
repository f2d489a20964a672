"""`LiveView`, an output of a cell that a background thread redraws, and the parts that it shares with `Replay`."""

from __future__ import annotations

import atexit
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple, Self

from headwater._clients import at_exit
from headwater._display import html, notebook
from headwater._headwater import never_wait_for_own_records, set_stop_check
from headwater._live import status
from headwater._live.outputs import Bundle, MarimoOutput, Output, open_output
from headwater._process.user_warnings import for_caller
from headwater._runtime.waits import Stopped
from headwater._terminal import printable
from headwater.errors import ClosedError

# How long `stop` waits for a refresh that has begun.
STOP_SECONDS = 2.0
# The timeout of a view's requests. An outage should be visible, and not block the view for a minute.
TIMEOUT_MS = 3000
# How often an idle view renews its status line, and for how long the page then shows "live".
BEAT_SECONDS = 1.0
LIVE_SECONDS = 5

_running: set[BackgroundThread] = set()


class Picture(NamedTuple):
    """What a view shows, as HTML and as text. `other` has the MIME types of a chart that needs more than HTML."""

    html: str
    text: str
    other: Bundle | None = None


class BackgroundThread:
    """A daemon thread that can be stopped, and that is stopped before the interpreter exits."""

    def __init__(self) -> None:
        self.stopping = threading.Event()
        # Used instead of `Thread.join`: after Ctrl-C in that, Python 3.11 considers the thread ended.
        self.ended = threading.Event()
        self._thread: threading.Thread | None = None

    @property
    def has_started(self) -> bool:
        return self._thread is not None

    @property
    def is_running(self) -> bool:
        return self.has_started and not self.stopping.is_set()

    def start(self, work: Callable[[], None], check_stop: Callable[[], None], clean_up: Callable[[], None]) -> None:
        """Runs `work` and then `clean_up`. Each wait for the cluster calls `check_stop`, which may raise `Stopped`."""

        def run() -> None:
            set_stop_check(check_stop)
            never_wait_for_own_records()
            try:
                with suppress(Stopped):
                    work()
            finally:
                self.stopping.set()
                _running.discard(self)
                clean_up()
                self.ended.set()

        self._thread = threading.Thread(target=for_caller(run), name="headwater-view", daemon=True)
        _running.add(self)
        self._thread.start()

    def stop(self) -> None:
        """Asks the thread to end, and waits up to `STOP_SECONDS` for that."""
        self.stopping.set()
        if self.has_started and self._thread is not threading.current_thread():
            self.ended.wait(STOP_SECONDS)


class CellDisplay:
    """A picture and its status line below a notebook's cell. Outside a notebook, it only has a text form.

    Attributes:
        picture: what the next `update` shows.
        problem: an error to show in the status line; empty if there is none.
        final_status: the status once `stopping` is set.
        refresh_seconds: how long the last refresh took.
    """

    def __init__(self, stopping: threading.Event) -> None:
        self.picture = Picture("", "")
        self.problem = ""
        self.final_status = "■ stopped"
        self.refresh_seconds = 0.0
        self._stopping = stopping
        # The time in the status line, and how often it has changed.
        self._clock = ""
        self._beats = 0
        self._output: Output | None = None
        self._lock = threading.Lock()

    def open(self, stop: Callable[[], None]) -> bool:
        """Adds the display to the running cell, which calls `stop` when it runs again. False outside a notebook."""
        self._output = open_output(stop)
        self.show()
        return self._output is not None

    def show(self) -> None:
        """Adds the display to the running cell, unless it already appears there."""
        if self._output:
            with self._lock:
                self._output.show(self._parts())

    def update(self, *, is_last: bool = False) -> None:
        """Sends the current picture and status to the notebook."""
        if self._output:
            with self._lock:
                self._output.update(self._parts(), is_last=is_last)

    def for_marimo(self) -> tuple[str, str]:
        """Returns the MIME type and the content that marimo shows as the value of a cell."""
        if not isinstance(self._output, MarimoOutput):
            return "text/plain", self.text()
        self.show()
        return "text/html", self._output.html

    def text(self) -> str:
        return printable("\n".join(filter(None, [self.problem, self.picture.text])))

    def _parts(self) -> list[Bundle]:
        picture = self.picture.other or {"text/html": html.block(self.picture.html)}
        return [picture | {"text/plain": self.picture.text}, self._status()]

    def _status(self) -> Bundle:
        if self._stopping.is_set():
            return status.ended(self.final_status, self.problem)
        clock = time.strftime("%H:%M:%S")
        if clock != self._clock:
            self._clock = clock
            self._beats += 1
        # Nothing is sent during a refresh, so "live" must outlast the next one.
        live_seconds = LIVE_SECONDS + int(2 * self.refresh_seconds)
        return status.live(clock, self._beats, live_seconds, self.problem)


class LiveView:
    """A picture below a cell of Jupyter or marimo that keeps itself up to date, while you run other cells.

    Experimental: it may change in any release.

    It ends when you call `stop`, run its cell again or delete it, or close its `Broker` or the notebook's kernel. The
    last picture stays, also in the saved notebook. A line below the picture says whether it is live. If a refresh
    fails, that line shows the error, and the view keeps trying.

    Outside a notebook, nothing runs in the background: `refresh` draws the picture, and `print` shows it as text.
    As a context manager, it stops at the end of the block.
    """

    def __init__(
        self,
        draw: Callable[[], Picture],
        rest_min: float,
        close: Callable[[], object] = lambda: None,
        *,
        rest_factor: float = 4,
        is_due: Callable[[], bool] = lambda: True,
    ) -> None:
        # Between two refreshes, it pauses `rest_min` seconds, or `rest_factor` times as long as the last one took.
        self._draw = draw
        self._close = close
        self._is_due = is_due
        self._rest_min = rest_min
        self._rest_factor = rest_factor
        self._refresh_lock = threading.RLock()
        self._thread = BackgroundThread()
        self._stopping = self._thread.stopping
        self._display = CellDisplay(self._stopping)

    def _start(self) -> Self:
        """Draws the first picture, whose error the caller gets. In a notebook, it then starts the thread."""
        try:
            self.refresh()
            is_in_notebook = self._display.open(self.stop)
        except BaseException:
            self._close()
            raise
        if is_in_notebook:
            self._thread.start(self._run, self._check_stop, self._finish)
        return self

    @property
    def is_running(self) -> bool:
        """Whether it still refreshes in the background."""
        return self._thread.is_running

    def refresh(self) -> None:
        """Draws the picture now, and raises the error if that fails."""
        with self._refresh_lock, notebook.quiet():
            began = time.monotonic()
            self._display.picture = self._draw()
            self._display.problem = ""
            self._display.refresh_seconds = time.monotonic() - began
            self._display.update()

    def stop(self) -> None:
        """Ends the view, and leaves its last picture. Further calls do nothing."""
        self._thread.stop()
        if not self._thread.has_started:
            self._close()
        self._display.update()

    def _run(self) -> None:
        refresh_seconds = 0.0
        while self._wait(self._pause_after(refresh_seconds)):
            began = time.monotonic()
            try:
                if self._display.problem or self._is_due():
                    self.refresh()
            except ClosedError as error:
                # Closing the broker is the usual end of a notebook.
                self._display.problem = ""
                self._display.final_status = f"■ {error.message}"
                return
            except Exception as error:
                self._display.problem = f"{type(error).__name__}: {error}"
            refresh_seconds = time.monotonic() - began
            self._display.update()

    def _finish(self) -> None:
        self._display.update(is_last=True)
        self._close()

    def _wait(self, seconds: float) -> bool:
        """Pauses, and keeps the status up to date. Returns False if the view was stopped."""
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > BEAT_SECONDS:
            if self._stopping.wait(BEAT_SECONDS):
                return False
            self._display.update()
        return not self._stopping.wait(left)

    def _pause_after(self, refresh_seconds: float) -> float:
        # After an error, most of the time was a timeout, and the user waits for the recovery.
        if self._display.problem:
            return self._rest_min
        return max(self._rest_min, self._rest_factor * refresh_seconds)

    def _check_stop(self) -> None:
        if self._stopping.is_set():
            raise Stopped

    def _ipython_display_(self) -> None:
        """Shows the view once in each run of a cell, so that it does not appear again as the value of that cell."""
        self._display.show()

    def _mime_(self) -> tuple[str, str]:
        """marimo calls this for the value of a cell."""
        return self._display.for_marimo()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def __repr__(self) -> str:
        return self._display.text()


@atexit.register
def _stop_all() -> None:
    """A thread that is inside DuckDB or Arrow when the interpreter ends can crash the process."""
    at_exit.finish_senders()
    threads = list(_running)
    for thread in threads:
        thread.stopping.set()
    for thread in threads:
        thread.stop()
