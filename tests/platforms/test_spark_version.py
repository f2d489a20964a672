"""The Spark connector leaves the installed Spark alone, and says which one it needs."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
import tomllib
from support import REPOSITORY

CONNECTOR = REPOSITORY / "spark-connector"


@pytest.mark.parametrize(("version", "found"), [("3.5.1", "this is Spark 3.5.1"), (None, "pyspark is not installed")])
def test_the_import_names_spark_4(tmp_path: Path, version: str | None, found: str) -> None:
    if version:
        (tmp_path / "pyspark.py").write_text(f"__version__ = {version!r}")
    # `-S` hides the installed packages.
    command = [sys.executable, "-SBc", "import pyspark_headwater"]
    done = subprocess.run(command, env={"PYTHONPATH": CONNECTOR}, cwd=tmp_path, capture_output=True, check=False)
    assert f"ImportError: headwater-spark needs Spark 4.0 or later, but {found}\nhint: " in done.stderr.decode()


def test_spark_is_no_dependency() -> None:
    project = tomllib.loads((CONNECTOR / "pyproject.toml").read_text())["project"]
    assert [name for name in project["dependencies"] if "spark" in name] == []
