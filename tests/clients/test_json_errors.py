"""With `--json`, every command prints its error as one line of JSON on stderr."""

from __future__ import annotations

import json

import pytest
from headwater import _headwater
from headwater._process import commands
from support.server import headwater


def only_error(output):
    assert output.out == ""
    [line] = output.err.splitlines()
    error = json.loads(line)
    assert list(error) == ["error", "hint"]
    return error


@pytest.mark.parametrize(
    ("arguments", "message", "hint"),
    [
        ("topic list --jsno --json", "unexpected argument '--jsno' found", "tip: a similar argument exists"),
        ("topic describe --json", "the following required arguments were not provided: <TOPIC>", "Usage:"),
        ("export --json", "the following required arguments", "--help"),
        ("tpic --json", "unrecognized subcommand 'tpic'", "topic"),
    ],
)
def test_a_usage_error(capfd, arguments, message, hint):
    assert _headwater.run_cli(arguments.split()) == commands.USAGE
    error = only_error(capfd.readouterr())
    assert error["error"].startswith(message)
    assert hint in error["hint"]


def test_help_and_errors_without_the_option_stay_text(capfd):
    assert _headwater.run_cli(["topic", "list", "--json", "--help"]) == 0
    assert "Usage:" in capfd.readouterr().out
    assert _headwater.run_cli(["topic", "list", "--", "--json"]) == commands.USAGE
    assert capfd.readouterr().err.startswith("error: ")


@pytest.mark.parametrize(
    "arguments",
    [
        ["topic", "describe", "missing"],
        ["sql", "SELECT * FROM missing"],
        pytest.param(["connect", "check", "missing.toml"], marks=pytest.mark.long),
        pytest.param(["export", "missing", "--to", "lake"], marks=pytest.mark.long),
        pytest.param(["backup", "check", "missing"], marks=pytest.mark.long),
    ],
    ids=lambda arguments: arguments[0],
)
def test_a_failure_says_the_same_as_without_the_option(broker, monkeypatch, tmp_path, arguments):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HEADWATER_BOOTSTRAP", broker.bootstrap_servers)
    as_text = headwater(*arguments, check=False)
    as_json = headwater(*arguments, "--json", check=False)
    assert as_json.returncode == as_text.returncode != 0
    error = json.loads(as_json.stderr)
    lines = f"error: {error['error']}" + (f"\nhint: {error['hint']}" if error["hint"] else "")
    assert as_text.stderr.decode().splitlines() == lines.splitlines()
