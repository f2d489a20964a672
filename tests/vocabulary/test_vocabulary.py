"""Checks the names and forms of all interfaces against the table "Vocabulary" in CONTRIBUTING.md.

`test_interfaces_agree.py` checks that these names also behave the same.
"""

from __future__ import annotations

import ast
import builtins
import inspect
import re
from collections.abc import Iterator
from dataclasses import is_dataclass
from pathlib import Path
from typing import Any

import headwater
import pytest
import yaml
from headwater import _headwater, connect, copies, lake, streams
from support.public_api import NOT_CONSTRUCTED

pytestmark = pytest.mark.strict_warnings

ROOT = Path(__file__).parents[2]
CLIENTS = ("Producer", "Consumer", "ShareConsumer", "Admin")
RUNNABLES = (streams.Job, connect.Runner, lake.Exporter, copies.Mirror, copies.Backup)
WITHOUT_SUBJECT = {*CLIENTS, "Topics", "connect.status", "copies.backup", "copies.Backup"}
DURATION = re.compile(r"(.*_)?(timeout|interval|duration|age|delay|grace|gap|within|every|stable_for|observe|watch)")
# Other names for things that the table has a name for.
SYNONYMS = re.compile(
    r"from|since|until.*|begin.*|(start|end)(ing)?_(at|offsets?|time)|dead_letter(_.*)?|dlq|on_bad_.*|on_error"
    r"|fail_on_.*|isolation|seconds|bootstrap_servers|target|properties"
)

# By the name of a call: its parameters in order, each with its type.
Calls = dict[str, dict[str, str]]


def table() -> dict[str, dict[str, list[str]]]:
    """Returns the words in backticks, by row and column."""
    section = (ROOT / "CONTRIBUTING.md").read_text().split("## Vocabulary")[1].split("\n## ")[0]
    lines = [line for line in section.splitlines() if line.startswith("|")]
    head, _, *rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines]
    return {row[0]: {name: re.findall("`(.*?)`", cell) for name, cell in zip(head, row, strict=True)} for row in rows}


TABLE = table()


def native_calls() -> Iterator[tuple[str, dict[str, str]]]:
    stub = ast.parse(Path(headwater.__file__).with_name("_headwater.pyi").read_text())
    for item in stub.body:
        if getattr(item, "name", None) not in {*headwater.__all__, *headwater.types.__all__, *copies.__all__}:
            continue
        for call in ast.walk(item):
            if isinstance(call, ast.FunctionDef) and (call.name == "__new__" or not call.name.startswith("_")):
                name = f"{item.name}.{call.name}" if isinstance(item, ast.ClassDef) else call.name
                given = call.args.args + call.args.kwonlyargs
                yield (
                    name.removesuffix(".__new__"),
                    {one.arg: ast.unparse(one.annotation) for one in given if one.annotation},
                )


def public_functions() -> Iterator[tuple[str, Any]]:
    for prefix, module in {
        "": headwater,
        "streams.": streams,
        "connect.": connect,
        "lake.": lake,
        "copies.": copies,
        "types.": headwater.types,
    }.items():
        for name in module.__all__:
            item = getattr(module, name)
            if inspect.isfunction(item):
                yield prefix + name, item
            elif inspect.isclass(item):
                is_result = name in NOT_CONSTRUCTED or (is_dataclass(item) and item.__dataclass_params__.frozen)
                for member, function in inspect.getmembers(item, inspect.isfunction):
                    if (member == "__init__" and not is_result) or not member.startswith("_"):
                        yield f"{prefix}{name}.{member}".removesuffix(".__init__"), function


@pytest.fixture(scope="module")
def python() -> Calls:
    calls = dict(native_calls())
    for name, function in public_functions():
        parameters = inspect.signature(function).parameters.values()
        calls[name] = {
            "**" if one.kind is one.VAR_KEYWORD else one.name: str(one.annotation)
            for one in parameters
            if one.name != "self"
        }
    return calls


@pytest.fixture
def cli(capfd: pytest.CaptureFixture[str]) -> Calls:
    """The options of each command, spelled as in Python, with the names of their values."""
    calls = {}
    unread = [""]
    while unread:
        command = unread.pop()
        assert _headwater.run_cli([*command.split(), "-h"]) == 0
        text = capfd.readouterr().out
        listed = "".join(re.findall(r"[Cc]ommands:\n((?:.+\n)+)", text))
        unread += [f"{command} {name}".strip() for name in re.findall(r"^  (\S+)", listed, re.M)]
        options = re.findall(r"^  (?:-(\w),|   ) --([\w-]+)(?: \[?<(.*?)>)?", text, re.M)
        calls[command] = {name.replace("-", "_"): value for *names, value in options for name in names if name}
    return calls


@pytest.fixture(scope="module")
def openapi() -> Any:
    return yaml.safe_load((ROOT / "rust/headwater-http/openapi.yaml").read_text())


@pytest.fixture(scope="module")
def rest(openapi: Any) -> Calls:
    """The parameters of our own API. The other paths are Confluent's."""
    calls = {}
    shared = openapi["components"]["parameters"]
    for path, methods in openapi["paths"].items():
        if path.startswith("/api/") and "get" in methods:
            given = [
                shared.get(one.get("$ref", "").split("/")[-1], one) for one in methods["get"].get("parameters", [])
            ]
            calls[path] = {one["name"]: str(one["schema"].get("type")) for one in given}
    return calls


def words(row: str, column: str) -> set[str]:
    return {word.strip("-=").replace("-", "_") for word in TABLE[row][column]}


def lacking(calls: Calls, marker: str, expected: set[str]) -> list[str]:
    """Returns the calls with the parameter `marker` that lack one of `expected`, and do not pass on keywords."""
    marked = {call: given for call, given in calls.items() if marker in given}
    assert marked
    return [call for call, given in marked.items() if not expected <= given.keys() and "**" not in given]


def mistyped(calls: Calls, names: re.Pattern[str], expected: str) -> list[str]:
    found = {
        f"{call}: {name}": kind
        for call, given in calls.items()
        for name, kind in given.items()
        if names.fullmatch(name)
    }
    assert found
    return [place for place, kind in found.items() if not re.search(expected, kind)]


def test_the_subject_comes_before_the_cluster(python: Calls) -> None:
    places = {call: list(given).index("cluster") for call, given in python.items() if "cluster" in given}
    assert places == dict.fromkeys(places, 1) | dict.fromkeys(WITHOUT_SUBJECT, 0)
    assert mistyped(python, re.compile("^cluster$"), "ClusterLike|ClusterOrFiles") == []


def test_durations(python: Calls, cli: Calls, rest: Calls) -> None:
    assert mistyped(python, DURATION, "Duration") == []
    assert mistyped(cli, DURATION, "DURATION") == []
    assert mistyped(rest, DURATION, "string") == []
    assert not {"SECONDS", "MS"} & {value for options in cli.values() for value in options.values()}


def test_every_call_to_a_cluster_takes_client_settings(python: Calls, cli: Calls) -> None:
    assert lacking(python, "cluster", words("Client settings", "Python")) == []
    assert lacking(cli, "bootstrap", words("Client settings", "Command line")) == []


def test_the_source_of_a_copy_has_its_own_settings(python: Calls, cli: Calls) -> None:
    for call in ("copies.clone", "copies.Mirror", "copies.promote"):
        assert words("A second cluster", "Python") <= python[call].keys()
    assert lacking(cli, "source", words("A second cluster", "Command line")) == []


def test_positions(python: Calls, cli: Calls, rest: Calls) -> None:
    for column, calls, kind in [
        ("Python", python, r"Position|Literal\['earliest', 'latest'\]"),
        ("Command line", cli, "WHERE"),
        ("REST", rest, "string"),
    ]:
        assert mistyped(calls, re.compile("|".join(words("Positions", column))), kind) == []


@pytest.mark.parametrize("row", ["Positions", "Missing offsets", "Bad records in a table"])
def test_every_reader_has_the_same_options(python: Calls, cli: Calls, rest: Calls, row: str) -> None:
    assert words(row, "Python") == words(row, "Command line") <= python["scan"].keys()
    assert lacking(cli, "value_format", words(row, "Command line")) == []
    assert lacking(rest, "end", words(row, "REST")) == []


def test_dead_letters(python: Calls, cli: Calls) -> None:
    row = "Bad records set aside"
    for package in (streams, connect, lake):
        prefix = package.__name__.removeprefix("headwater.")
        assert any(words(row, "Python") <= given.keys() for call, given in python.items() if call.startswith(prefix))
    assert words(row, "Command line") <= cli["export"].keys()


def test_running(python: Calls, cli: Calls) -> None:
    for word in TABLE["Running"]["Python"]:
        for runnable in RUNNABLES:
            assert callable(getattr(runnable, word.removesuffix("()"))) == word.endswith("()"), (runnable, word)
    assert [call for call, given in python.items() if "follow" in given] == []
    for command in ("consume", "export", "connect run"):
        assert words("Running", "Command line") <= cli[command].keys()


def test_progress() -> None:
    for report in (streams.Progress, connect.Status, lake.Progress):
        assert words("Progress", "Python") <= report.__annotations__.keys()


def test_hints(openapi: Any) -> None:
    assert words("Hints", "Python") <= vars(headwater.HeadwaterError()).keys()
    assert words("Hints", "REST") <= set(openapi["components"]["schemas"]["Error"]["required"])
    # A hint in the message would be missing from the attribute.
    package = Path(headwater.__file__).parent
    hidden = [
        f"{file.relative_to(package)}:{node.lineno}"
        for file in package.rglob("*.py")
        for node in ast.walk(ast.parse(file.read_text()))
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.args
        if node.func.id.endswith("Error") and not hasattr(builtins, node.func.id)
        if re.search(r"; [\w`{]|hint:", ast.unparse(node.args[0]))
    ]
    assert not hidden, "\n".join(hidden)


def test_nothing_has_a_second_name(python: Calls, cli: Calls, rest: Calls) -> None:
    calls = [*python.items(), *cli.items(), *rest.items()]
    assert [f"{call}: {name}" for call, given in calls for name in given if SYNONYMS.fullmatch(name)] == []


def test_spark(python: Calls) -> None:
    # Importing the connector needs pyspark, and one of its tests compares it with this page.
    page = (ROOT / "docs/reference/spark-options.md").read_text()
    options = set(re.findall(r"^\| `([\w.]+)", page, re.MULTILINE))
    for row in ("Positions", "Missing offsets", "Bad records in a table"):
        assert words(row, "Spark") <= options
    in_snake_case = {re.sub("[A-Z]", r"_\g<0>", option.partition(".")[0]).lower() for option in options}
    decoding = python["Consumer.poll_arrow"].keys() - {"max_records", "timeout", "columns"}
    assert decoding <= in_snake_case
