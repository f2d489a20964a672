"""`headwater export`."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import headwater
import pytest
from headwater import lake
from headwater.lake._stores.disk import locked_directory
from support.lakes import Lake
from support.waiting import until

# Every command of this file runs as if no optional package were installed.
WITHOUT_EXTRAS = """
import runpy, sys
sys.modules.update(dict.fromkeys(["pyarrow", "polars", "pandas", "numpy", "typing_extensions"]))
runpy.run_module("headwater", run_name="__main__")
"""


def command(table: Lake, *options: str) -> list[str]:
    return [sys.executable, "-c", WITHOUT_EXTRAS, "export", table.topic, "-b", table.target, "--to", table.to, *options]


def run(table: Lake, *options: str, code: int = 0) -> subprocess.CompletedProcess[str]:
    ended = subprocess.run(command(table, *options), capture_output=True, text=True, check=False)
    assert ended.returncode == code, ended.stderr
    return ended


@pytest.mark.unix("signals")
def test_follow_until_a_signal_and_continue_without_options(directory: Lake) -> None:
    directory.send(4)
    options = ["--follow", "--commit-interval", "0.05", "--value-format", "json", "--value-schema", "n int"]
    with subprocess.Popen(command(directory, *options, "--start", "0:1,1:0"), stderr=subprocess.PIPE, text=True) as ran:
        try:
            assert any("exported 3 records" in line for line in ran.stderr)
            directory.send(2)
            assert "exported 5 records, 0.0 MB, lag 0\n" in ran.stderr
        finally:
            ran.send_signal(signal.SIGTERM)
        assert ran.wait() == 0
    directory.send(2)
    summary = json.loads(run(directory, "--json").stdout)
    assert (summary["records"], re.sub("/[^,@]+", "", summary["end_offsets"])[:8]) == (2, "0:4,1:4@")
    assert directory.column() == list(range(1, 8))


def test_the_hint_about_types_names_flags_that_work(directory: Lake) -> None:
    for value, code in [(1, 0), ("a", 1)]:
        directory.send([{"x": value}])
        ended = run(directory, code=code)
    for flag in ("`--retype`", "`--value-schema 'x string, ...'`", "`--dead-letters`", "`--bad-rows column`"):
        assert flag in ended.stderr
    retyped = run(directory, "--retype", "--value-schema", "x string, ...")
    assert "changed types: `x` from long to string" in retyped.stderr
    assert directory.column("x") == ["1", "a"]


@pytest.mark.parametrize("options", [[], ["--value-format=bytes"]])
def test_the_same_plain_command_continues(directory: Lake, options: list[str]) -> None:
    for count in (3, 2):
        directory.send(count)
        assert json.loads(run(directory, "--json", *options).stdout)["records"] == count
    prefix = "" if options else "__"
    rows = directory.polars().select(f"{prefix}partition", f"{prefix}offset").collect().rows()
    assert sorted(rows) == [(0, 0), (0, 1), (0, 2), (1, 0), (1, 1)]


def test_two_commands_follow_one_table(directory: Lake) -> None:
    directory.send(4)
    run(directory, "--value-format", "json")
    follow = command(directory, "--follow", "--commit-interval", "0.05")

    def is_exported() -> bool:
        assert [follower.poll() for follower in followers] == [None, None]
        return lake.describe_table(directory.to).records >= directory.sent

    with ExitStack() as stack:
        followers = [stack.enter_context(subprocess.Popen(follow)) for _ in range(2)]
        for follower in followers:
            stack.callback(follower.kill)
        for value in ({"amount": 1}, {"amount": 0.5}):
            directory.send([value] * 2)
            until(is_exported)
    assert directory.export().records == 0
    directory.check_complete()


@pytest.mark.long
def test_errors_name_the_flags(directory: Lake) -> None:
    directory.export()
    directory.send(4)
    headwater.Admin(directory.target).delete_records({(directory.topic, 0): 2})
    assert "`--on-data-loss deleted` accepts this loss" in run(directory, code=1).stderr
    assert "created without `--partition-by`" in run(directory, "--partition-by", "__timestamp", code=2).stderr
    accepted = run(directory, "--on-data-loss", "warn", "--json")
    assert f"warning: {directory.topic}-0: offsets 0 to 1" in accepted.stderr
    assert any("offsets 0 to 1" in warning for warning in json.loads(accepted.stdout)["warnings"])
    directory.topic = "missing"
    assert "does not exist\nhint: `headwater topic list`" in run(directory, "--overwrite", code=1).stderr


def test_a_missing_package_names_its_extra(directory: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "pyiceberg", None)
    with pytest.raises(
        headwater.errors.MissingLibraryError, match=r'extra `iceberg`\nhint: pip install "pyarrow>=\d+" "pyiceberg'
    ):
        directory.export(format="iceberg")


def test_folders_widening_merging_and_dead_letters_need_no_extra(directory: Lake) -> None:
    options = [
        "--value-format",
        "json",
        "--partition-by",
        "__partition,day(__timestamp)",
        "--merge",
        "--dead-letters",
        "dead",
    ]
    for amount in (1, 0.5):
        directory.send([{"amount": amount}] * 2, days=[0, 1])
        with headwater.Producer(directory.target) as producer:
            producer.produce(directory.topic, "{")
        assert "dead letters 1" in run(directory, *options).stderr
    assert (directory.column("amount"), lake.describe_table(directory.to).files) == ([1, 1, 0.5, 0.5], 2)


def test_an_empty_topic_shows_no_schema(directory: Lake) -> None:
    assert "value schema" not in run(directory).stderr


@pytest.mark.long
def test_typed_values(directory: Lake) -> None:
    directory.send([{}, {}, {"n": "text"}])
    typed = ["--value-format", "json", "--value-schema", "n long"]
    assert "`--bad-rows column`" in run(directory, *typed, code=1).stderr
    assert "unknown type `number`" in run(directory, *typed[:3], "a number", code=2).stderr
    assert "unknown column `n`" in run(directory, "--value-format=bytes", "--columns", "n", code=2).stderr
    assert not Path(directory.to).exists()
    assert run(directory, *typed, "--bad-rows", "column", "--columns", "__offset,__fields", "--quiet").stderr == ""
    assert lake.describe_table(directory.to).columns == ["__offset", "n", "__value_error", "__value_raw"]
    stderr = run(directory, *typed[:2], "--overwrite", "--end", "1").stderr
    assert "value schema: n long\n" in stderr
    assert "exported 2 records" in stderr


def test_an_export_of_many_fetches_is_complete(directory: Lake) -> None:
    with headwater.Producer(directory.target) as producer:
        producer.produce_many(directory.topic, [bytes(1000)] * 8000, partition=0)
    assert json.loads(run(directory, "--value-format=bytes", "--json").stdout)["records"] == 8000


def test_a_locked_data_directory_names_its_process(directory: Lake, tmp_path: Path) -> None:
    with headwater.Broker(tmp_path / "data", listen=None):
        stderr = run(directory, "--data", str(tmp_path / "data"), code=1).stderr
    assert f"process {os.getpid()}" in stderr
    assert "\nhint: " in stderr


@pytest.mark.long
@pytest.mark.unix("signals")
@pytest.mark.parametrize("what", ["another exporter", "the cluster"])
def test_a_wait_is_reported_and_can_be_interrupted(directory: Lake, what: str) -> None:
    directory.export()
    if what == "the cluster":
        directory.target = "127.0.0.1:1"
    patient = command(directory, "-X", "default.api.timeout.ms=1000000")
    with (
        locked_directory(Path(directory.to, "_headwater")),
        subprocess.Popen(patient, stderr=subprocess.PIPE, text=True) as ran,
    ):
        try:
            assert any(f"waiting for {what}" in line for line in ran.stderr)
            ran.send_signal(signal.SIGINT)
            assert ran.wait() == 130
        finally:
            ran.kill()
