"""`headwater export`. `rust/headwater-cli/src/commands/export.rs` has the arguments."""

from __future__ import annotations

import logging
import sys
import warnings
from json import dumps
from typing import Any

from headwater._process.commands import cluster_to_read, with_flags
from headwater.errors import BrokerError
from headwater.lake._exporter import Exporter
from headwater.lake._progress import Progress
from headwater.lake._tables.table import log

WARNINGS_MAX = 100


class _Notes(logging.Handler):
    """Prints messages, and keeps the latest warnings for the summary."""

    def __init__(self) -> None:
        super().__init__()
        self.warnings: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        if record.levelno > logging.INFO:
            self.warnings = [*self.warnings, record.getMessage()][-WARNINGS_MAX:]
        # Erases the line of progress.
        erase = "\x1b[K" if sys.stderr.isatty() else ""
        print(f"{erase}{'warning: ' if record.levelno > logging.INFO else ''}{record.getMessage()}", file=sys.stderr)


class _CommitLines:
    """Shows progress in a log file: a line whenever there are new commits."""

    commits = 0

    def __call__(self, progress: Progress) -> None:
        if progress.commits > self.commits:
            self.commits = progress.commits
            log.info("%s", progress)


def main(
    *,
    cluster: str,
    config: dict[str, Any],
    follow: bool,
    json: bool,
    quiet: bool,
    data: str | None = None,
    backup: str | None = None,
    at: str | None = None,
    **options: Any,
) -> int:
    log.addHandler(notes := _Notes())
    warnings.showwarning = lambda message, *_, **__: log.warning("%s", with_flags(message))
    log.setLevel(logging.WARNING if quiet else logging.INFO)
    # Kafka's default of one minute is too long at a terminal.
    config = {"default.api.timeout.ms": 15_000} | config
    exporter = Exporter(cluster=cluster_to_read(cluster, data, backup, at, options), config=config, **options)
    try:
        if follow:
            progress = exporter.run(progress=not quiet if sys.stderr.isatty() else _CommitLines())
        else:
            progress = exporter.catch_up(progress=not quiet)
    except BrokerError as error:
        if error.code == "UNKNOWN_TOPIC_OR_PARTITION":
            raise BrokerError(error.message, hint="`headwater topic list` shows the topics") from None
        raise
    if json:
        summary = {"to": options["to"], **vars(progress), "end_offsets": progress.end_offsets.text}
        del summary["uncommitted"], summary["state"], summary["blocked_by"]
        print(dumps(summary | {"warnings": notes.warnings}, indent=2))
    else:
        log.info("%s; the next export to `%s` continues from here", progress, options["to"])
    return 0
