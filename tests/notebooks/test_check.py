"""Tests every rule of the notebook checker on a small notebook.

`lesson` creates a valid notebook. Each test breaks one thing in it and compares the messages of the checker.
"""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import check
import nbformat
import pytest
from nbformat import NotebookNode
from nbformat.v4 import new_code_cell, new_markdown_cell, new_notebook, new_output

NOTEBOOKS = Path(check.__file__).parent
#: The first bytes of a PNG are enough: the checker only tests whether the file exists.
PICTURE = b"\x89PNG\r\n\x1a\n"

START = """import course

class check:
    exercise_1 = lambda one, unit: course.check("it is one", one == unit, "the smallest there is")
    exercise_2 = lambda two, unit: course.check("it is two", two == 2 * unit, "one more")

unit = 1"""
ONE_CHECK = "check.exercise_1(one, unit)"
TWO_CHECK = "check.exercise_2(two, unit)"


def text(name: str, source: str) -> NotebookNode:
    return new_markdown_cell(source, id=name)


def code(name: str, source: str) -> NotebookNode:
    return new_code_cell(source, id=name)


def solved(code: str) -> str:
    return f"<details>\n<summary>Solution</summary>\n\n```python\n{code}\n```\n\n</details>"


def exercise(name: str, placeholder: str, check_source: str, solution: str) -> list[NotebookNode]:
    """The text and the three cells of an exercise."""
    cells = [
        text(f"task-{name}", f"**Exercise {name}.** Fill it in."),
        code(f"exercise-{name}", placeholder),
        code(f"check-{name}", check_source),
        text(f"solution-{name}", solved(solution)),
    ]
    for cell, tag in zip(cells[1:], check.PARTS, strict=True):
        cell.metadata["tags"] = [tag]
    return cells


def lesson() -> NotebookNode:
    """Returns a valid notebook."""
    return new_notebook(
        cells=[
            text("title", "# 1. Numbers\n\n**You will learn**\n\n- to count\n\n![two stones](pictures/stones.png)"),
            code("start", START),
            *exercise("one", "one = ...", ONE_CHECK, "one = 1"),
            *exercise("two", "two = ...", TWO_CHECK, "two = one + 1"),
            code("sum", "assert one + two == 3"),
        ]
    )


def cell(notebook: NotebookNode, name: str) -> NotebookNode:
    return next(cell for cell in notebook.cells if cell.id == name)


@pytest.fixture
def course(tmp_path: Path) -> Path:
    """A folder for notebooks with the checker and the modules that notebooks import."""
    folder = tmp_path / "course"
    (folder / "pictures").mkdir(parents=True)
    (folder / "pictures" / "stones.png").write_bytes(PICTURE)
    for name in ("check.py", "course.py"):
        shutil.copy(NOTEBOOKS / name, folder)
    return folder


def write(course: Path, notebook: NotebookNode, name: str = "01-numbers.ipynb") -> Path:
    path = course / name
    path.write_text(check.canonical(notebook), "utf-8")
    return path


# --- the format -----------------------------------------------------------------------------------------------------


def test_a_valid_notebook(course: Path) -> None:
    assert list(check.faults(write(course, lesson()))) == []


def source(name: str, new: str) -> Callable[[NotebookNode], None]:
    def break_it(notebook: NotebookNode) -> None:
        cell(notebook, name).source = new

    return break_it


def renamed(name: str, new: str) -> Callable[[NotebookNode], None]:
    def break_it(notebook: NotebookNode) -> None:
        cell(notebook, name).id = new

    return break_it


def tagged(name: str, *tags: str) -> Callable[[NotebookNode], None]:
    def break_it(notebook: NotebookNode) -> None:
        cell(notebook, name).metadata["tags"] = list(tags)

    return break_it


def without(*names: str) -> Callable[[NotebookNode], None]:
    def break_it(notebook: NotebookNode) -> None:
        notebook.cells = [cell for cell in notebook.cells if cell.id not in names]

    return break_it


def swapped(name: str, other: str) -> Callable[[NotebookNode], None]:
    def break_it(notebook: NotebookNode) -> None:
        ids = [cell.id for cell in notebook.cells]
        at = ids.index(name)
        to = ids.index(other)
        notebook.cells[at], notebook.cells[to] = notebook.cells[to], notebook.cells[at]

    return break_it


def another_type(name: str, make: Callable[[str, str], NotebookNode]) -> Callable[[NotebookNode], None]:
    def break_it(notebook: NotebookNode) -> None:
        index = [cell.id for cell in notebook.cells].index(name)
        other = make(name, notebook.cells[index].source)
        other.metadata = notebook.cells[index].metadata
        notebook.cells[index] = other

    return break_it


TITLE = "must begin with a Markdown cell that has `# NUMBER. Title` and a **You will learn** list"
ORPHANS = "has checks or solutions without an exercise"
WRONG_ORDER = "cell `exercise-two` must be followed by check-two and solution-two with their tags"
REVEALS = "cell `check-two` must be only `check.exercise_N(VARIABLES)`; move the rest to checks/"
FORM = "a solution must contain only <details>, <summary> and one Python block"


def wrong_cell(name: str, tag: str) -> str:
    return f"cell `{name}` with tag `{tag}`: wrong cell type, or its id does not begin with `{tag}-`"


@pytest.mark.parametrize(
    ("break_it", "expected"),
    [
        (without(*(cell.id for cell in lesson().cells)), ["has no cells"]),
        (source("title", "# Numbers\n\n**You will learn**"), [TITLE]),
        (source("title", "# 2. Numbers\n\n**You will learn**"), [TITLE]),
        (source("title", "# 1. Numbers"), [TITLE]),
        (another_type("title", code), [TITLE]),
        (source("sum", " \n"), ["cell `sum` is empty"]),
        (source("task-one", "**Exercise** ![stones](none.png)"), ["cell `task-one`: picture none.png does not exist"]),
        (
            source("task-one", "**Exercise** ![](pictures/stones.png)"),
            ["cell `task-one`: picture pictures/stones.png has no alt text"],
        ),
        (
            without("task-two", "exercise-two", "check-two", "solution-two"),
            ["needs at least 2 exercises, found 1"],
        ),
        (another_type("exercise-two", text), [wrong_cell("exercise-two", "exercise")]),
        (another_type("check-two", text), [wrong_cell("check-two", "check")]),
        (another_type("solution-two", code), [wrong_cell("solution-two", "solution")]),
        # The other two cells are found by the exercise's name.
        (renamed("check-two", "two-check"), [WRONG_ORDER, wrong_cell("two-check", "check")]),
        (swapped("check-two", "solution-two"), [WRONG_ORDER]),
        (swapped("check-one", "check-two"), [WRONG_ORDER.replace("two", "one"), WRONG_ORDER]),
        (tagged("check-two"), [WRONG_ORDER, ORPHANS]),
        (tagged("solution-two"), [WRONG_ORDER, ORPHANS]),
        (without("check-two"), [WRONG_ORDER, ORPHANS]),
        (without("solution-two"), [WRONG_ORDER, ORPHANS]),
        (tagged("exercise-two"), ["needs at least 2 exercises, found 1", ORPHANS]),
        (
            source("task-two", "Fill it in."),
            ["cell `exercise-two` must follow a Markdown cell with **Exercise ...** and the instructions"],
        ),
        (
            # The text before it is now the solution of the previous exercise.
            without("task-two"),
            ["cell `exercise-two` must follow a Markdown cell with **Exercise ...** and the instructions"],
        ),
        (
            another_type("task-two", code),
            ["cell `exercise-two` must follow a Markdown cell with **Exercise ...** and the instructions"],
        ),
        (source("exercise-two", "two = 2"), ["cell `exercise-two` has no placeholder `...`"]),
        (source("check-two", "assert two == 2"), [REVEALS]),
        (source("check-two", "check.exercise_2(two, 2)"), [REVEALS]),
        (source("check-two", f"right = one + 1\n{TWO_CHECK}"), [REVEALS]),
        (source("solution-two", "two = 2"), [f"cell `solution-two`: {FORM}"]),
        (source("solution-two", solved("two = 2") + "\n\nSo it is."), [f"cell `solution-two`: {FORM}"]),
        (source("solution-two", "Look!\n" + solved("two = 2")), [f"cell `solution-two`: {FORM}"]),
        (source("solution-two", solved("two = 2").replace("python", "")), [f"cell `solution-two`: {FORM}"]),
        (source("solution-two", solved("two = = 2")), ["invalid syntax (solution-two, line 1)"]),
    ],
    ids=lambda value: value[0] if isinstance(value, list) else "broken",
)
def test_each_fault_is_reported(course: Path, break_it: Callable[[NotebookNode], None], expected: list[str]) -> None:
    notebook = lesson()
    break_it(notebook)
    assert list(check.faults(write(course, notebook))) == expected


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        (b"", "invalid notebook: Expecting value"),
        (b"{", "invalid notebook: Expecting property name"),
        (b"\xff", "invalid notebook: 'utf-8' codec can't decode byte 0xff"),
        (b"[]", "must have notebook format 4.5"),
        (b"{}", "must have notebook format 4.5"),
        (b'{"nbformat": 4, "nbformat_minor": 4, "metadata": {}, "cells": []}', "must have notebook format 4.5"),
        (b'{"nbformat": 4, "nbformat_minor": 5, "metadata": {}}', "invalid notebook: 'cells' is a required property"),
    ],
)
def test_invalid_files(course: Path, content: bytes, expected: str) -> None:
    path = course / "01-numbers.ipynb"
    path.write_bytes(content)
    (fault,) = check.faults(path)
    assert fault.startswith(expected)
    assert len(fault.splitlines()) == 1


@pytest.mark.long
def test_cells_need_unique_ids(course: Path) -> None:
    """nbformat would give such cells random ids, which would then be committed."""
    path = write(course, lesson())
    path.write_text(path.read_text("utf-8").replace('"id": "start"', '"id": "sum"'), "utf-8")
    assert list(check.faults(path)) == ["2 cells have the id `sum`"]
    path.write_text(path.read_text("utf-8").replace('"id": "sum",', ""), "utf-8")
    assert list(check.faults(path)) == ["invalid notebook: 'id' is a required property"]
    committed = path.read_bytes()
    stripped = checker(course, "--strip")
    assert (stripped.returncode, stripped.stdout) == (1, "")
    assert stripped.stderr == "error: 01-numbers.ipynb: invalid notebook: 'id' is a required property\n"
    assert path.read_bytes() == committed


def test_a_file_without_a_number(course: Path) -> None:
    expected = ["the file name must be a number and a title, such as 03-consumer-groups.ipynb"]
    assert list(check.faults(write(course, lesson(), "Untitled.ipynb"))) == expected


LAYOUT = "has outputs, extra metadata or a non-standard layout; run `python notebooks/check.py --strip`"


def was_run(notebook: NotebookNode) -> None:
    cell(notebook, "sum").outputs = [new_output("stream", text="3\n")]


def was_counted(notebook: NotebookNode) -> None:
    cell(notebook, "sum").execution_count = 3


def was_edited(notebook: NotebookNode) -> None:
    cell(notebook, "sum").metadata["collapsed"] = True


def was_opened_elsewhere(notebook: NotebookNode) -> None:
    notebook.metadata["kernelspec"] = {"name": "mine", "display_name": "Mine"}


def ends_in_a_blank_line(notebook: NotebookNode) -> None:
    cell(notebook, "sum").source += "\n"


@pytest.mark.long
def test_outputs_are_reported_and_stripped(course: Path) -> None:
    changes = [was_run, was_counted, was_edited, was_opened_elsewhere, ends_in_a_blank_line]
    for break_it in changes:
        notebook = lesson()
        break_it(notebook)
        path = course / f"01-{break_it.__name__}.ipynb"
        path.write_text(nbformat.writes(notebook), "utf-8")
        assert list(check.faults(path)) == [LAYOUT], path.name
    stripped = checker(course, "--strip")
    assert (stripped.returncode, stripped.stdout, stripped.stderr) == (0, "", "")
    written = {path.read_text("utf-8") for path in course.glob("*.ipynb")}
    assert written == {check.canonical(lesson())}
    assert [list(check.faults(path)) for path in course.glob("*.ipynb")] == [[]] * len(changes)


def test_the_canonical_form_keeps_the_metadata_of_the_course(course: Path) -> None:
    notebook = lesson()
    notebook.metadata["headwater"] = {"kafka": True}
    cell(notebook, "sum").source = 'print("ü")\nassert one'
    again = check.read(write(course, notebook))
    assert again.metadata["headwater"] == {"kafka": True}
    assert [(c.id, c.cell_type, c.source) for c in again.cells] == [
        (c.id, c.cell_type, c.source) for c in notebook.cells
    ]
    assert [check.part(c) for c in again.cells if check.part(c)] == [*check.PARTS] * 2
    assert "ü" in check.canonical(again)
    assert check.canonical(again) == check.canonical(notebook)


# --- the run ---------------------------------------------------------------------------------------------------------


RunCells = Callable[[NotebookNode], None]


def new_run(notebook: NotebookNode, work: Path) -> check.Run:
    """Prepares a run whose kernel can import the modules of the course."""
    (work / "work").mkdir(parents=True)
    return check.Run(notebook, work / "work", os.environ | {"PYTHONPATH": str(NOTEBOOKS)})


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunCells]:
    """Runs notebooks in one kernel, and clears its variables before each."""
    shared = new_run(new_notebook(), tmp_path_factory.mktemp("kernel"))

    def run_cells(notebook: NotebookNode) -> None:
        notebook.cells.insert(0, code("reset", "%reset -f"))
        shared.notebook.cells = notebook.cells
        shared.execute_cells()

    with shared.kernel():
        yield run_cells


def test_a_check_must_reject_the_placeholder(run: RunCells) -> None:
    notebook = lesson()
    cell(notebook, "check-two").source = 'course.check("it is two", two, "...")'
    with pytest.raises(check.Broken, match=r"^cell `check-two` accepts the unsolved exercise$"):
        run(notebook)


def test_a_check_must_not_raise_on_the_placeholder(run: RunCells) -> None:
    notebook = lesson()
    cell(notebook, "check-two").source = 'course.check("it is two", two + 0 == 2, "one more")'
    with pytest.raises(
        check.Broken, match=r"^cell `check-two` raised an unexpected error for the unsolved exercise: "
    ) as error:
        run(notebook)
    assert "TypeError: unsupported operand" in str(error.value)
    assert "\x1b" not in str(error.value)


def test_a_check_must_not_raise_on_none(run: RunCells) -> None:
    notebook = lesson()
    cell(notebook, "exercise-two").source = "def two():\n    return ..."
    cell(notebook, "check-two").source = 'course.check("it is two", two() is not ... and two() + 0 == 2, "one more")'
    cell(notebook, "solution-two").source = solved("def two():\n    return one + 1")
    cell(notebook, "sum").source = "assert one + two() == 3"
    with pytest.raises(check.Broken, match=r"^cell `check-two` raised an unexpected error for results that are None: "):
        run(notebook)


def test_a_check_must_accept_the_solution(run: RunCells) -> None:
    notebook = lesson()
    cell(notebook, "solution-two").source = solved("two = one")
    with pytest.raises(check.Broken, match=r"(?s)^cell `check-two` failed: .*✗ not yet: it is two\n  hint: one more"):
        run(notebook)


def test_a_solution_that_raises(run: RunCells) -> None:
    notebook = lesson()
    cell(notebook, "solution-two").source = solved("two = three - 1")
    with pytest.raises(check.Broken, match=r"(?s)^cell `exercise-two` failed: .*NameError: name 'three'"):
        run(notebook)


def test_a_placeholder_that_does_not_run(run: RunCells) -> None:
    notebook = lesson()
    cell(notebook, "exercise-two").source = "two = one + ..."
    with pytest.raises(check.Broken, match=r"(?s)^cell `exercise-two` failed: .*TypeError"):
        run(notebook)


def test_a_cell_that_does_not_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(check, "CELL_SECONDS_MAX", 1)
    notebook = new_notebook(cells=[code("forever", "while True: pass")])
    with pytest.raises(check.Broken, match=r"^cell `forever` did not finish: "):
        new_run(notebook, tmp_path).execute_all()


def test_a_kernel_that_dies(tmp_path: Path) -> None:
    notebook = new_notebook(cells=[code("end", "import os\n\nos._exit(3)")])
    with pytest.raises(check.Broken, match=r"^cell `end` did not finish: .*[Kk]ernel died"):
        new_run(notebook, tmp_path).execute_all()


# --- the command line ------------------------------------------------------------------------------------------------


def checker(course: Path, *arguments: str, **environment: str) -> subprocess.CompletedProcess[str]:
    """Runs the script in the course's folder, without access to Java."""
    command = [sys.executable, str(course / "check.py"), *arguments]
    hidden = {name: value for name, value in os.environ.items() if name not in ("KAFKA_HOME", check.KAFKA_VARIABLE)}
    return subprocess.run(
        command,
        env=hidden | {"PATH": "/nowhere", "HOME": str(course.parent)} | environment,
        cwd=course.parent,
        capture_output=True,
        text=True,
        check=False,
        timeout=100,
    )


def outcomes(printed: str) -> list[tuple[str, str]]:
    """Returns the printed notebooks and their results, without the seconds."""
    lines = [line.split(maxsplit=3) for line in printed.splitlines()]
    assert all(float(seconds) >= 0 and unit == "s" for _, seconds, unit, _ in lines)
    return [(name, text) for name, _, _, text in lines]


@pytest.mark.long
def test_notebooks_that_run_and_one_that_fails(course: Path, tmp_path: Path) -> None:
    """Runs three notebooks: a valid one, one that fails, and one that checks its environment."""
    write(course, lesson())
    failing = lesson()
    cell(failing, "title").source = cell(failing, "title").source.replace("1", "2")
    cell(failing, "sum").source = "assert one + two == 4"
    write(course, failing, "02-failing.ipynb")
    inspecting = lesson()
    inspecting.metadata["headwater"] = {"kafka": True}
    cell(inspecting, "title").source = cell(inspecting, "title").source.replace("1", "3")
    cell(inspecting, "sum").source = "\n".join(
        [
            "import os, sys, tempfile",
            "from pathlib import Path",
            "",
            "assert os.listdir() == []",
            'assert Path(tempfile.gettempdir()).parent == Path.cwd().parent and Path.cwd().name == "work"',
            f"assert sys.executable == {sys.executable!r}",
            f"assert {check.KAFKA_VARIABLE!r} not in os.environ",
            'Path("left behind").touch()',
            f"Path({str(tmp_path / 'where')!r}).write_text(os.getcwd())",
        ]
    )
    write(course, inspecting, "03-looking.ipynb")
    committed = {path: path.read_bytes() for path in course.glob("*.ipynb")}
    done = checker(course, "--keep", str(tmp_path / "kept"))
    assert outcomes(done.stdout) == [
        ("01-numbers.ipynb", "2 exercises"),
        ("02-failing.ipynb", "FAILED"),
        ("03-looking.ipynb", "2 exercises, against Headwater (Apache Kafka is not available)"),
    ]
    assert done.returncode == 1
    first, *rest = done.stderr.splitlines()
    assert first == "error: 02-failing.ipynb: cell `sum` failed: An error occurred while executing the following cell:"
    assert "AssertionError" in "\n".join(rest)
    assert "error:" not in "\n".join(rest)
    # The committed files are unchanged; the kept copies contain the solutions and the output of their checks.
    assert {path: path.read_bytes() for path in course.glob("*.ipynb")} == committed
    assert sorted(path.name for path in (tmp_path / "kept").iterdir()) == sorted(path.name for path in committed)
    kept = check.read(tmp_path / "kept" / "01-numbers.ipynb")
    assert cell(kept, "exercise-two").source == "two = one + 1"
    assert cell(kept, "check-two").outputs[0].text == "✓ right: it is two\n"
    assert not Path((tmp_path / "where").read_text()).exists()


@pytest.mark.slow
def test_the_configured_kafka_is_used(course: Path) -> None:
    notebook = lesson()
    notebook.metadata["headwater"] = {"kafka": True}
    cell(notebook, "sum").source = f'import os\n\nassert os.environ["{check.KAFKA_VARIABLE}"] == "elsewhere:9092"'
    write(course, notebook)
    done = checker(course, **{check.KAFKA_VARIABLE: "elsewhere:9092"})
    assert (outcomes(done.stdout), done.stderr) == ([("01-numbers.ipynb", "2 exercises")], "")
    assert done.returncode == 0


@pytest.mark.slow
def test_an_invalid_notebook_prevents_the_run(course: Path) -> None:
    write(course, lesson())
    wrong = lesson()
    cell(wrong, "exercise-two").source = "two = 2"
    write(course, wrong, "02-numbers.ipynb")
    for arguments in ([], ["--form"]):
        done = checker(course, *arguments)
        assert done.stderr.splitlines() == [
            f"error: 02-numbers.ipynb: {TITLE}",
            "error: 02-numbers.ipynb: cell `exercise-two` has no placeholder `...`",
        ]
        assert (done.returncode, done.stdout) == (1, "")


@pytest.mark.slow
def test_only_the_format_of_selected_notebooks_is_checked(course: Path) -> None:
    write(course, lesson())
    (course / "02-numbers.ipynb").write_text("{")
    done = checker(course, "--form", "01")
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")


@pytest.mark.slow
def test_unknown_notebooks(course: Path) -> None:
    write(course, lesson())
    done = checker(course, "07", "08")
    assert (done.returncode, done.stdout) == (2, "")
    assert done.stderr.splitlines()[-1] == f"check.py: error: no notebook in {course} begins with 07 or 08"


def test_solved_notebooks_have_the_solutions_and_their_modules(
    course: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(check, "HERE", course)
    (course / "checks").mkdir()
    path = write(course, lesson())
    solutions = tmp_path / "solutions"
    assert check.solve([path], solutions) == 0
    assert {each.name for each in solutions.iterdir()} == {path.name, "course.py", "checks", "pictures"}
    notebook = check.read(solutions / path.name)
    sources = [each.source for each in notebook.cells if check.part(each)]
    assert sources == ["one = 1", ONE_CHECK, "two = one + 1", TWO_CHECK]

    (solutions / path.name).write_text("with the notes of a teacher")
    assert check.solve([path], solutions) == 1
    assert (solutions / path.name).read_text() == "with the notes of a teacher"


def test_ports_for_kafka_are_free_and_not_ephemeral() -> None:
    with check.free_port_pair() as port, check.free_port_pair() as other:
        assert abs(other - port) >= 2
        assert max(port, other) + 1 < 32768
        taken = socket.create_server(("127.0.0.1", port + 1))
    with taken, check.free_port_pair() as next_port:
        assert next_port != port
