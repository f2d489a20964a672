"""Runs the commands of `headwater` that are implemented in Python. The Rust tool has parsed their arguments."""

from __future__ import annotations

import importlib
import json
import re
import shlex
import signal
import sys
import warnings
from pathlib import Path
from typing import Any

from headwater._headwater import BackupSnapshot
from headwater._process.platforms import use_utf8
from headwater._provided import COMMANDS
from headwater._terminal import printable
from headwater.errors import ConfigError, HeadwaterError, MisuseError

FAILED = 1
USAGE = 2
INTERRUPTED = 130
_FLAGS = {
    "config": "client-config",
    "cluster": "bootstrap",
    "tables": "topic-option",
    "storage_options": "storage-option",
    "basic.auth.user.info": "schema-registry-config basic.auth.user.info=USER:PASSWORD",
}
_SIGNALS = (signal.SIGINT, signal.SIGTERM)


def run(command: str, arguments: str) -> int:
    """Calls `main` of the command's module with the JSON `arguments` that are not null, and returns the exit code."""
    use_utf8()
    for number in _SIGNALS:
        signal.signal(number, signal.default_int_handler)
    # Our warnings report lost records, so `PYTHONWARNINGS` must not hide them.
    warnings.simplefilter("default", RuntimeWarning)
    warnings.showwarning = lambda message, *_, **__: print(f"warning: {with_flags(message)}", file=sys.stderr)
    given = {name: value for name, value in json.loads(arguments).items() if value is not None}
    as_json = given.get("json", False)
    try:
        return int(importlib.import_module(f"headwater.{COMMANDS[command]}").main(**given))
    except KeyboardInterrupt:
        return INTERRUPTED
    except (HeadwaterError, OSError, ImportError) as error:
        print_error(error, as_json)
        return USAGE if isinstance(error, ConfigError | MisuseError) else FAILED
    except Exception as error:
        if not as_json:
            raise
        print_error(f"{type(error).__name__}: {error}", as_json, hint="run it without `--json` to see the traceback")
        return FAILED


def print_error(error: object, as_json: bool, hint: str | None = None) -> None:
    """Prints an error in the formats of `print_error` in the Rust tool."""
    if not as_json:
        print(f"error: {with_flags(error)}", file=sys.stderr)
        return
    message = with_flags(error)
    if "\nhint: " in message:
        message, hint = message.split("\nhint: ", 1)
    print(json.dumps({"error": message, "hint": hint}, separators=(",", ":")), file=sys.stderr)


def cluster_to_read(
    bootstrap: str, data: str | None, backup: str | None, at: str | None, options: dict[str, Any]
) -> str | Path | BackupSnapshot:
    """Returns what the options with these names select."""
    if backup is not None:
        return BackupSnapshot(backup, at=at, storage_options=options.get("storage_options"))
    return Path(data) if data else bootstrap


def with_flags(problem: object) -> str:
    """Returns the text of an error or a warning, with options instead of Python's arguments."""
    text = problem.describe(as_flag) if isinstance(problem, HeadwaterError) else printable(str(problem))
    return re.sub("`(overwrite|retype)=True`", r"`--\1`", text)


def as_flag(name: str, value: str | None) -> str:
    """Spells a Python argument as an option of the command line."""
    flag = "--" + _FLAGS.get(name, name).replace("_", "-")
    return flag if value is None else f"{flag} {shlex.quote(value)}"
