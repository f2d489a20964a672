"""`LiveView`: an output of a cell that a background thread redraws."""

from __future__ import annotations

import atexit
import threading
import time
import uuid
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple, Self

from headwater import _html, _notebook
from headwater._headwater import set_stop_check
from headwater._runtime.waits import Stopped
from headwater.errors import ClosedError

# How long `stop` waits for a refresh that has begun.
STOP_SECONDS = 2.0
# An outage should show, and not block a view for a minute.
TIMEOUT_MS = 3000

_running: set[LiveView] = set()


class Picture(NamedTuple):
    """What a view shows, as HTML and as text. `other` has the MIME types of a chart that needs more than HTML."""

    html: str
    text: str
    other: dict[str, Any] | None = None


class LiveView:
    """A picture below a notebook's cell that keeps itself up to date, while you run other cells.

    Experimental: it may change in any release.

    It ends when you call `stop`, run its cell again or delete it, or close the notebook's kernel. The last picture
    stays, also in the saved notebook. If a refresh fails, the picture shows the error, and the view keeps trying.

    Outside a notebook, nothing runs in the background: `refresh` draws the picture, and `print` shows it as text.
    As a context manager, it stops at the end of the block.
    """

    def __init__(
        self,
        draw: Callable[[], Picture],
        rest_min: float,
        close: Callable[[], object] = lambda: None,
        rest_factor: float = 4,
    ) -> None:
        # After a refresh, it rests at least `rest_factor` times as long as that took.
        self._draw, self._rest_min, self._close, self._rest_factor = draw, rest_min, close, rest_factor
        self._picture, self._problem, self._sent = Picture("", ""), "", dict[str, Any]()
        self._stopping, self._drawing = threading.Event(), threading.RLock()
        self._shell, self._display_id = _notebook.shell(), uuid.uuid4().hex
        self._thread: threading.Thread | None = None
        # After Ctrl-C in `Thread.join`, Python 3.11 takes the thread for ended.
        self._ended = threading.Event()
        self._cell, self._request = _current_cell(self._shell), None

    def _start(self, *, only_in_notebook: bool = True) -> Self:
        """Draws the first picture, whose error the caller gets, and then starts the thread."""
        try:
            with _notebook.quiet():
                self._picture = self._draw()
        except BaseException:
            self._close()
            raise
        self._ipython_display_()
        if self._shell or not only_in_notebook:
            self._thread = threading.Thread(target=self._run, name="headwater-view", daemon=True)
            _running.add(self)
            self._thread.start()
        if self._shell and _stop_views_of_cell not in self._shell.events.callbacks["pre_run_cell"]:
            self._shell.events.register("pre_run_cell", _stop_views_of_cell)
        return self

    @property
    def is_running(self) -> bool:
        """Whether it still refreshes in the background."""
        return self._thread is not None and not self._stopping.is_set()

    def refresh(self) -> None:
        """Draws the picture now, and raises the error if that fails."""
        with self._drawing, _notebook.quiet():
            self._picture, self._problem = self._draw(), ""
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
            while not self._stopping.wait(self._rest(took)):
                began = time.monotonic()
                try:
                    self.refresh()
                except Exception as error:
                    self._fail(error)
                took = time.monotonic() - began
        except Stopped:
            pass
        finally:
            self._stopping.set()
            _running.discard(self)
            self._update()
            self._close()
            self._ended.set()

    def _rest(self, took: float) -> float:
        # After an error, most of the time was a timeout, and the user waits for the recovery.
        return self._rest_min if self._problem else max(self._rest_min, self._rest_factor * took)

    def _fail(self, error: Exception) -> None:
        self._problem = f"{type(error).__name__}: {error}"
        if isinstance(error, ClosedError):
            self._stopping.set()
        self._update()

    def _check_stop(self) -> None:
        if self._stopping.is_set():
            raise Stopped

    def _status(self) -> str:
        return "■ stopped" if self._stopping.is_set() else "● live" if self._shell else ""

    def _bundle(self) -> dict[str, Any]:
        text = {"text/plain": str(self)}
        if self._picture.other and not self._problem:
            return self._picture.other | text
        problem = _html.problem(self._problem) if self._problem else ""
        status = f'<div style="font-size:80%;opacity:.7">{self._status()}</div>'
        return {"text/html": _html.block(f"{problem}{self._picture.html}{status}")} | text

    def _update(self) -> None:
        if self._shell and (bundle := self._bundle()) != self._sent:
            self._sent = bundle
            # The kernel may be shutting down.
            with suppress(Exception):
                self._shell.display_pub.publish(bundle, transient={"display_id": self._display_id}, update=True)

    def _ipython_display_(self) -> None:
        """Shows the view once in each run of a cell, so that it does not appear again as the value of that cell."""
        if self._shell is None:
            return
        if (request := self._shell.get_parent().get("header", {}).get("msg_id", "")) != self._request:
            self._request, self._sent = request, self._bundle()
            self._shell.display_pub.publish(self._sent, transient={"display_id": self._display_id})

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def __repr__(self) -> str:
        return "\n".join(filter(None, [self._problem, self._picture.text]))


def _current_cell(shell: Any) -> str | None:
    """Returns the id of the running cell, or its code if the front end sends no ids."""
    request = shell.get_parent() if shell else {}
    metadata = request.get("metadata") or {}
    found = metadata.get("cellId") or metadata.get("colab", {}).get("cell_id") or request.get("content", {}).get("code")
    return str(found) if found else None


def _stop_views_of_cell(*_: object) -> None:
    shell = _notebook.shell()
    cells = {_current_cell(shell), *(shell.get_parent().get("metadata") or {}).get("deletedCells", ())}
    for view in list(_running):
        if view._cell is not None and view._cell in cells:
            view.stop()


@atexit.register
def _stop_all() -> None:
    """A thread that is inside DuckDB or Arrow when the interpreter ends can crash the process."""
    views = list(_running)
    for view in views:
        view._stopping.set()
    for view in views:
        view.stop()
