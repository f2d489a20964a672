"""`pip install .` in a new virtual environment, which makes a release build."""

from __future__ import annotations

import os
import subprocess
import venv
from pathlib import Path

import pytest
from support.snippets import EXAMPLES, ROOT, compare, snippets


@pytest.mark.slow
@pytest.mark.timeout(3600)
def test_pip_installs_the_clone_with_all_extras(tmp_path: Path) -> None:
    def python(*arguments: str | Path) -> str:
        variables = {name: value for name, value in os.environ.items() if name not in ("VIRTUAL_ENV", "PYO3_PYTHON")}
        return subprocess.check_output(
            [tmp_path / "env/bin/python", *arguments], cwd=tmp_path, env=variables, text=True
        )

    venv.create(tmp_path / "env", with_pip=True, symlinks=True)
    python("-m", "pip", "install", "--no-compile", f"{ROOT}[all]")
    example = snippets(ROOT / "README.md")[0]
    compare(example.output, python("-c", example.code), "README.md")
    python("-c", "import duckdb, paho.mqtt, pandas, psycopg2, pyiceberg")
    for program in ("database_to_lake.py", "follow_to_delta.py"):
        python(EXAMPLES / program)
