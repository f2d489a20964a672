"""Runs the export of `headwater.lake` as a pipeline."""

from __future__ import annotations

import inspect
import os
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from headwater._durations import Duration, seconds
from headwater._headwater import scan
from headwater.connect._connector import Connector, PipelineError
from headwater.connect._runner.transfer import Output, await_topic, dead_letter
from headwater.connect._runner.worker import PipelineWorker
from headwater.errors import ConfigError

if TYPE_CHECKING:
    from headwater.lake import BadRecord


@dataclass(kw_only=True)
class LakeSink(Connector):
    """Appends a topic to a Parquet, Iceberg or Delta table, exactly once. The table stores the offsets.

    With `dead_letters`, records that cannot be decoded go to that topic, at least once, and not into the table.

    Attributes:
        topic: the topic to read. The sink waits until it exists.
        to: the directory, URL or name of the table.
        interval: the time between commits once the sink has caught up.
        options: more arguments of `headwater.lake.Exporter`, such as `format`, `partition_by` and `value_format`.
    """

    topic: str
    to: str | os.PathLike[str]
    interval: Duration = "1m"
    options: dict[str, Any] = field(default_factory=dict, repr=False)

    def __post_init__(self) -> None:
        if self.dead_letters is not None and "bad_rows" in self.options:
            raise ConfigError("`dead_letters` and the option `bad_rows` both handle bad records\nhint: remove one")

    def identity(self) -> dict[str, Any]:
        to = os.fspath(self.to).rstrip("/")
        return {"topic": self.topic, "to": to if "://" in to or "catalog" in self.options else Path(to).resolve()}

    def check(self, name: str) -> None:
        _check_options(self.options)
        if (table := self._describe()) and table.topic != self.topic:
            raise PipelineError(f"the table holds the topic `{table.topic}`")

    def reset(self, name: str) -> None:
        if self._describe():
            raise PipelineError("the offsets are part of the table\nhint: delete the table, or change `to`")

    def _describe(self) -> Any:
        from headwater import lake

        return lake.describe(self.to, catalog=self.options.get("catalog"))


def _check_options(options: dict[str, Any]) -> None:
    from headwater import lake

    parameters = [*inspect.signature(lake.Exporter).parameters.values(), *inspect.signature(scan).parameters.values()]
    known = {each.name for each in parameters if each.kind is each.KEYWORD_ONLY}
    known -= {"end", "lake", "on_bad_records"}
    if unknown := options.keys() - known:
        raise ConfigError(f"unknown option `{min(unknown)}`\nhint: the options are {', '.join(sorted(known))}")


def run_lake(sink: LakeSink, worker: PipelineWorker) -> None:
    _check_options(sink.options)
    if sink.dead_letters is None:
        _export(sink, worker)
        return

    def send(records: list[BadRecord]) -> None:
        output.send([dead_letter(record, record.error) for record in records])
        output.commit()

    with closing(Output(worker)) as output:
        output.take_over()
        _export(sink, worker, on_bad_records=send)


def _export(sink: LakeSink, worker: PipelineWorker, **options: Any) -> None:
    from headwater import lake

    counted = 0

    def report(progress: lake.Progress) -> None:
        nonlocal counted
        worker.progress(progress.records - counted)
        worker.status.offsets = {str(partition): offset for partition, offset in progress.offsets.items()}
        counted = progress.records

    options |= {"config": worker.cluster.clients.connection or None, **sink.options, "progress": report}
    while await_topic(worker, sink.topic):
        counted = 0
        exporter = lake.Exporter(sink.topic, worker.cluster.clients.target, sink.to, **options)
        worker.on_stop = exporter.stop
        if not worker.stopping.is_set():
            report(exporter.run())
            worker.end_round(seconds("interval", sink.interval))
