"""The code in the README, the documentation, docstrings and examples/ runs, and prints what the text says."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import headwater
import pytest
from support.snippets import EXAMPLES, ROOT, needs_spark, pages, run_example, run_page, snippets

pytestmark = pytest.mark.strict_warnings

# The marker of a page whose code contains this text.
MARKERS = {"curl ": pytest.mark.external, ".isolate(": pytest.mark.linux("Cluster.isolate")}


def markers_of(page: Path) -> list[pytest.MarkDecorator]:
    markers = [mark for text, mark in MARKERS.items() if any(text in one.code for one in snippets(page))]
    is_for_beginners = page.parent in (ROOT, ROOT / "docs/start")
    return markers if is_for_beginners else [*markers, pytest.mark.long]


PAGES = [pytest.param(page, marks=markers_of(page)) for page in pages() if not needs_spark(page)]
PROGRAMS = [path for path in sorted(EXAMPLES.glob("*.py")) if not (path.name.startswith("test_") or needs_spark(path))]

# 50 partitions each by default, whose files would take most of the time of a small example.
SMALL = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}


class SmallBroker:
    """Replaces `headwater.Broker` and creates a broker with small internal topics."""

    def __new__(cls, *args: Any, config: Mapping[str, Any] | None = None, **options: Any) -> headwater.Broker:  # type: ignore[misc]
        return Broker(*args, config={**SMALL, **(config or {})}, **options)


Broker = headwater.Broker


@pytest.fixture(autouse=True)
def _small_brokers_in_an_empty_directory(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(headwater, "Broker", SmallBroker)
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_page(page: Path) -> None:
    if not any(port in page.read_text() for port in (":9092", ":8082")):
        run_page(page)
        return
    with headwater.Broker() as server, ExitStack() as stack:
        second = stack.enter_context(headwater.Broker()) if ":19092" in page.read_text() else server
        assert server.bootstrap_servers is not None
        run_page(
            page,
            server.bootstrap_servers,
            http=server.console().url.removeprefix("http://"),
            second=str(second.bootstrap_servers),
        )


# tests/streams/test_nexmark.py runs the same jobs in the gate.
@pytest.mark.long
@pytest.mark.parametrize(
    "example",
    [pytest.param(path, marks=[pytest.mark.slow] * (path.name == "nexmark.py")) for path in PROGRAMS],
    ids=lambda example: example.name,
)
def test_example(example: Path) -> None:
    run_example(example)


@pytest.mark.long
def test_the_examples_for_pytest(tmp_path: Path) -> None:
    command = [sys.executable, "-W", "ignore", "-m", "pytest", "-q", "-c", "/dev/null", "-p", "no:cacheprovider"]
    example = EXAMPLES / "test_with_a_broker.py"
    guide = tmp_path / "test_guide.py"
    blocks = snippets(ROOT / "docs/guides/testing.md")
    guide.write_text("\n".join(block.code for block in blocks if block.language == "python"))
    command += ["--disable-plugin-autoload", "-p", "pytest_headwater", "--rootdir", str(tmp_path)]
    done = subprocess.run([*command, example, guide], capture_output=True, text=True, timeout=200, check=False)
    assert "9 passed in" in done.stdout, done.stdout + done.stderr


def test_the_list_of_guides_is_complete() -> None:
    index = ROOT / "docs/guides/index.md"
    assert [page for page in index.parent.glob("*.md") if f"({page.name})" not in index.read_text()] == [index]
