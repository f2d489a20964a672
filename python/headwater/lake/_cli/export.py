"""`headwater export`. `rust/headwater-cli/src/commands/export.rs` has the arguments."""

from __future__ import annotations

import logging
import sys
import warnings
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from json import dumps
from typing import Any

from headwater._display.status_line import terminal
from headwater._process.commands import cluster_to_read, with_flags
from headwater.errors import BrokerError, HeadwaterError
from headwater.lake._cli import DEFAULT_CONFIG
from headwater.lake._cli.metrics import serving
from headwater.lake._exporter import Exporter
from headwater.lake._messages import log
from headwater.lake._progress import COUNTS, Progress
from headwater.lake._workers.selection import has_many, is_missing_topic

WARNINGS_MAX = 100


class _Reporter(logging.Handler):
    """Prints the messages and the summary of an export."""

    def __init__(self, to: str, *, as_json: bool) -> None:
        super().__init__()
        self._to = to
        self._as_json = as_json
        self._warnings: list[str] = []
        self._commits = 0

    def install(self, *, quiet: bool) -> None:
        """Takes over the log of exports and the warnings of the process."""
        log.addHandler(self)
        log.setLevel(logging.WARNING if quiet else logging.INFO)
        warnings.showwarning = lambda message, *_, **__: log.warning("%s", with_flags(message))

    def emit(self, record: logging.LogRecord) -> None:
        # The error of one of many topics is an argument of its message.
        arguments = tuple(with_flags(each) if isinstance(each, HeadwaterError) else each for each in record.args or ())
        text = str(record.msg) % arguments if arguments else str(record.msg)
        if record.levelno > logging.INFO:
            self._warnings = [*self._warnings, text][-WARNINGS_MAX:]
            text = f"warning: {text}"
        terminal.clear()
        print(text, file=sys.stderr)

    def log_new_commits(self, progress: Progress) -> None:
        """Shows progress in a log file: a line whenever there are new commits."""
        if progress.commits > self._commits:
            self._commits = progress.commits
            log.info("%s", progress)

    def summarize(self, progress: Progress) -> None:
        if self._as_json:
            print(dumps({"to": self._to, **_summary(progress), "warnings": self._warnings}, indent=2))
            return
        for name, each in progress.topics.items():
            log.info("%s: %s", name, "failed" if each.state == "failed" else each)
        log.info("%s; the next export to `%s` continues from here", progress, self._to)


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
    reporter = _Reporter(options["to"], as_json=json)
    reporter.install(quiet=quiet)
    if no_merge:
        options["merge"] = False
    topic = topics[0] if len(topics) == 1 else topics
    source = cluster_to_read(cluster, data, backup, at, options)
    exporter = Exporter(topic, source, config=DEFAULT_CONFIG | config, **options)
    try:
        if follow:
            progress = not quiet if sys.stderr.isatty() else reporter.log_new_commits
            with serving(metrics, partial(_progress_by_topic, exporter, topic)) if metrics else nullcontext() as url:
                if url:
                    print(f"metrics: {url}", file=sys.stderr)
                reporter.summarize(exporter.run(progress=progress))
        else:
            reporter.summarize(exporter.catch_up(progress=not quiet))
    except HeadwaterError as error:
        if exporter.progress.topics:
            reporter.summarize(exporter.progress)
        if isinstance(error, BrokerError) and is_missing_topic(error):
            raise BrokerError(error.message, hint="`headwater topic list` shows the topics") from None
        raise
    return 0


def _progress_by_topic(exporter: Exporter, topic: str | list[str]) -> dict[str, Progress]:
    progress = exporter.progress
    if not has_many(topic):
        return {str(topic): progress}
    # If the cluster does not answer, every table waits for it.
    is_waiting = progress.state == "retrying"
    return {
        name: replace(each, state="retrying") if is_waiting and each.state != "failed" else each
        for name, each in progress.topics.items()
    }


def _summary(progress: Progress) -> dict[str, Any]:
    summary = {name: getattr(progress, name) for name in COUNTS}
    if progress.end_offsets:
        summary["end_offsets"] = progress.end_offsets.text
    if progress.topics:
        summary["topics"] = {name: _summary(each) | {"error": each.error} for name, each in progress.topics.items()}
    return summary
