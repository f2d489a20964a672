"""Shows the progress of long calls in a terminal or a notebook."""

from __future__ import annotations

import importlib
import sys
import time
from collections.abc import Callable
from typing import Any, Generic, Protocol, TypeVar

from headwater._display import html, notebook, status_line
from headwater.errors import MisuseError


class Report(Protocol):
    """The progress of a job, of pipelines or of an exporter at one moment."""

    def _counts(self) -> tuple[int, int]:
        """Returns the records that are done, and their expected total."""

    def _line(self) -> str:
        """Returns one line for a terminal."""


R = TypeVar("R", bound=Report)


class Display(Generic[R]):
    """Passes each new report to the user's function, or shows it as a bar in a notebook or a line in a terminal."""

    def __init__(self, label: str, requested: bool | Callable[[R], object]) -> None:
        if not isinstance(requested, bool) and not callable(requested):
            raise MisuseError(f"`progress` expects True, False or a function, got {type(requested).__name__}")
        self._label = label
        self._callback = requested if callable(requested) else None
        self._bar = notebook_bar(label) if requested is True else None
        wants_line = requested is True and self._bar is None
        self._on_terminal = wants_line and sys.stderr is not None and sys.stderr.isatty()
        self._shown: R | None = None

    def show(self, report: R) -> None:
        if report == self._shown:
            return
        self._shown = report
        if self._callback:
            self._callback(report)
        if self._bar:
            self._bar(*report._counts())
        self._print(f"{self._label}: {report._line()}")

    def finish(self, *, succeeded: bool) -> None:
        if self._bar:
            self._bar.finish(succeeded)
        self._print("")

    def _print(self, line: str) -> None:
        if self._on_terminal:
            status_line.overwrite_line(line)


def notebook_bar(label: str) -> NotebookBar | None:
    """Returns a progress bar if this code runs in a notebook (IPython with a kernel), otherwise None."""
    return NotebookBar(label) if notebook.shell() else None


class NotebookBar:
    """A progress bar that is called with (done, total) and updates its display in place."""

    def __init__(self, label: str) -> None:
        self._label = label
        self._began = time.monotonic()
        self._at = (0, 0)
        self._handle: Any = None

    def __call__(self, done: int, total: int) -> None:
        """Updates the progress."""
        self._at = (done, total)
        seconds = time.monotonic() - self._began
        rate = f"{done / seconds:,.0f}/s" if seconds > 0 else ""
        self._show(rate)

    def finish(self, succeeded: bool) -> None:
        """Shows the final state."""
        self._show(f"in {time.monotonic() - self._began:.1f} s" if succeeded else "stopped")

    def _show(self, rest: str) -> None:
        # IPython's type annotations differ between versions.
        ipython: Any = importlib.import_module("IPython.display")
        shown = ipython.HTML(html.labelled_progress(self._label, *self._at, rest))
        if self._handle is None:
            self._handle = ipython.display(shown, display_id=True)
        else:
            self._handle.update(shown)
