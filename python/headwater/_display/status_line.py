"""Shows progress as one line, in a terminal or below a notebook's cell.

Reads (`task`, `Meter`) share a line in the whole process, because other libraries read our scans in their own threads.
It appears after two seconds, and is removed at the end. A job, an export or a copy (`Display`) has a line of its own,
which appears at once. Jupyter shows that one as a bar, and keeps it.
"""

from __future__ import annotations

import logging
import os
import shutil
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, Generic, Protocol, TypeVar

from headwater._display import html, notebook
from headwater._terminal import printable
from headwater.errors import MisuseError

SILENT_SECONDS = 2.0
# A read that still needs this long says how to narrow it.
LONG_SECONDS = 90.0
_REDRAW_SECONDS = 0.25

_LABELS = {"searching": "reading parts of `{}`", "inferring": "inferring the types of `{}`", "reading": "reading `{}`"}
_HOW_TO_NARROW = (
    "to read less, pass `start`, `end` or `partitions`, or in SQL add a condition on `__timestamp`, `__offset` or "
    "`__partition`; with `grace`, the read stops soon after its end time"
)


def is_hidden() -> bool:
    return not notebook.shows_progress()


class _Terminal:
    """The last line of the terminal."""

    def __init__(self) -> None:
        self._has_text = False

    def show(self, text: str) -> bool:
        """Replaces the line, and leaves the cursor at its start. Returns False if stderr is no terminal."""
        if sys.stderr is None or not sys.stderr.isatty():
            return False
        self._has_text = bool(text)
        # A line that wraps could not be overwritten.
        text = printable(text)[: shutil.get_terminal_size().columns - 1]
        print(f"\x1b[K{text}", end="\r", file=sys.stderr, flush=True)
        return True

    def clear(self, _: object = None) -> bool:
        """Makes room for other output. As a filter of notes, it lets each one pass."""
        if self._has_text:
            self._has_text = False
            with suppress(OSError, ValueError):
                self.show("")
        return True


terminal = _Terminal()


class _Line:
    """A text that is replaced in place: in Jupyter, in marimo or in the terminal.

    It has no lock, which could deadlock because a read can also end in a destructor. A race between threads only
    affects one picture.
    """

    def __init__(self, prefix: str = "") -> None:
        self._prefix = prefix
        self._display_id: str | None = None
        self._spinner: Any = None
        self._spinning = ExitStack()
        self._is_on_terminal = False

    def show(self, text: str, markup: str | None = None) -> bool:
        """Returns whether there is a place for the text. Jupyter shows `markup` instead, if there is any."""
        # A closed stream is no reason for the work to fail.
        with suppress(OSError, ValueError):
            if (shell := notebook.shell()) is not None:
                is_update = self._display_id is not None
                self._display_id = self._display_id or uuid.uuid4().hex
                bundle = {"text/plain": text, "text/html": markup} if markup else notebook.small_print(text)
                shell.display_pub.publish(bundle, transient={"display_id": self._display_id}, update=is_update)
                return True
            if (marimo := notebook.marimo()) is not None:
                if not self._spinner:
                    self._spinner = self._spinning.enter_context(marimo.status.spinner(subtitle=text))
                self._spinner.update(subtitle=text)
                return True
            self._is_on_terminal = terminal.show(self._prefix + text)
            return self._is_on_terminal
        return False

    def remove(self) -> None:
        display_id = self._display_id
        self._display_id = None
        with suppress(OSError, ValueError):
            if display_id and (shell := notebook.shell()) is not None:
                empty = {"text/plain": "", "text/html": ""}
                shell.display_pub.publish(empty, transient={"display_id": display_id}, update=True)
            # Only the thread of the cell can change its output.
            if self._spinner and notebook.marimo() is not None:
                self._spinner = None
                self._spinning.close()
        if self._is_on_terminal:
            self._is_on_terminal = False
            terminal.clear()


class _LineOfReads(_Line):
    """The line that all reads of this process share."""

    def __init__(self) -> None:
        super().__init__("headwater: ")
        # When each of the running tasks has begun.
        self.tasks: list[float] = []
        # The read that has reported last.
        self.meter: Meter | None = None
        self._drawn_at = -_REDRAW_SECONDS

    def draw(self, began: float, describe: Callable[[], str]) -> None:
        """Shows the text, unless the work is too young or the last picture too recent."""
        now = time.monotonic()
        is_due = now - min([began, *self.tasks]) >= SILENT_SECONDS and now - self._drawn_at >= _REDRAW_SECONDS
        if is_due and self.show(describe()):
            self._drawn_at = now

    def remove(self) -> None:
        self._drawn_at = -_REDRAW_SECONDS
        super().remove()


_line = _LineOfReads()
logging.getLogger("headwater.notes").addFilter(terminal.clear)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_line.tasks.clear)


@contextmanager
def task(activity: str) -> Iterator[Callable[[], None]]:
    """Marks work that has several steps, so that their times add up. Yields a function to call while waiting for it."""
    if is_hidden():
        yield lambda: None
        return
    began = time.monotonic()

    def describe() -> str:
        meter = _line.meter
        return meter.describe() if meter else f"{activity}: {_duration(time.monotonic() - began)}"

    _line.tasks.append(began)
    try:
        yield lambda: _line.draw(began, describe)
    finally:
        with suppress(ValueError):
            _line.tasks.remove(began)
        _line.remove()


class Meter:
    """The progress of one pass over a topic or a table. Rust creates one for each pass that is not over at once.

    Args:
        activity: "reading", "inferring", or "searching" for a pass that does not know its length.
        seconds: how long the pass has been running.
    """

    def __init__(self, activity: str, name: str, seconds: float = 0.0) -> None:
        self._activity = activity
        self._label = _LABELS[activity].format(name)
        self._began = time.monotonic() - seconds
        self._share = 0.0
        self._bytes = 0
        self._is_hidden = is_hidden()
        self._has_advised = False

    def update(self, done: int, total: int, bytes_read: int = 0) -> None:
        if self._is_hidden:
            return
        self._share = 0.0 if self._activity == "searching" else min(done / max(total, 1), 1.0)
        self._bytes = bytes_read
        _line.meter = self
        left = None if self._has_advised else self._seconds_left()
        if left is not None and left >= LONG_SECONDS:
            self._has_advised = True
            saving = "; `value_schema` or `sample` saves this pass" if self._activity == "inferring" else ""
            notebook.note(f"{self._label} will take about {_duration(left)}; {_HOW_TO_NARROW}{saving}")
        _line.draw(self._began, self.describe)

    def close(self) -> None:
        if _line.meter is self:
            _line.meter = None
            if not _line.tasks:
                _line.remove()

    def describe(self) -> str:
        if self._activity == "searching":
            # A search has many short passes, so only the time of the whole task says anything.
            return f"{self._label}: {_duration(time.monotonic() - min([self._began, *_line.tasks]))}"
        parts = [f"{int(100 * self._share)}%"]
        elapsed = _duration(time.monotonic() - self._began)
        parts.append(f"{self._bytes / 1e6:,.0f} MB in {elapsed}" if self._bytes else elapsed)
        if (left := self._seconds_left()) is not None:
            parts.append(f"about {_duration(left)} left")
        return f"{self._label}: {', '.join(parts)}"

    def _seconds_left(self) -> float | None:
        elapsed = time.monotonic() - self._began
        if not self._share or elapsed < SILENT_SECONDS:
            return None
        return elapsed * (1 - self._share) / self._share


class Report(Protocol):
    """The progress of a job, of pipelines, of an exporter or of a copy at one moment."""

    def _counts(self) -> tuple[int, int]:
        """Returns the records that are done, and their expected total."""

    def _line(self) -> str:
        """Returns one line for a terminal."""


R = TypeVar("R", bound=Report)


class Display(Generic[R]):
    """Shows each new report, or passes it to the user's function. `requested` is the argument `progress`."""

    def __init__(self, label: str, requested: bool | Callable[[R], object]) -> None:
        if not isinstance(requested, bool) and not callable(requested):
            raise MisuseError(f"`progress` expects True, False or a function, got {type(requested).__name__}")
        self._label = label
        self._requested = requested
        self._line = _Line()
        self._began = time.monotonic()
        self._shown: R | None = None

    def show(self, report: R) -> None:
        if report == self._shown:
            return
        self._shown = report
        if callable(self._requested):
            self._requested(report)
        elif self._requested:
            self._draw(report)

    def finish(self, *, succeeded: bool) -> None:
        if self._requested is True and self._shown is not None and notebook.shell() is not None:
            self._draw(self._shown, f"in {time.monotonic() - self._began:.1f} s" if succeeded else "stopped")
        else:
            self._line.remove()

    def _draw(self, report: R, outcome: str | None = None) -> None:
        bar = None
        if notebook.shell() is not None:
            done, total = report._counts()
            seconds = time.monotonic() - self._began
            rate = f"{done / seconds:,.0f}/s" if seconds > 0 else ""
            bar = html.labelled_progress(self._label, done, total, outcome or rate)
        self._line.show(f"{self._label}: {report._line()}", bar)


def _duration(seconds: float) -> str:
    if seconds < 90:
        return f"{seconds:.0f} s"
    return f"{seconds / 60:.0f} minutes" if seconds < 90 * 60 else f"{seconds / 3600:.1f} hours"
