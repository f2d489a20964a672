"""Names and values that clients choose never control a terminal, and never become a command in a hint."""

import json
import os
import re
import shlex
import subprocess
import sys
from contextlib import suppress

import headwater
import pytest
from headwater._process.commands import as_flag
from headwater.errors import HeadwaterError
from headwater.lake._messages import log

pytestmark = pytest.mark.unix("a pseudo-terminal")

# Sets the window's title, and clears the screen with the one-character form of `ESC [`.
CODES = "\x1b]0;title\x07\x9b2J"
NAME = f"name{CODES}"


def on_terminal(*arguments):
    """Returns what a program shows, without the codes of its own colours and progress line."""
    ours, theirs = os.openpty()
    environment = os.environ | {"COLUMNS": "200"}
    with subprocess.Popen([sys.executable, *arguments], stdout=theirs, stderr=theirs, env=environment):
        os.close(theirs)
        shown = b""
        with suppress(OSError):
            while chunk := os.read(ours, 1 << 16):
                shown += chunk
    os.close(ours)
    return re.sub(r"\x1b\[[0-9;]*[mK]|\r", "", shown.decode())


def assert_escaped(shown):
    assert "title" in shown, shown
    assert not re.search("[\x1b\x07\x9b]", shown), repr(shown)


@pytest.fixture(scope="module")
def address():
    with headwater.Broker() as broker:
        with headwater.Producer(broker) as producer:
            producer.produce("named", {NAME: CODES}, key=CODES, headers={NAME: CODES})
            producer.produce("mixed", {NAME: 1})
            producer.produce("mixed", {NAME: "x"})
        with headwater.Consumer(broker, "named", group=NAME) as consumer:
            next(iter(consumer))
        yield broker.bootstrap_servers


@pytest.mark.parametrize(
    "command",
    [
        ["consume", "named", "--format", r"%k %v %h\n"],
        ["consume", "named", "--json"],
        ["group", "list"],
        ["group", "list", "--json"],
        ["group", "describe", NAME],
        ["group", "describe", f"missing{CODES}"],
        ["sql", "FROM named"],
        ["sql", "DESCRIBE named"],
        ["sql", "FROM named", "--format", "csv"],
        ["sql", "FROM named", "--format", "json"],
        ["sql", "SELECT name FROM named"],
        ["sql", "FROM mixed"],
    ],
    ids=lambda command: ascii(" ".join(command)),
)
def test_commands_escape_codes(address, command):
    assert_escaped(on_terminal("-m", "headwater", *command, "--bootstrap", address))


def test_an_export_escapes_codes(address, tmp_path):
    assert_escaped(on_terminal("-m", "headwater", "export", "mixed", "--to", str(tmp_path), "--bootstrap", address))


def test_json_on_a_terminal_keeps_its_meaning(address):
    shown = on_terminal("-m", "headwater", "group", "list", "--json", "--bootstrap", address)
    assert NAME in [value for group in json.loads(shown) for value in group.values()]


@pytest.mark.parametrize(
    "read",
    [
        "headwater.scan('mixed', address).to_arrow()",
        "headwater.scan('mixed', address, value_schema=pyarrow.schema({name: 'int64'})).to_arrow()",
        "pyarrow.table(headwater.scan('mixed', address, value_schema=pyarrow.schema({name: 'int64'})))",
        "headwater.scan('named', address, columns=['name']).to_arrow()",
    ],
)
def test_notes_warnings_and_errors_escape_codes(address, read):
    assert_escaped(on_terminal("-c", f"import headwater, pyarrow\naddress, name = {(address, NAME)!a}\n{read}"))


def test_the_log_of_a_broker_escapes_codes():
    program = f"""
import headwater, os
os.environ["HEADWATER_LOG"] = "debug"
with headwater.Broker() as broker:
    with headwater.Producer(broker) as producer:
        producer.produce("t", "v")
    with headwater.Consumer(broker, "t", group={NAME!a}) as consumer:
        next(iter(consumer))
"""
    assert_escaped(on_terminal("-c", program))


def test_loggers_and_errors_escape_codes(caplog):
    log.warning("the column %s", NAME)
    error = HeadwaterError(NAME, hint=NAME)
    for text in (caplog.text, str(error), error.message, error.hint, str(error.reworded(NAME, hint=NAME))):
        assert_escaped(text)


@pytest.mark.parametrize("value", ["day(time)", "a;b", "$HOME", "*", "it's"])
def test_the_value_in_a_hint_is_one_word(value):
    echoed = subprocess.check_output(f"printf '%s\\n' {as_flag('columns', value)}", shell=True, text=True)
    assert echoed.splitlines() == shlex.split(as_flag("columns", value)) == ["--columns", value]
