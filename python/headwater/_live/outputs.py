"""The places below a cell where a view appears, in Jupyter and in marimo.

A view has two parts, the picture and its status line. They are updated separately, because the status changes each
second, and a new picture resets the reader's selection and the zoom of a chart.
"""

from __future__ import annotations

import importlib
import threading
import time
import uuid
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Protocol

from headwater._display import notebook

# The forms of one output, by MIME type.
Bundle = dict[str, Any]
# How often to check whether marimo has discarded a cell. It offers no callback.
MARIMO_CHECK_SECONDS = 0.05


class Output(Protocol):
    def show(self, parts: list[Bundle]) -> None:
        """Adds the parts to the running cell, unless they already appear there."""

    def update(self, parts: list[Bundle], *, is_last: bool) -> None:
        """Replaces the parts wherever they appear. Any thread may call this."""


def open_output(stop: Callable[[], None]) -> Output | None:
    """Returns None outside a notebook. Calls `stop` when the running cell runs again or is deleted."""
    if shell := notebook.shell():
        return JupyterOutput(shell, stop)
    if marimo := notebook.marimo():
        return MarimoOutput(marimo, stop)
    return None


class JupyterOutput:
    """Sends each part as `display_data`, and its changes as `update_display_data`."""

    def __init__(self, shell: Any, stop: Callable[[], None]) -> None:
        self._shell = shell
        self._id = uuid.uuid4().hex
        self._request: str | None = None
        self._sent: list[Bundle] = []
        self.cell = _current_cell(shell)
        self.stop = stop
        if _stop_views_of_cell not in shell.events.callbacks["pre_run_cell"]:
            shell.events.register("pre_run_cell", _stop_views_of_cell)
        _in_jupyter.add(self)

    def show(self, parts: list[Bundle]) -> None:
        request = self._shell.get_parent().get("header", {}).get("msg_id", "")
        if request == self._request:
            return
        self._request = request
        self._sent = parts
        for number, part in enumerate(parts):
            self._publish(number, part, update=False)

    def update(self, parts: list[Bundle], *, is_last: bool) -> None:
        before = self._sent
        self._sent = parts
        for number, part in enumerate(parts):
            if part != before[number]:
                # The kernel may be shutting down.
                with suppress(Exception):
                    self._publish(number, part, update=True)
        if is_last:
            _in_jupyter.discard(self)

    def _publish(self, number: int, part: Bundle, *, update: bool) -> None:
        self._shell.display_pub.publish(part, transient={"display_id": f"{self._id}-{number}"}, update=update)


_in_jupyter: set[JupyterOutput] = set()


def _current_cell(shell: Any) -> str | None:
    """Returns the id of the running cell, or its code if the front end sends no ids."""
    request = shell.get_parent()
    metadata = request.get("metadata") or {}
    cell_id = metadata.get("cellId") or metadata.get("colab", {}).get("cell_id")
    found = cell_id or request.get("content", {}).get("code")
    return str(found) if found else None


def _stop_views_of_cell(*_: object) -> None:
    shell = notebook.shell()
    metadata = shell.get_parent().get("metadata") or {}
    cells = {_current_cell(shell), *metadata.get("deletedCells", ())}
    for output in list(_in_jupyter):
        if output.cell is not None and output.cell in cells:
            output.stop()


class MarimoOutput:
    """Appends an element with changing text to each cell that shows the view, as marimo's progress bars do.

    Only a `marimo.Thread` that a cell has started can redraw that cell, so each of these cells gets one.
    """

    def __init__(self, marimo: Any, stop: Callable[[], None]) -> None:
        self._marimo = marimo
        self._stop = stop
        # Use marimo's private modules. No public function identifies a cell, or redraws it and keeps its other outputs.
        self._redraw = importlib.import_module("marimo._runtime.output._output").flush
        self._context = importlib.import_module("marimo._runtime.context").get_context
        self._kernel = threading.current_thread()
        self._threads: dict[str, Any] = {}
        self._has_ended = False
        self.html = ""

    def show(self, parts: list[Bundle]) -> None:
        self.html = _joined(parts)
        cell = self._context().cell_id
        if cell in self._threads and not self._threads[cell].should_exit:
            return
        element = type("View", (self._marimo.Html,), {"text": property(lambda _: self.html)})
        self._marimo.output.append(element(""))
        is_owner = not self._threads
        thread = self._marimo.Thread(target=self._follow, args=(is_owner, self.html), daemon=True)
        self._threads[cell] = thread
        thread.start()

    def update(self, parts: list[Bundle], *, is_last: bool) -> None:
        self.html = _joined(parts)
        self._has_ended |= is_last

    def _follow(self, is_owner: bool, drawn: str) -> None:
        thread = self._marimo.current_thread()
        # In an app, each visitor has a kernel, which is a thread that ends without discarding its cells.
        while not thread.should_exit and self._kernel.is_alive():
            has_ended = self._has_ended
            html = self.html
            if html != drawn:
                drawn = html
                self._redraw()
            if has_ended:
                return
            time.sleep(MARIMO_CHECK_SECONDS)
        if is_owner:
            self._stop()


def _joined(parts: list[Bundle]) -> str:
    return "".join(part["text/html"] for part in parts)
