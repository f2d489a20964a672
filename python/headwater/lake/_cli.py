"""`headwater export`. `rust/headwater-cli/src/commands/export.rs` has the arguments."""

from __future__ import annotations

import logging
import sys
import warnings
from contextlib import nullcontext
from dataclasses import replace
from json import dumps
from typing import Any

from headwater._display.status_line import terminal
from headwater._process.commands import cluster_to_read, with_flags
from headwater.errors import BrokerError, HeadwaterError
from headwater.lake._exporter import Exporter
from headwater.lake._messages import log
from headwater.lake._metrics import serving
from headwater.lake._progress import COUNTS, Progress

WARNINGS_MAX = 100


class _Notes(logging.Handler):
    """Prints messages, and keeps the latest warnings for the summary."""

    def __init__(self) -> None:
        super().__init__()
        self.warnings: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        # The error of one of many topics is an argument of its message.
        arguments = tuple(with_flags(each) if isinstance(each, HeadwaterError) else each for each in record.args or ())
        text = str(record.msg) % arguments if arguments else str(record.msg)
        if record.levelno > logging.INFO:
            self.warnings = [*self.warnings, text][-WARNINGS_MAX:]
            text = f"warning: {text}"
        terminal.clear()
        print(text, file=sys.stderr)


class _CommitLines:
    """Shows progress in a log file: a line whenever there are new commits."""

    commits = 0

    def __call__(self, progress: Progress) -> None:
        if progress.commits > self.commits:
            self.commits = progress.commits
            log.info("%s", progress)


def main(
    *,
    topics: list[str],
    cluster: str,
    config: dict[str, Any],
    follow: bool,
    json: bool,
    quiet: bool,
    no_merge: bool = False,
    metrics: str | None = None,
    data: str | None = None,
    backup: str | None = None,
    at: str | None = None,
    **options: Any,
) -> int:
    notes = _Notes()
    log.addHandler(notes)
    warnings.showwarning = lambda message, *_, **__: log.warning("%s", with_flags(message))
    log.setLevel(logging.WARNING if quiet else logging.INFO)
    # Kafka's default of one minute is too long at a terminal.
    config = {"default.api.timeout.ms": 15_000} | config
    if no_merge:
        options["merge"] = False
    topic = topics[0] if len(topics) == 1 else topics
    exporter = Exporter(topic, cluster_to_read(cluster, data, backup, at, options), config=config, **options)

    def tables() -> dict[str, Progress]:
        progress = exporter.progress
        if not isinstance(topic, str) or "*" in topic:
            # If the cluster does not answer, every table waits for it.
            is_waiting = progress.state == "retrying"
            return {
                name: replace(each, state="retrying") if is_waiting and each.state != "failed" else each
                for name, each in progress.topics.items()
            }
        return {topic: progress}

    def summarize(progress: Progress) -> None:
        if json:
            print(dumps({"to": options["to"], **_summary(progress), "warnings": notes.warnings}, indent=2))
            return
        for name, each in progress.topics.items():
            log.info("%s: %s", name, "failed" if each.state == "failed" else each)
        log.info("%s; the next export to `%s` continues from here", progress, options["to"])

    try:
        if follow:
            progress = not quiet if sys.stderr.isatty() else _CommitLines()
            with serving(metrics, tables) if metrics else nullcontext() as url:
                if url:
                    print(f"metrics: {url}", file=sys.stderr)
                summarize(exporter.run(progress=progress))
        else:
            summarize(exporter.catch_up(progress=not quiet))
    except HeadwaterError as error:
        if exporter.progress.topics:
            summarize(exporter.progress)
        if isinstance(error, BrokerError) and error.code == "UNKNOWN_TOPIC_OR_PARTITION":
            raise BrokerError(error.message, hint="`headwater topic list` shows the topics") from None
        raise
    return 0


def _summary(progress: Progress) -> dict[str, Any]:
    summary = {name: getattr(progress, name) for name in COUNTS}
    if progress.end_offsets:
        summary["end_offsets"] = progress.end_offsets.text
    if progress.topics:
        summary["topics"] = {name: _summary(each) | {"error": each.error} for name, each in progress.topics.items()}
    return summary
