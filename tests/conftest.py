"""Separates the tests that need only Python packages (`make test`) from those that need other software.

The latter have the marker `external`, which a test also gets from its folder or from one of its fixtures. A test
without it fails if it starts another program, so a missing marker is noticed on machines that have the program, too.

Also loads our own pytest plug-in for all tests.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Generator
from pathlib import Path
from typing import Any

import pytest

EXTERNAL_FOLDERS = {"network", "spark"}
EXTERNAL_FIXTURES = {"chromium", "postgres", "s3"}
# Our own programs, the C compiler, and the programs of every Unix system.
ALWAYS_INSTALLED = re.compile(r"python[\d.]*|headwater|cc|bash|sh|env|uname|ldconfig")

_other_programs: set[str] = set()


def _note_program(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "subprocess.Popen":
        program = Path(os.fsdecode(arguments[0]))
        if program.parent != Path(sys.executable).parent and not ALWAYS_INSTALLED.fullmatch(program.name):
            _other_programs.add(program.name)


def pytest_configure(config: pytest.Config) -> None:
    sys.addaudithook(_note_program)
    # For a source tree without an installed wheel. Does nothing if the entry point has loaded it.
    config.pluginmanager.import_plugin("pytest_headwater")


def pytest_itemcollected(item: pytest.Function) -> None:
    if item.path.parent.name in EXTERNAL_FOLDERS or EXTERNAL_FIXTURES.intersection(item.fixturenames):
        item.add_marker(pytest.mark.external)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    _other_programs.clear()
    if sys.platform != "linux" and (marker := item.get_closest_marker("linux")):
        pytest.skip(f"only Linux has {marker.args[0]}")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    yield
    if _other_programs and not (item.get_closest_marker("external") or item.get_closest_marker("slow")):
        pytest.fail(f"the test starts {sorted(_other_programs)}, so it needs `@pytest.mark.external`", pytrace=False)


@pytest.fixture(scope="module")
def broker(headwater_broker: Any) -> Any:
    """The broker of the plug-in, unless a test module defines its own."""
    return headwater_broker
