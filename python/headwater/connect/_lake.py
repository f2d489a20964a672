"""Runs the export of `headwater.lake` as a pipeline."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any

from headwater import lake
from headwater._durations import Duration, seconds
from headwater._runtime.dead_letters import BadRecord
from headwater._sources.formats import FORMAT_OPTIONS
from headwater._types import Position
from headwater.connect._connector import Connector, Context, PipelineError
from headwater.connect._runner.delivery import await_topic
from headwater.connect._runner.transfer import Output
from headwater.connect._runner.worker import PipelineWorker
from headwater.errors import ConfigError
from headwater.lake._exporter import option_names
from headwater.lake._transfer import Transfer


@dataclass(kw_only=True)
class LakeSink(Connector):
    """Appends a topic to a Parquet, Iceberg or Delta table, exactly once. The table stores the offsets.

    With `dead_letters`, records that cannot be decoded go to that topic, at least once, and not into the table.

    Attributes:
        topic: the topic to read. The sink waits until it exists.
        to: the directory, URL or name of the table.
        start: where a new table starts, as in `headwater.scan`; default: the oldest record.
        on_data_loss: the losses after which the sink warns and continues, as in `headwater.scan`.
        commit_interval: the time between commits once the sink has caught up.
        raw: keep the values as bytes, instead of recognizing their format.
        options: more arguments of `headwater.lake.Exporter`, such as `format`, `partition_by` and `current_state`.
    """

    topic: str
    to: str | os.PathLike[str]
    start: Position | None = None
    on_data_loss: str = "fail"
    commit_interval: Duration = "1m"
    raw: bool = False
    options: dict[str, Any] = field(default_factory=dict, repr=False)

    def __post_init__(self) -> None:
        if self.dead_letters is not None and "bad_rows" in self.options:
            raise ConfigError("`dead_letters` and the option `bad_rows` both handle bad records", hint="remove one")
        if self.raw and (formats := self.options.keys() & FORMAT_OPTIONS):
            raise ConfigError(f"`raw` contradicts the option `{min(formats)}`", hint="remove one")

    def identity(self) -> dict[str, Any]:
        to = os.fspath(self.to).rstrip("/")
        return {"topic": self.topic, "to": to if "://" in to or "catalog" in self.options else Path(to).resolve()}

    def check(self, context: Context) -> None:
        _check_options(self.options)
        if (table := self._describe()) and table.topic != self.topic:
            raise PipelineError(f"the table holds the topic `{table.topic}`")

    def reset(self, context: Context) -> None:
        if self._describe():
            raise PipelineError("the offsets are part of the table", hint="delete the table, or change `to`")

    def _describe(self) -> Any:
        return lake.describe(self.to, catalog=self.options.get("catalog"))


def _check_options(options: dict[str, Any]) -> None:
    settings = {each.name for each in fields(LakeSink)}
    if misplaced := options.keys() & settings:
        raise ConfigError(f"`{min(misplaced)}` is a setting of the sink", hint="move it out of `options`")
    known = option_names() - settings - {"end", "overwrite"}
    if unknown := options.keys() - known:
        raise ConfigError(f"unknown option `{min(unknown)}`", hint=f"the options are {', '.join(sorted(known))}")


def run_lake(sink: LakeSink, worker: PipelineWorker) -> None:
    _check_options(sink.options)
    if sink.dead_letters is None:
        _export(sink, worker, None)
        return

    def send(records: list[BadRecord]) -> None:
        for record in records:
            output.reject(record)
        output.commit()

    with closing(Output(worker)) as output:
        output.take_over()
        _export(sink, worker, send)


def _export(sink: LakeSink, worker: PipelineWorker, set_aside: Callable[[list[BadRecord]], None] | None) -> None:
    """Runs the exporter's transfer in the pipeline's thread, which retries after errors."""
    clients, counted = worker.cluster.clients, lake.Progress()

    def report() -> None:
        nonlocal counted
        progress = transfer.progress
        worker.count_bad_rows(progress.bad_rows - counted.bad_rows)
        worker.progress(progress.records - counted.records)
        worker.status.offsets = {str(partition): offset for partition, offset in progress.end_offsets.items()}
        counted = progress

    options: dict[str, Any] = {"config": clients.for_scans, **sink.options}
    options |= {"start": sink.start, "on_data_loss": sink.on_data_loss}
    options |= {"value_format": None} if sink.raw else {}
    settings = lake.Exporter(sink.topic, clients.cluster, sink.to, **options)._settings
    settings.feed.warn = worker.warn
    transfer = Transfer(settings, set_aside, report)
    while await_topic(worker, sink.topic):
        transfer.catch_up(is_following=True)
        report()
        worker.end_round(seconds("commit_interval", sink.commit_interval))
