"""Progress bars in notebooks, for long calls of the extension module."""

from __future__ import annotations

import importlib
import sys
import time
from typing import Any

from headwater import _html


def notebook_bar(label: str) -> NotebookBar | None:
    """Returns a progress bar if this code runs in a notebook (IPython with a kernel), otherwise None."""
    # Do not import IPython: if it is not loaded, this is not a notebook.
    ipython = sys.modules.get("IPython")
    shell = ipython.get_ipython() if ipython is not None else None
    return NotebookBar(label) if getattr(shell, "kernel", None) is not None else None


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
        shown = ipython.HTML(_html.labelled_progress(self._label, *self._at, rest))
        if self._handle is None:
            self._handle = ipython.display(shown, display_id=True)
        else:
            self._handle.update(shown)
