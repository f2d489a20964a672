"""`LiveView`: an output of a cell that a background thread redraws."""

from __future__ import annotations

import atexit
import threading
import time
from collections.abc import Callable
from typing import NamedTuple, Self

from headwater import _html, _notebook
from headwater._headwater import set_stop_check
from headwater._live import status
from headwater._live.outputs import Bundle, MarimoOutput, Output, open_output
from headwater._runtime.waits import Stopped
from headwater.errors import ClosedError

# How long `stop` waits for a refresh that has begun.
STOP_SECONDS = 2.0
# An outage should show, and not block a view for a minute.
TIMEOUT_MS = 3000
# How often a resting view confirms that it is live, and for how long a page believes that.
BEAT_SECONDS = 1.0
LIVE_SECONDS = 5

_running: set[LiveView] = set()


class Picture(NamedTuple):
    """What a view shows, as HTML and as text. `other` has the MIME types of a chart that needs more than HTML."""

    html: str
    text: str
    other: Bundle | None = None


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
        # After a refresh, it rests at least `rest_factor` times as long as that took.
        self._rest_min, self._rest_factor = rest_min, rest_factor
        self._draw, self._close, self._is_due = draw, close, is_due
        self._picture = Picture("", "")
        self._problem = ""
        self._last_words = "■ stopped"
        # The seconds of the last refresh.
        self._took = 0.0
        # The time in the status line, and how often it has changed.
        self._clock, self._beats = "", 0
        self._output: Output | None = None
        self._thread: threading.Thread | None = None
        self._stopping = threading.Event()
        # After Ctrl-C in `Thread.join`, Python 3.11 takes the thread for ended.
        self._ended = threading.Event()
        self._drawing, self._sending = threading.RLock(), threading.Lock()

    def _start(self, *, only_in_notebook: bool = True) -> Self:
        """Draws the first picture, whose error the caller gets, and then starts the thread."""
        try:
            self.refresh()
            self._output = open_output(self.stop)
            self._ipython_display_()
        except BaseException:
            self._close()
            raise
        if self._output or not only_in_notebook:
            self._thread = threading.Thread(target=self._run, name="headwater-view", daemon=True)
            _running.add(self)
            self._thread.start()
        return self

    @property
    def is_running(self) -> bool:
        """Whether it still refreshes in the background."""
        return self._thread is not None and not self._stopping.is_set()

    def refresh(self) -> None:
        """Draws the picture now, and raises the error if that fails."""
        with self._drawing, _notebook.quiet():
            began = time.monotonic()
            self._picture, self._problem = self._draw(), ""
            self._took = time.monotonic() - began
            self._update()

    def stop(self) -> None:
        """Ends the view, and leaves its last picture. Further calls do nothing."""
        self._stopping.set()
        if self._thread is None:
            self._close()
        elif self._thread is not threading.current_thread():
            self._ended.wait(STOP_SECONDS)
        self._update()

    def _run(self) -> None:
        set_stop_check(self._check_stop)
        try:
            took = 0.0
            while self._wait(self._rest(took)):
                began = time.monotonic()
                try:
                    if self._problem or self._is_due():
                        self.refresh()
                except Exception as error:
                    self._fail(error)
                took = time.monotonic() - began
                self._update()
        except Stopped:
            pass
        finally:
            self._stopping.set()
            _running.discard(self)
            self._update(is_last=True)
            self._close()
            self._ended.set()

    def _wait(self, seconds: float) -> bool:
        """Rests, and keeps the status up to date. Returns False if the view was stopped."""
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > BEAT_SECONDS:
            if self._stopping.wait(BEAT_SECONDS):
                return False
            self._update()
        return not self._stopping.wait(left)

    def _rest(self, took: float) -> float:
        # After an error, most of the time was a timeout, and the user waits for the recovery.
        return self._rest_min if self._problem else max(self._rest_min, self._rest_factor * took)

    def _fail(self, error: Exception) -> None:
        if isinstance(error, ClosedError):
            # Closing the broker is the usual end of a notebook.
            self._problem, self._last_words = "", f"■ {error.message}"
            self._stopping.set()
        else:
            self._problem = f"{type(error).__name__}: {error}"

    def _check_stop(self) -> None:
        if self._stopping.is_set():
            raise Stopped

    def _parts(self) -> list[Bundle]:
        picture = self._picture.other or {"text/html": _html.block(self._picture.html)}
        return [picture | {"text/plain": self._picture.text}, self._status()]

    def _status(self) -> Bundle:
        if self._stopping.is_set():
            return status.ended(self._last_words, self._problem)
        if (clock := time.strftime("%H:%M:%S")) != self._clock:
            self._clock = clock
            self._beats += 1
        # Nothing is sent during a refresh.
        return status.live(clock, self._beats, LIVE_SECONDS + int(2 * self._took), self._problem)

    def _update(self, *, is_last: bool = False) -> None:
        if self._output:
            with self._sending:
                self._output.update(self._parts(), is_last=is_last)

    def _ipython_display_(self) -> None:
        """Shows the view once in each run of a cell, so that it does not appear again as the value of that cell."""
        if self._output:
            with self._sending:
                self._output.show(self._parts())

    def _mime_(self) -> tuple[str, str]:
        """marimo calls this for the value of a cell."""
        if not isinstance(self._output, MarimoOutput):
            return "text/plain", repr(self)
        self._ipython_display_()
        return "text/html", self._output.html

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def __repr__(self) -> str:
        return "\n".join(filter(None, [self._problem, self._picture.text]))


@atexit.register
def _stop_all() -> None:
    """A thread that is inside DuckDB or Arrow when the interpreter ends can crash the process."""
    views = list(_running)
    for view in views:
        view._stopping.set()
    for view in views:
        view.stop()
