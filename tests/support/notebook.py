"""Runs cells in a real Jupyter kernel, and keeps their outputs as a front end does."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from html import unescape
from pathlib import Path
from queue import Empty
from typing import Any

from ipykernel.kernelspec import get_kernel_dict
from jupyter_client.kernelspec import KernelSpec, KernelSpecManager
from jupyter_client.manager import KernelManager

from support.waiting import until

# Only ends a test that hangs.
SECONDS_MAX = 120


class Output(dict[str, Any]):
    """The content of a message, and its `kind`."""

    @property
    def html(self) -> str:
        return self.get("data", {}).get("text/html", "")

    @property
    def text(self) -> str:
        """What a reader sees."""
        if self.html:
            return " ".join(unescape(re.sub("<style>.*?</style>|<[^>]*>", " ", self.html)).split())
        lines = self.get("traceback") or [self.get("text") or self["data"]["text/plain"]]
        return re.sub(r"\x1b\[[\d;]*m", "", "\n".join(lines))


class Notebook:
    def __init__(self, client: Any) -> None:
        self._client = client
        self._outputs = dict[str, list[Output]]()
        self._idle = set[str]()
        self._displays: dict[str, list[Output]] = {}

    def run(self, code: str, cell: str = "") -> list[Output]:
        """Runs a cell, and returns its outputs. Later updates change them."""
        request = self._client.session.msg("execute_request", {"code": code, "silent": False, "stop_on_error": False})
        request["metadata"] = {"cellId": cell} if cell else {}
        self._client.shell_channel.send(request)
        outputs = self._outputs.setdefault(number := request["header"]["msg_id"], [])
        self.until(lambda: number in self._idle)
        return outputs

    def value(self, code: str) -> str:
        """Runs a cell that must succeed, and returns the text of its last output."""
        outputs = self.run(code)
        assert not [each.text for each in outputs if each["kind"] == "error"]
        return outputs[-1].text if outputs else ""

    def until(self, condition: Callable[[], object], show: Callable[[], object] = str) -> None:
        """Receives the messages of the kernel until a condition holds."""

        def receive() -> None:
            with suppress(Empty):
                self._receive(self._client.get_iopub_msg(0.05))

        until(condition, show, between=receive, seconds_max=SECONDS_MAX)

    def shows(self, output: Output, pattern: str) -> None:
        """Waits until the text of an output has the pattern."""
        self.until(lambda: re.search(pattern, output.text), lambda: output.text)

    def _receive(self, message: dict[str, Any]) -> None:
        kind = message["msg_type"]
        content = message["content"]
        request = message["parent_header"].get("msg_id")
        display = self._displays.setdefault(content.get("transient", {}).get("display_id"), [])
        if kind == "status" and content["execution_state"] == "idle":
            self._idle.add(request)
        elif kind == "update_display_data":
            for output in display:
                output["data"] = content["data"]
        elif kind in ("stream", "display_data", "execute_result", "error"):
            display.append(output := Output(content, kind=kind))
            self._outputs.setdefault(request, []).append(output)


class _ThisInterpreter(KernelSpecManager):
    def get_kernel_spec(self, kernel_name: str) -> KernelSpec:
        return KernelSpec(resource_dir="", **get_kernel_dict())


@contextmanager
def open_notebook(folder: Path) -> Iterator[Notebook]:
    manager = KernelManager(kernel_spec_manager=_ThisInterpreter())
    manager.start_kernel(cwd=str(folder))
    client = manager.client()
    try:
        client.start_channels()
        client.wait_for_ready(SECONDS_MAX)
        yield Notebook(client)
    finally:
        client.stop_channels()
        manager.shutdown_kernel()
