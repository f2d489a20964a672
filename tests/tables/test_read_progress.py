"""A long read shows its progress, and a very long one says how to narrow it."""

from __future__ import annotations

import io
import json
import logging
import re
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import headwater
import pytest
from headwater._display import notebook, status_line
from support.distance import SMALL_BATCHES
from support.notebook import open_notebook

# Each pass then takes long enough for Rust to report it.
DELAY_SECONDS = 0.25
CLEARED = "\x1b[K\r"


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.fixture(scope="module")
def slow(distant: Any) -> str:
    """The address of a cluster with the topic `slow`."""
    with headwater.Admin(distant[0]) as admin, headwater.Producer(distant[0], config=SMALL_BATCHES) as producer:
        admin.create_topic("slow", partitions=1)
        producer.produce_many("slow", [json.dumps({"n": 1, "text": "x" * 2000})] * 1500)
    return distant[1].address


def shown(monkeypatch: pytest.MonkeyPatch, work: Callable[[], object], stream: type[io.StringIO] = Terminal) -> str:
    with monkeypatch.context() as patch:
        patch.setattr(sys, "stderr", output := stream())
        work()
    return output.getvalue()


@pytest.mark.long
def test_reads_and_inference_show_a_line_and_remove_it(slow: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(status_line, "SILENT_SECONDS", 0)
    monkeypatch.setattr(status_line, "LONG_SECONDS", 0)
    monkeypatch.setattr(status_line, "_REDRAW_SECONDS", 0)
    text = shown(monkeypatch, headwater.scan("slow", slow).count)
    assert re.search(r"headwater: reading `slow`: [1-9]\d*%, \d+ MB in \d+ s, about \d+ s left\r", text), text
    assert text.count("to read less, pass `start`") == 1
    assert text.endswith(CLEARED)
    text = shown(monkeypatch, lambda: headwater.infer_schema("slow", slow, value_format="json", envelope="none"))
    assert "headwater: inferring the types of `slow`: " in text
    assert "`sample` saves this pass" in text


def test_ctrl_c_while_the_line_is_drawn_ends_the_read(slow: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(status_line.Meter, "update", interrupted)
    with pytest.raises(KeyboardInterrupt):
        headwater.scan("slow", slow).count()


def measure(seconds: float, done: int = 1) -> None:
    meter = status_line.Meter("reading", "t", seconds)
    meter.update(done, 100)
    meter.close()


def test_what_is_shown_where(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    monkeypatch.setattr(status_line, "SILENT_SECONDS", 3600)
    assert shown(monkeypatch, lambda: measure(1)) == ""
    monkeypatch.undo()
    assert "reading `t`: 1%" in shown(monkeypatch, lambda: measure(3))
    assert shown(monkeypatch, lambda: measure(3, 100), io.StringIO) == ""
    assert re.fullmatch(
        r"headwater: reading `t` will take about \d+ minutes; .*\n", shown(monkeypatch, lambda: measure(3), io.StringIO)
    )
    with notebook.quiet():
        assert shown(monkeypatch, lambda: measure(3)) == ""
    with caplog.at_level(logging.WARNING, "headwater.notes"):
        assert shown(monkeypatch, lambda: measure(3)) == ""


def test_a_task_shows_its_time_between_its_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    def work() -> None:
        with status_line.task("running the query") as tick:
            tick()

    monkeypatch.setattr(status_line, "SILENT_SECONDS", 0)
    assert re.fullmatch(rf".*running the query: \d+ s\r{re.escape(CLEARED)}", shown(monkeypatch, work))


def test_a_search_shows_the_time_of_its_task(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(status_line._line, "tasks", [time.monotonic() - 36_000])
    assert re.fullmatch(r"reading parts of `t`: 1\d\.\d hours", status_line.Meter("searching", "t").describe())


@pytest.mark.slow
def test_jupyter_updates_one_output(slow: str, tmp_path: Path) -> None:
    with open_notebook(tmp_path) as cells:
        cells.run("import headwater, headwater._display.status_line; headwater._display.status_line.SILENT_SECONDS = 0")
        (line,) = cells.run("meter = headwater._display.status_line.Meter('reading', 't'); meter.update(1, 1)")
        assert line.text.startswith("reading `t`: 100%")
        cells.run("meter.close()")
        assert line["data"]["text/plain"] == ""
        (line,) = cells.run(f"_ = headwater.scan('slow', '{slow}').count()")
        assert line["data"]["text/plain"] == ""
