"""Finds out whether this code runs in a notebook, and shows notes there without the red box of a problem.

Notes are records of the logger `headwater.notes`. Unlike other records of the level INFO, they are shown by default.
"""

from __future__ import annotations

import logging
import sys
import threading
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from enum import IntEnum
from typing import Any

from headwater._terminal import printable

# A note, such as a schema with thousands of fields, is cut after this many characters.
NOTE_CHARACTERS_MAX = 1000
# How many notes a process remembers, so that it does not repeat them.
SHOWN_NOTES_MAX = 10_000


class _Hidden(IntEnum):
    NOTHING = 0
    PROGRESS = 1
    PROGRESS_AND_NOTES = 2


_hidden = ContextVar("hidden", default=_Hidden.NOTHING)


def shell() -> Any:
    """Returns IPython's shell if this process is the kernel of a notebook, otherwise None."""
    # Do not import IPython: if it is not loaded, this is not a notebook.
    get_ipython = getattr(sys.modules.get("IPython"), "get_ipython", None)
    found = get_ipython() if get_ipython else None
    return found if getattr(found, "kernel", None) is not None else None


def marimo() -> Any:
    """Returns the module `marimo` if this thread runs the cells of one of its notebooks, otherwise None."""
    module = sys.modules.get("marimo")
    is_running = getattr(module, "running_in_notebook", None)
    return module if is_running and is_running() else None


def is_notebook() -> bool:
    """Returns whether this thread runs the cells of a notebook. The output of others would land below any cell."""
    if shell() is not None:
        return threading.current_thread() is threading.main_thread()
    return marimo() is not None


def small_print(text: str) -> dict[str, str]:
    """Returns the output for Jupyter that shows a text small and gray."""
    import html

    markup = f'<div style="opacity:.6;font-size:85%;overflow-wrap:anywhere">{html.escape(text)}</div>'
    # Without this class, JupyterLab would take the text between two dollar signs for a formula.
    markup = f'<div class="mathjax_ignore tex2jax_ignore">{markup}</div>'
    return {"text/plain": f"headwater: {text}", "text/html": markup}


class _NoteHandler(logging.Handler):
    """Shows a note in small gray text in Jupyter, on stdout in marimo, and otherwise on stderr."""

    def emit(self, record: logging.LogRecord) -> None:
        text = record.getMessage()
        if (notebook := shell()) is not None:
            notebook.display_pub.publish(small_print(text))
        elif type(sys.stdout).__module__.startswith("marimo."):
            # This also works in our own threads. marimo shows stderr as a problem.
            print(f"headwater: {text}")
        elif sys.stderr is not None:
            print(f"headwater: {text}", file=sys.stderr)


def _notes_logger() -> logging.Logger:
    """Sets up the logger of notes. It keeps a level or a handler that the program has already given it."""
    logger = logging.getLogger("headwater.notes")
    logger.setLevel(logger.level or logging.INFO)
    # A logger with its own level ignores that of its parent, so apply the parent's level in a filter.
    logger.addFilter(lambda record: record.levelno >= logging.getLogger("headwater").level)
    if not logger.handlers:
        logger.addHandler(_NoteHandler())
        logger.propagate = False
    return logger


_notes = _notes_logger()
# The hashes of the notes that `note_once` has shown.
shown_notes: set[int] = set()


def note(text: str) -> None:
    """Tells the user what was guessed or is going on. A problem needs a warning instead."""
    if is_quiet():
        return
    more = len(text) - NOTE_CHARACTERS_MAX
    if more > 0:
        text = f"{text[:NOTE_CHARACTERS_MAX]}… ({more:,} more characters)"
    _notes.info(printable(text))


def note_once(text: str, subject: Hashable = None) -> None:
    """Like `note`, unless this process has already shown that text, or another one about the same `subject`."""
    key = hash(subject or text)
    if key in shown_notes or is_quiet():
        return
    if len(shown_notes) >= SHOWN_NOTES_MAX:
        shown_notes.clear()
    shown_notes.add(key)
    note(text)


def note_topic(topic: str, format: str | None, fields: str | None = None) -> None:
    """Shows the recognized format and the inferred fields of a topic: once, and again only if they change."""
    reading = f"reading {topic} as {format}" if format else f"reading {topic}"
    if fields:
        note_once(f"{reading}; value schema: {fields}", subject=(topic, fields))
    elif format and fields is None:
        note_once(reading)


def shows_progress() -> bool:
    """Returns false in a `quiet` block, and if the program has switched notes off."""
    is_enabled = _notes.isEnabledFor(logging.INFO) and logging.getLogger("headwater").level <= logging.INFO
    return is_enabled and _hidden.get() is _Hidden.NOTHING


@contextmanager
def quiet(*, only_progress: bool = False) -> Iterator[None]:
    """Hides the notes, warnings and progress of the reads in this block, because the user has not started them.

    `only_progress` is for callers that show the progress of their reads in another way.
    """
    level = _Hidden.PROGRESS if only_progress else _Hidden.PROGRESS_AND_NOTES
    token = _hidden.set(max(level, _hidden.get()))
    try:
        yield
    finally:
        _hidden.reset(token)


def is_quiet() -> bool:
    """Returns whether a `quiet` block hides notes and warnings."""
    return _hidden.get() is _Hidden.PROGRESS_AND_NOTES
