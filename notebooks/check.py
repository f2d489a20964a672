"""Checks the course's notebooks and runs them, as `make notebooks` does: `python notebooks/check.py [NAME...]`.

Format: notebooks are committed without outputs, in a normalized layout that `--strip` produces. They begin with a title
and what they teach. An exercise is three cells in a row that share a name:

    exercise-NAME  (code, tag `exercise`)      the student replaces its placeholder `...`; must run unchanged
    check-NAME     (code, tag `check`)         only `check.exercise_N(VARIABLES)`, so that it reveals nothing
    solution-NAME  (markdown, tag `solution`)  `<details>` around one block of Python that replaces the exercise

The solution is text, so "Run all" never overwrites the student's answer. The check's function is in `checks/`; it
tests each condition with `course.check`, and gives a hint.

Execution: each notebook runs from top to bottom, with this interpreter and in an empty directory. Each check must fail
for the placeholder and for results of None, as if a `return` was forgotten, and pass for the solution.

A cell with the tag `linux` or `unix` is skipped on other systems.

A notebook whose metadata has `"headwater": {"kafka": true}` gets the address of an Apache Kafka in the variable
HEADWATER_COURSE_KAFKA, if a JDK and Kafka's JARs (or Maven, to download them) are available. Otherwise it runs as it
does for a student without Kafka.
"""

from __future__ import annotations

import argparse
import ast
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from itertools import repeat
from pathlib import Path
from typing import Any

import nbformat
from headwater._process.platforms import IS_LINUX, IS_WINDOWS
from ipykernel.kernelspec import get_kernel_dict
from jupyter_client.kernelspec import KernelSpec, KernelSpecManager
from jupyter_client.manager import AsyncKernelManager
from nbclient import NotebookClient
from nbclient.exceptions import CellExecutionError, CellTimeoutError, DeadKernelError
from nbformat.validator import iter_validate

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent
CELL_SECONDS_MAX = 240
EXERCISES_MIN = 2
NOTEBOOKS_AT_A_TIME = 2
PORTS = range(10_000, 19_000)
PARTS = ("exercise", "check", "solution")
SKIPPED_TAGS = {tag for tag, applies in [("linux", IS_LINUX), ("unix", not IS_WINDOWS)] if not applies}
CELL_METADATA = {"tags"}
NOTEBOOK_METADATA: dict[str, Any] = {
    "kernelspec": {"display_name": "Python 3 (ipykernel)", "language": "python", "name": "python3"},
    "language_info": {"name": "python"},
}
SOLUTION = re.compile(r"<details>\s*<summary>[^<]+</summary>\n\n```python\n(?P<code>.+?)\n```\n\n</details>", re.DOTALL)
CHECK = re.compile(r"check\.exercise_\d+\((?:\s*[A-Za-z_]\w*\b,?)*\s*\)")
PICTURE = re.compile(r"!\[(?P<alt>[^\]]*)\]\((?P<path>[^)]+)\)")
COLOR = re.compile(r"\x1b\[[0-9;]*m")
KAFKA_VARIABLE = "HEADWATER_COURSE_KAFKA"


class Broken(Exception):
    """A notebook is invalid or failed to run; the message says where."""


def read(path: Path) -> nbformat.NotebookNode:
    """Reads a notebook and checks that each cell has an id.

    `nbformat.read` would silently add random ids where they are missing.

    Raises:
        Broken: the file is not a valid notebook.
    """
    try:
        text = path.read_text("utf-8")
        raw = json.loads(text)
    except ValueError as error:
        raise Broken(f"invalid notebook: {error}") from None
    if not isinstance(raw, dict) or (raw.get("nbformat"), raw.get("nbformat_minor")) != (4, 5):
        raise Broken("must have notebook format 4.5")
    for error in iter_validate(raw):
        raise Broken(f"invalid notebook: {error.message.splitlines()[0][:200]}")
    for name, count in Counter(cell["id"] for cell in raw["cells"]).items():
        if count > 1:
            raise Broken(f"{count} cells have the id `{name}`")
    return nbformat.v4.reads_json(text)


def canonical(notebook: nbformat.NotebookNode) -> str:
    """Returns the normalized text of a notebook, which does not depend on its last execution."""
    cells = []
    for cell in notebook.cells:
        kept: dict[str, Any] = {"cell_type": cell.cell_type, "id": cell.id}
        kept["metadata"] = {name: cell.metadata[name] for name in sorted(CELL_METADATA & set(cell.metadata))}
        if cell.cell_type == "code":
            kept |= {"execution_count": None, "outputs": []}
        kept["source"] = cell.source.rstrip().splitlines(keepends=True)
        cells.append(kept)
    metadata = dict(NOTEBOOK_METADATA)
    if "headwater" in notebook.metadata:
        metadata["headwater"] = notebook.metadata["headwater"]
    document = {"cells": cells, "metadata": metadata, "nbformat": 4, "nbformat_minor": 5}
    return json.dumps(document, indent=1, sort_keys=True, ensure_ascii=False) + "\n"


def part(cell: nbformat.NotebookNode) -> str | None:
    """Returns the cell's tag from `PARTS`, or None if it is not part of an exercise."""
    return next((tag for tag in cell.metadata.get("tags", []) if tag in PARTS), None)


def solution(cell: nbformat.NotebookNode) -> str:
    """Returns the code in a solution cell."""
    found = SOLUTION.fullmatch(cell.source.strip())
    if found is None:
        raise Broken(f"cell `{cell.id}`: a solution must contain only <details>, <summary> and one Python block")
    return found["code"]


def faults(path: Path) -> Iterator[str]:
    """Yields a message for each format error in a notebook."""
    try:
        notebook = read(path)
    except Broken as broken:
        yield str(broken)
        return
    cells = notebook.cells
    if not cells:
        yield "has no cells"
        return
    if path.read_text("utf-8") != canonical(notebook):
        yield "has outputs, extra metadata or a non-standard layout; run `python notebooks/check.py --strip`"
    first = cells[0]
    number = path.name.split("-")[0]
    if not number.isdecimal():
        yield "the file name must be a number and a title, such as 03-consumer-groups.ipynb"
    elif (
        first.cell_type != "markdown"
        or not re.match(rf"# {int(number)}\. \S", first.source)
        or "**You will learn**" not in first.source
    ):
        yield "must begin with a Markdown cell that has `# NUMBER. Title` and a **You will learn** list"
    yield from exercise_faults(cells)
    for cell in cells:
        if cell.cell_type == "markdown":
            for picture in PICTURE.finditer(cell.source):
                if not (path.parent / picture["path"]).is_file():
                    yield f"cell `{cell.id}`: picture {picture['path']} does not exist"
                if not picture["alt"]:
                    yield f"cell `{cell.id}`: picture {picture['path']} has no alt text"
        elif not cell.source.strip():
            yield f"cell `{cell.id}` is empty"


def exercise_faults(cells: list[nbformat.NotebookNode]) -> Iterator[str]:
    """Yields a message for each format error in the exercises."""
    parts = [part(cell) for cell in cells]
    if parts.count("exercise") < EXERCISES_MIN:
        yield f"needs at least {EXERCISES_MIN} exercises, found {parts.count('exercise')}"
    for index, (cell, kind) in enumerate(zip(cells, parts, strict=True)):
        if kind is None:
            continue
        if cell.cell_type != ("markdown" if kind == "solution" else "code") or not cell.id.startswith(f"{kind}-"):
            yield f"cell `{cell.id}` with tag `{kind}`: wrong cell type, or its id does not begin with `{kind}-`"
        if kind != "exercise":
            continue
        name = cell.id.removeprefix("exercise-")
        if [c.id for c in cells[index : index + 3]] != [f"{p}-{name}" for p in PARTS] or parts[
            index : index + 3
        ] != list(PARTS):
            yield f"cell `{cell.id}` must be followed by check-{name} and solution-{name} with their tags"
            continue
        if cells[index - 1].cell_type != "markdown" or "**Exercise" not in cells[index - 1].source:
            yield f"cell `{cell.id}` must follow a Markdown cell with **Exercise ...** and the instructions"
        if "..." not in cell.source:
            yield f"cell `{cell.id}` has no placeholder `...`"
        if not CHECK.fullmatch(cells[index + 1].source):
            yield f"cell `check-{name}` must be only `check.exercise_N(VARIABLES)`; move the rest to checks/"
        try:
            compile(solution(cells[index + 2]), f"solution-{name}", "exec")
        except (Broken, SyntaxError) as error:
            yield str(error)
    if parts.count("exercise") != parts.count("check") or parts.count("exercise") != parts.count("solution"):
        yield "has checks or solutions without an exercise"


def without_results(exercise: str, solved: str) -> str:
    """Returns code in which each variable that the solution adds is None, and each function it adds returns None."""
    given = {ast.dump(statement) for statement in ast.parse(exercise).body}
    lines = []
    for statement in ast.parse(solved).body:
        match statement:
            case _ if ast.dump(statement) in given:
                pass
            case ast.FunctionDef(name=name):
                lines.append(f"def {name}(*_, **__): ...")
            case ast.Assign(targets=[ast.Name(id=name)]):
                lines.append(f"{name} = None")
    return "\n".join(lines)


class ThisInterpreter(KernelSpecManager):
    """Uses the interpreter that runs this script as the kernel, and ignores the user's installed kernels."""

    def get_kernel_spec(self, kernel_name: str) -> KernelSpec:
        return KernelSpec(resource_dir="", **get_kernel_dict())


class Run:
    """One execution of a notebook in a kernel."""

    def __init__(self, notebook: nbformat.NotebookNode, directory: Path, environment: dict[str, str]) -> None:
        self.notebook = notebook
        # Unix sockets next to the notebook's directory: they need no port, and other users cannot connect.
        manager = AsyncKernelManager(
            kernel_spec_manager=ThisInterpreter(),
            transport="ipc" if hasattr(socket, "AF_UNIX") else "tcp",
            connection_file=str(directory.with_name("kernel.json")),
        )
        resources = {"metadata": {"path": str(directory)}}
        self.client = NotebookClient(notebook, km=manager, timeout=CELL_SECONDS_MAX, resources=resources)
        self.environment = environment

    def execute_all(self) -> None:
        """Runs all cells, solutions in place of exercises.

        Raises:
            Broken: a cell failed, or a check accepted a wrong answer.
        """
        with self.kernel():
            self.execute_cells()

    def kernel(self) -> AbstractContextManager[None]:
        """Runs the kernel for a `with` block."""
        # Errors of cells arrive as messages. On a busy machine, the kernel also logs errors about its sockets.
        return self.client.setup_kernel(env=self.environment, stderr=subprocess.DEVNULL, cleanup_kc=True)

    def execute_cells(self) -> None:
        for index, cell in enumerate(self.notebook.cells):
            if cell.cell_type != "code" or SKIPPED_TAGS.intersection(cell.metadata.get("tags", [])):
                continue
            if part(cell) == "exercise":
                self.execute(cell, index)
            elif part(cell) == "check":
                self.check(index)
            else:
                self.execute(cell, index)

    def check(self, index: int) -> None:
        """Runs a check on the unsolved exercise and on results of None, which must fail, then on the solution."""
        cells = self.notebook.cells
        exercise = cells[index - 1]
        check = cells[index]
        solved = solution(cells[index + 1])
        self.expect_rejection(index, "the unsolved exercise")
        if forgotten := without_results(exercise.source, solved):
            exercise.source = forgotten
            self.execute(exercise, index - 1)
            self.expect_rejection(index, "results that are None")
        exercise.source = solved
        self.execute(exercise, index - 1)
        self.execute(check, index)

    def expect_rejection(self, index: int, what: str) -> None:
        """Runs a check that must raise `NotYet`. `what` describes the wrong answer in error messages."""
        check = self.notebook.cells[index]
        error = self.attempt(check, index)
        if error is None:
            raise Broken(f"cell `{check.id}` accepts {what}")
        if error.ename != "NotYet":
            raise Broken(f"cell `{check.id}` raised an unexpected error for {what}: {plain(error)}")

    def execute(self, cell: nbformat.NotebookNode, index: int) -> None:
        failed = self.attempt(cell, index)
        if failed is not None:
            raise Broken(f"cell `{cell.id}` failed: {plain(failed)}")

    def attempt(self, cell: nbformat.NotebookNode, index: int) -> CellExecutionError | None:
        """Runs a cell; returns its error, or None if it succeeded."""
        try:
            self.client.execute_cell(cell, index)
        except CellExecutionError as error:
            return error
        except (CellTimeoutError, DeadKernelError) as error:
            raise Broken(f"cell `{cell.id}` did not finish: {error}") from None
        return None


def plain(error: Exception) -> str:
    """Returns the text of a kernel error without color codes."""
    return COLOR.sub("", str(error))


@contextmanager
def free_port_pair() -> Iterator[int]:
    """Reserves two consecutive free ports, for Kafka's broker and its controller, and yields the first.

    Both are below the ephemeral range, so outgoing connections cannot take them before Kafka starts. As in
    tests/support/server.py, UDP sockets with the same numbers keep other tests away.
    """
    for port in PORTS[::2]:
        with ExitStack() as reservation:
            try:
                for number in (port, port + 1):
                    reservation.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind(("127.0.0.1", number))
                    with socket.socket() as probe:
                        probe.bind(("127.0.0.1", number))
            except OSError:
                continue
            yield port
            return
    raise Broken(f"no two free ports in {PORTS} for Apache Kafka")


@contextmanager
def apache_kafka(directory: Path) -> Iterator[str | None]:
    """Starts Apache Kafka and yields its address; yields None where it cannot run or be downloaded."""
    script = ROOT / "tests/support/apache_kafka/kafka.sh"
    jars = Path(os.environ.get("KAFKA_HOME", ROOT / ".cache" / "apache-kafka"))
    if IS_WINDOWS or not shutil.which("java") or not ((jars / ".complete").exists() or shutil.which("mvn")):
        yield None
        return
    with free_port_pair() as port:
        environment = os.environ | {"KAFKA_DATA": str(directory), "KAFKA_PORT": str(port), "KAFKA_QUICK": "1"}
        try:
            # The script's output goes to a file: the broker would inherit a pipe and keep it open.
            with (directory.parent / "kafka.out").open("w+") as out:
                if subprocess.run([str(script), "start"], env=environment, stdout=out, check=False).returncode:
                    raise Broken("Apache Kafka did not start; `make kafka-jars` downloads its JARs")
                out.seek(0)
                address = out.read().strip()
            yield address
        finally:
            subprocess.run([str(script), "stop"], env=environment, check=True)


def run(path: Path, keep: Path | None) -> str:
    """Runs one notebook; returns a summary for the report."""
    notebook = read(path)
    exercises = sum(part(cell) == "exercise" for cell in notebook.cells)
    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="headwater-notebook-")))
        directory = root / "work"
        temporary = root / "tmp"
        directory.mkdir()
        temporary.mkdir()
        inherited = os.environ.get("PYTHONPATH", "")
        environment = os.environ | {
            "PYTHONPATH": os.pathsep.join(filter(None, [str(HERE), inherited])),
            # A failed notebook leaves its broker's data behind; this directory is removed after the run.
            "TMPDIR": str(temporary),
            # Spark runs too briefly to benefit from optimized compilation.
            "SPARK_SUBMIT_OPTS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC",
        }
        summary = f"{exercises} exercises"
        if notebook.metadata.get("headwater", {}).get("kafka") and KAFKA_VARIABLE not in environment:
            address = stack.enter_context(apache_kafka(root / "kafka"))
            summary += ", against Apache Kafka" if address else ", against Headwater (Apache Kafka is not available)"
            environment |= {KAFKA_VARIABLE: address} if address else {}
        try:
            Run(notebook, directory, environment).execute_all()
        finally:
            if keep is not None:
                nbformat.write(notebook, keep / path.name)
    return summary


def timed_run(path: Path, keep: Path | None) -> tuple[float, str | Broken]:
    """Runs one notebook; returns the seconds that it took, and its summary or its error."""
    began = time.monotonic()
    try:
        outcome: str | Broken = run(path, keep)
    except Broken as error:
        outcome = error
    return time.monotonic() - began, outcome


def strip(paths: list[Path]) -> int:
    """Rewrites notebooks in the normalized layout. Reports invalid files and leaves them unchanged."""
    failed = 0
    for path in paths:
        try:
            path.write_text(canonical(read(path)), "utf-8")
        except Broken as error:
            failed += 1
            print(f"error: {path.name}: {error}", file=sys.stderr)
    return bool(failed)


def with_solutions(notebook: nbformat.NotebookNode) -> nbformat.NotebookNode:
    """Moves the code of each solution into the cell of its exercise."""
    cells = notebook.cells
    for index, cell in enumerate(cells):
        if part(cell) == "exercise":
            cell.source = solution(cells[index + 2])
    notebook.cells = [cell for cell in cells if part(cell) != "solution"]
    return notebook


def solve(paths: list[Path], directory: Path) -> int:
    """Writes solved notebooks into a new directory, with the modules and pictures that they need."""
    if directory.exists():
        print(f"error: `{directory}` already exists\nhint: delete it, or move it away", file=sys.stderr)
        return 1
    directory.mkdir(parents=True)
    for module in HERE.glob("*.py"):
        if module.name != Path(__file__).name:
            shutil.copy(module, directory)
    for folder in ("checks", "pictures"):
        shutil.copytree(HERE / folder, directory / folder)
    for path in paths:
        (directory / path.name).write_text(canonical(with_solutions(read(path))), "utf-8")
    print(f"the solved notebooks are in `{directory}`; open them with `jupyter lab {directory}`")
    return 0


def main() -> int:
    """Parses the command line and returns the exit code."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n", 1)[0])
    parser.add_argument("names", nargs="*", help="prefixes of notebook names, such as 03; default: all")
    parser.add_argument("--strip", action="store_true", help="remove outputs and extra metadata, run nothing")
    parser.add_argument("--form", action="store_true", help="only check the format, run nothing")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="save the executed notebooks in DIR")
    parser.add_argument("--solve", type=Path, metavar="DIR", help="write solved notebooks into DIR, run nothing")
    arguments = parser.parse_args()
    paths = [
        p for p in sorted(HERE.glob("*.ipynb")) if not arguments.names or p.name.startswith(tuple(arguments.names))
    ]
    if not paths:
        parser.error(f"no notebook in {HERE} begins with {' or '.join(arguments.names)}")
    if arguments.strip:
        return strip(paths)
    if arguments.solve:
        return solve(paths, arguments.solve)
    problems = [f"{path.name}: {fault}" for path in paths for fault in faults(path)]
    for fault in problems:
        print(f"error: {fault}", file=sys.stderr)
    if problems or arguments.form:
        return bool(problems)
    if arguments.keep:
        arguments.keep.mkdir(parents=True, exist_ok=True)
    failed = 0
    with ProcessPoolExecutor(NOTEBOOKS_AT_A_TIME) as pool:
        for path, (seconds, outcome) in zip(paths, pool.map(timed_run, paths, repeat(arguments.keep)), strict=True):
            if isinstance(outcome, Broken):
                failed += 1
                print(f"error: {path.name}: {outcome}", file=sys.stderr)
            summary = "FAILED" if isinstance(outcome, Broken) else outcome
            print(f"{path.name:<32} {seconds:6.1f} s  {summary}", flush=True)
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
