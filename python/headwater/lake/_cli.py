"""`headwater export` to a table. `rust/headwater-cli/src/commands/export/lake.rs` has the arguments."""

from __future__ import annotations

import json
import logging
import re
import sys
from pathlib import Path
from typing import Any

from headwater._command import INTERRUPTED, stop_on_signal
from headwater.errors import HeadwaterError
from headwater.lake._exporter import Exporter, logger
from headwater.lake._progress import Progress

# The Python arguments that messages name.
ARGUMENT = re.compile(
    r"`?\b(on_data_loss|bad_rows|partition_by|commit_interval|commit_records|schema_registry"
    r"|(?:key|value)_(?:schema|format))\b"
    r'(?:="([\w-]+)")?`?'
)


class _Notes(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        # Erases the line of progress.
        erase = "\x1b[K" if sys.stderr.isatty() else ""
        print(f"{erase}{'warning: ' if record.levelno > logging.INFO else ''}{record.getMessage()}", file=sys.stderr)


class _CommitLines:
    """Shows progress in a log file: one line for each commit."""

    commits = 0

    def __call__(self, progress: Progress) -> None:
        if progress.commits > self.commits:
            self.commits = progress.commits
            logger.info("%s", progress)


def _as_flag(argument: re.Match[str]) -> str:
    return f"`--{' '.join(filter(None, argument.groups())).replace('_', '-')}`"


def _exporter(arguments: dict[str, Any]) -> Exporter:
    options = {name: value for name, value in (arguments["options"] | arguments["scan"]).items() if value is not None}
    if arguments["start"] != [None, None]:
        options["start"] = tuple(arguments["start"])
    connection = arguments["connection"]
    # Kafka's default of one minute is too long at a terminal.
    config = {"default.api.timeout.ms": 15_000} | connection["config"]
    target = Path(arguments["data"]) if "data" in arguments else connection["target"]
    progress = _CommitLines() if arguments["follow"] and not sys.stderr.isatty() else not arguments["quiet"]
    return Exporter(arguments["topic"], target, arguments["to"], config=config, progress=progress, **options)


def main(**arguments: Any) -> int:
    logger.addHandler(_Notes())
    logger.setLevel(logging.WARNING if arguments["quiet"] else logging.INFO)
    is_interrupted = False

    def stop() -> None:
        nonlocal is_interrupted
        is_interrupted = True
        exporter.stop()

    try:
        exporter = _exporter(arguments)
        with stop_on_signal(stop):
            progress = exporter.run(arguments["follow"])
    except HeadwaterError as error:
        raise type(error)(ARGUMENT.sub(_as_flag, str(error))) from None
    if arguments["json"]:
        # `rows` and `end_offsets` are named as in the summary of a single export.
        counts = {name: getattr(progress, name) for name in ("bytes_written", "files", "commits", "lag")}
        summary = {"target": arguments["to"], "rows": progress.records, **counts, "end_offsets": progress.offsets}
        print(json.dumps(summary, indent=2))
    else:
        logger.info("%s; the next export to `%s` continues from here", progress, arguments["to"])
    # A signal is the normal end of `--follow`.
    return INTERRUPTED if is_interrupted and not arguments["follow"] else 0
