"""`headwater export` to a table."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
import time
from contextlib import ExitStack

import headwater
import pytest
from headwater import lake
from lakes import Lake


def command(table: Lake, *options: str) -> list[str]:
    return [sys.executable, "-m", "headwater", "export", table.topic, "-b", table.target, "--to", table.to, *options]


def run(table: Lake, *options: str, code: int = 0) -> subprocess.CompletedProcess[str]:
    ended = subprocess.run(command(table, *options), capture_output=True, text=True, check=False)
    assert ended.returncode == code, ended.stderr
    return ended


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
    assert (summary["rows"], summary["end_offsets"]) == (2, {"0": 4, "1": 4})
    assert directory.column() == list(range(1, 8))


@pytest.mark.parametrize("options", [[], ["--value-format", "json"]])
def test_the_same_plain_command_continues(directory: Lake, options: list[str]) -> None:
    for count in (3, 2):
        directory.send(count)
        assert json.loads(run(directory, "--json", *options).stdout)["rows"] == count
    rows = directory.polars().select("partition", "offset").collect().rows()
    assert sorted(rows) == [(0, 0), (0, 1), (0, 2), (1, 0), (1, 1)]


def test_two_commands_follow_a_single_export(directory: Lake) -> None:
    directory.send(4)
    run(directory, "--value-format", "json")
    follow = command(directory, "--follow", "--commit-interval", "0.05")
    with ExitStack() as stack:
        followers = [stack.enter_context(subprocess.Popen(follow)) for _ in range(2)]
        for follower in followers:
            stack.callback(follower.kill)
        for value in ({"amount": 1}, {"amount": 0.5}):
            directory.send([value] * 2)
            while lake.describe(directory.to).records < directory.sent:
                assert [follower.poll() for follower in followers] == [None, None]
                time.sleep(0.05)
    assert directory.export().records == 0
    directory.check_complete()


def test_errors_name_the_flags(directory: Lake) -> None:
    directory.export()
    directory.send(4)
    headwater.Admin(directory.target).delete_records({(directory.topic, 0): 2})
    assert "`--on-data-loss warn` accepts the gap" in run(directory, code=1).stderr
    assert "`--overwrite` does not apply" in run(directory, "--overwrite", code=2).stderr
    assert f"warning: {directory.topic}-0: offsets 0 to 1" in run(directory, "--on-data-loss", "warn").stderr


def test_a_missing_package_names_its_extra(directory: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "pyiceberg", None)
    with pytest.raises(
        headwater.MissingLibraryError, match=r"extra `iceberg`\nhint: pip install 'pyarrow>=21' 'pyiceberg"
    ):
        directory.export(format="iceberg")
