"""A student who follows the installation guide has every package that the course imports."""

from __future__ import annotations

import re
import subprocess
import sys
import tomllib
from collections.abc import Iterable
from pathlib import Path

import nbformat
import pytest

ROOT = Path(__file__).parents[2]
COURSE = ROOT / "notebooks"
IMPORT = re.compile(r"^ *(?:import |from (?=[\w.]+ import ))(\w+)", re.MULTILINE)
# The modules of the packages that have another name, or that install them as dependencies.
MODULES = {"kafka-python": ["kafka"], "jupyterlab": ["IPython"], "pandas": ["pandas", "numpy"]}


def names(requirements: Iterable[object]) -> set[str]:
    return set(re.findall(r"^[\w-]+", "\n".join(map(str, requirements)), re.MULTILINE))


def test_make_libraries_installs_what_the_readme_and_the_course_need() -> None:
    declared = tomllib.loads((ROOT / "pyproject.toml").read_text())
    groups = declared["dependency-groups"]
    installed = names([*groups["demo"], *groups["libraries"], *groups["notebooks"]])
    course = (COURSE / "requirements.txt").read_text().splitlines()
    assert names([*declared["project"]["optional-dependencies"]["all"], *course]) - installed == set()


@pytest.mark.external
@pytest.mark.unix("make")
@pytest.mark.parametrize("build", ["dev", "release"])
def test_make_libraries_compiles_nothing_after_make_demo(build: str, tmp_path: Path) -> None:
    for path in ROOT.iterdir():
        if path.name != ".venv":
            (tmp_path / path.name).symlink_to(path)
    (tmp_path / ".venv/bin").mkdir(parents=True)
    for name in ("bin/python", "pip.stamp", "tools.stamp", "demo-tools.stamp", f"{build}.stamp"):
        (tmp_path / ".venv" / name).touch()
    plan = subprocess.check_output(["make", "--dry-run", "libraries"], cwd=tmp_path, text=True)
    assert "--group libraries --group notebooks --group spark" in plan
    assert "./spark-connector" in plan
    assert "wheel" not in plan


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
