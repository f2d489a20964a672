"""The public API is small and regular, and each change to it shows in a diff."""

from __future__ import annotations

import dataclasses
import difflib
import inspect
import logging
import subprocess
import sys
from collections.abc import Iterator

import headwater
import pandas as pd
import pytest
from headwater._display import notebook
from support.public_api import SNAPSHOT, public_names, signatures

PUBLIC = dict(public_names())


def run(program: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)


def test_the_signatures_are_those_of_the_snapshot() -> None:
    saved = SNAPSHOT.read_text(encoding="utf-8").splitlines()
    current = signatures().splitlines()
    changes = "\n".join(difflib.unified_diff(saved, current, "saved", "current", lineterm=""))
    assert not changes, f"the public API has changed; if that is intended, run `make fix`\n{changes}"


def test_tab_shows_few_names_and_all_modules_work_without_an_import() -> None:
    program = """if True:
        import sys, headwater
        print(*[name for name in dir(headwater) if not name.startswith("_")])
        print(*[name for name in ("aio", "connect", "streams", "types") if f"headwater.{name}" in sys.modules])
        headwater.aio.Producer, headwater.connect.Runner, headwater.copies.clone
        headwater.lake.Exporter, headwater.streams.Job, headwater.testing.fresh_topic, headwater.types.Acl
    """
    shown, loaded = map(str.split, run(program).stdout.splitlines())
    assert {"Broker", "scan", "errors", "streams", "types"} < set(shown)
    assert len(shown) <= 30
    assert loaded == []


def test_help_works_without_the_library_of_a_module() -> None:
    program = "import sys; sys.modules['polars'] = None; import headwater; help(headwater); headwater.streams"
    with pytest.raises(subprocess.CalledProcessError) as caught:
        run(program)
    assert "class Broker" in caught.value.stdout
    assert "pip install" in caught.value.stderr


def test_only_open_ended_calls_take_any_keyword() -> None:
    calls = {name: thing for name, thing in PUBLIC.items() if inspect.isroutine(thing)}
    calls |= {name: thing for name, thing in PUBLIC.items() if inspect.isfunction(getattr(thing, "__init__", None))}
    hidden = [
        name
        for name, call in calls.items()
        for parameter in inspect.signature(call).parameters.values()
        # Kafka's settings, and new columns.
        if parameter.kind is parameter.VAR_KEYWORD and parameter.name not in ("settings", "named", "aggregates")
    ]
    # It only raises an error that names `join_table`.
    assert hidden == ["headwater.streams.Table.join"]


def test_results_can_gain_a_field() -> None:
    classes = {thing for thing in PUBLIC.values() if inspect.isclass(thing)}
    small = {"TopicPartition", "OffsetAndMetadata", "OffsetAndTimestamp"}
    assert {each.__name__ for each in classes if issubclass(each, tuple)} == small | {"Batch", "Context", "Message"}
    results = [each for each in classes if dataclasses.is_dataclass(each)]
    changeable = [each for each in results if not each.__dataclass_params__.frozen]
    # Not results: the settings of connectors, and the rows that a sink works on.
    assert [
        each for each in changeable if not issubclass(each, headwater.connect.Connector | headwater.connect.Row)
    ] == []


def test_pandas_takes_a_list_of_results(broker: headwater.Broker, topic: str) -> None:
    with headwater.Admin(broker) as admin:
        admin.alter_group_offsets(topic, {(topic, 0): 0})
        lag = pd.DataFrame(admin.lag(topic))
    assert lag[["topic", "partition", "committed", "lag"]].to_numpy().tolist() == [[topic, 0, 0, 0]]
    assert list(pd.DataFrame(broker.topics[topic].partitions).columns) == ["partition", "start", "end"]


@pytest.fixture(params=["headwater", "headwater.notes"])
def logger(request: pytest.FixtureRequest) -> Iterator[logging.Logger]:
    logger = logging.getLogger(request.param)
    level = logger.level
    yield logger
    logger.setLevel(level)


def test_a_logger_turns_notes_off(logger: logging.Logger, capsys: pytest.CaptureFixture[str]) -> None:
    notebook.note("100% shown")
    logger.setLevel("WARNING")
    notebook.note("hidden")
    assert capsys.readouterr().err == "headwater: 100% shown\n"


def test_notes_can_be_turned_off_before_the_import() -> None:
    program = "import logging; logging.getLogger('headwater.notes').setLevel('WARNING')\n"
    assert run(f"{program}from headwater._display.notebook import note; note('hidden')").stderr == ""
