"""The Spark connector says which Spark and which Headwater it needs, and leaves the installed Spark alone."""

from __future__ import annotations

import re
import subprocess
import sys
import tomllib
from pathlib import Path

import headwater
import pytest
from support import REPOSITORY

CONNECTOR = REPOSITORY / "spark-connector"


@pytest.mark.parametrize(("version", "found"), [("3.4.1", "this is Spark 3.4.1"), (None, "pyspark is not installed")])
def test_the_import_names_the_oldest_spark(tmp_path: Path, version: str | None, found: str) -> None:
    if version:
        (tmp_path / "pyspark.py").write_text(f"__version__ = {version!r}")
    # `-S` hides the installed packages.
    command = [sys.executable, "-SBc", "import pyspark_headwater"]
    done = subprocess.run(command, env={"PYTHONPATH": CONNECTOR}, cwd=tmp_path, capture_output=True, check=False)
    assert f"ImportError: headwater-spark needs Spark 3.5 or later, but {found}\nhint: " in done.stderr.decode()


def test_spark_is_no_dependency() -> None:
    project = tomllib.loads((CONNECTOR / "pyproject.toml").read_text())["project"]
    assert [name for name in project["dependencies"] if "spark" in name] == []


def test_it_requires_the_headwater_of_its_minor_version() -> None:
    project = tomllib.loads((CONNECTOR / "pyproject.toml").read_text())["project"]
    major, minor, *_ = headwater.__version__.split(".")
    assert project["version"] == headwater.__version__
    assert f"headwater>={headwater.__version__},<{major}.{int(minor) + 1}" in project["dependencies"]


def test_it_uses_only_public_names_and_the_module_made_for_it() -> None:
    private = re.compile(r"(?:\bheadwater|import_headwater\(\))[\w.]*(?:\.| import (?:.*, )?)_[a-z]\w*")
    used = {name for file in CONNECTOR.rglob("*.py") for name in private.findall(file.read_text())}
    assert [name for name in used if not name.endswith("_integration")] == []
