"""Finds out whether this code runs in a notebook, and shows notes there without the red box of a problem."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

# A note, such as a schema with thousands of fields, is cut after this many characters.
NOTE_CHARACTERS_MAX = 1000

_is_quiet = ContextVar("is_quiet", default=False)


def shell() -> Any:
    """Returns IPython's shell if this process is the kernel of a notebook, otherwise None."""
    # Do not import IPython: if it is not loaded, this is not a notebook.
    found = getattr(sys.modules.get("IPython"), "get_ipython", lambda: None)()
    return found if getattr(found, "kernel", None) is not None else None


def note(text: str) -> None:
    """Tells the user what was guessed or is going on. It is no problem, so a notebook shows it in small gray text."""
    if _is_quiet.get():
        return
    if (more := len(text) - NOTE_CHARACTERS_MAX) > 0:
        text = f"{text[:NOTE_CHARACTERS_MAX]}… ({more:,} more characters)"
    if (notebook := shell()) is not None:
        import html

        markup = f'<div style="opacity:.6;font-size:85%;overflow-wrap:anywhere">{html.escape(text)}</div>'
        # Without this class, JupyterLab would take the text between two dollar signs for a formula.
        markup = f'<div class="mathjax_ignore tex2jax_ignore">{markup}</div>'
        notebook.display_pub.publish({"text/plain": f"headwater: {text}", "text/html": markup})
    elif sys.stderr is not None:
        print(f"headwater: {text}", file=sys.stderr)


@contextmanager
def quiet() -> Iterator[None]:
    """Drops the notes of this block, for reads that the user has not started."""
    token = _is_quiet.set(True)
    try:
        yield
    finally:
        _is_quiet.reset(token)


def is_quiet() -> bool:
    return _is_quiet.get()
