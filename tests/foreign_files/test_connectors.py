"""The sources that read a folder, in which others also have files."""

from __future__ import annotations

import contextlib
from pathlib import Path

import headwater
import pytest
from headwater.connect import FileSource, LakeSink, LogSource, Runner, SqlSink
from support.foreign_files import COMPANIONS, LITTER, ForeignFiles
from support.pipelines import Pipeline


@pytest.fixture
def pipeline(broker: headwater.Broker, fresh) -> Pipeline:
    return Pipeline(broker, fresh("pipeline"))


def test_a_file_source_skips_litter(pipeline: Pipeline, tmp_path: Path) -> None:
    (tmp_path / "a.data").write_text('{"n": 1}\n')
    foreign = ForeignFiles()
    for name in (*LITTER, *(pattern.format(name="a.data") for pattern in COMPANIONS)):
        foreign.add(tmp_path, name)
    with contextlib.suppress(OSError, UnicodeError):
        foreign.add(tmp_path, "caf\udce9.data")
    pipeline.run(FileSource(path=tmp_path, topic=pipeline.name, pattern="**/*", format="jsonl", stable_for=0))
    assert pipeline.values() == [{"n": 1}]
    foreign.check()


def test_a_log_source_skips_copies_of_its_files(pipeline: Pipeline, tmp_path: Path) -> None:
    (folder := tmp_path / "logs").mkdir()
    for number, name in enumerate(("app.log-20260131", "app.log.1", "app.log")):
        (folder / name).write_text(f"{number}\n")
    (foreign := ForeignFiles()).plant(folder)
    foreign.add(folder, "app.log.2024/notes.txt")
    pipeline.run(LogSource(path=folder / "app.log", topic=pipeline.name))
    assert sorted(pipeline.values()) == [0, 1, 2]
    foreign.check()


@pytest.mark.parametrize("name", ["app.log-20260131-host", "app.log.1.old", "app.log.old"])
def test_a_log_source_warns_about_a_file_that_may_be_rotated(pipeline: Pipeline, tmp_path: Path, name: str) -> None:
    for number, each in enumerate(("app.log", name, "app.log-0~", "app.log-0.gz")):
        (tmp_path / each).write_text(f"{number}\n")
    [warning] = pipeline.run(LogSource(path=tmp_path / "app.log", topic=pipeline.name)).warnings
    assert f"`{name}`" in warning
    assert pipeline.values() == [0]
    pipeline.run(LogSource(path=tmp_path / "app.log", topic=pipeline.name, rotated=name))
    assert pipeline.values() == [0, 1]


def test_pipelines_keep_their_files_when_the_working_directory_changes(
    pipeline: Pipeline, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for number, name in enumerate(("first", "second")):
        (tmp_path / name / "input").mkdir(parents=True)
        (tmp_path / name / "input" / "app.log").write_text(f'{{"n": {number}}}\n')
    (foreign := ForeignFiles()).keep(tmp_path / "second")
    topic = pipeline.name
    connectors = {
        "log": LogSource(path="input/app.log", topic=topic),
        "files": FileSource(path="input", topic=topic, pattern="*", format="jsonl", stable_for=0),
        "sql": SqlSink(url="sqlite:///shop.db", table="numbers", topic=topic),
        "lake": LakeSink(to="table", topic=topic, format="parquet"),
    }
    monkeypatch.chdir(tmp_path / "first")
    runners = [Runner({f"{topic}-{name}": each}, pipeline.target) for name, each in connectors.items()]
    monkeypatch.chdir(tmp_path / "second")
    for runner in runners:
        runner.catch_up()
    assert pipeline.values() == [{"n": 0}, {"n": 0}]
    assert {"shop.db", "table"} <= {path.name for path in (tmp_path / "first").iterdir()}
    foreign.check()
