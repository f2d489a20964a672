"""A student who follows the installation guide has every package that the course imports."""

from __future__ import annotations

import re
import sys
import tomllib
from pathlib import Path

import nbformat

ROOT = Path(__file__).parents[2]
COURSE = ROOT / "notebooks"
IMPORT = re.compile(r"^ *(?:import |from (?=[\w.]+ import ))(\w+)", re.MULTILINE)
# The modules of the packages that have another name, or that install them as dependencies.
MODULES = {"kafka-python": ["kafka"], "jupyterlab": ["IPython"], "pandas": ["pandas", "numpy"]}


def test_the_requirements_cover_the_imports_of_the_course() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    listed = "\n".join([*project["optional-dependencies"]["all"], (COURSE / "requirements.txt").read_text()])
    packages = ["headwater", "pyspark", *re.findall(r"^[\w-]+", listed, re.MULTILINE)]
    installed = {module for package in packages for module in MODULES.get(package, [package])}

    sources = [cell.source for path in COURSE.glob("*.ipynb") for cell in nbformat.read(path, 4).cells]
    sources += [path.read_text() for path in COURSE.rglob("*.py") if path.name != "check.py"]
    imported = set(IMPORT.findall("\n".join(sources)))

    assert "matplotlib" in imported
    assert imported - installed - sys.stdlib_module_names - {path.stem for path in COURSE.iterdir()} == set()
