"""Runs the export of `headwater.lake` as a pipeline."""

from __future__ import annotations

import inspect
import os
from dataclasses import dataclass, field
from typing import Any

from headwater._headwater import scan
from headwater.connect._connector import Connector, PipelineError
from headwater.connect._transfer import await_topic
from headwater.connect._worker import Worker
from headwater.errors import ConfigError


@dataclass(kw_only=True)
class LakeSink(Connector):
    """Appends a topic to a Parquet, Iceberg or Delta table, exactly once. The table stores the offsets.

    Attributes:
        topic: the topic to read. The sink waits until it exists.
        to: the directory, URL or name of the table.
        interval: seconds between commits once the sink has caught up.
        options: more arguments of `headwater.lake.Exporter`, such as `format`, `partition_by` and `value_format`.
    """

    topic: str
    to: str | os.PathLike[str]
    interval: float = 60.0
    options: dict[str, Any] = field(default_factory=dict, repr=False)

    def __post_init__(self) -> None:
        if self.dead_letter is not None:
            raise ConfigError(
                'a lake sink has no `dead_letter`\nhint: the option `bad_rows = "column"` keeps bad records'
            )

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
    known = {each.name for each in parameters if each.kind is each.KEYWORD_ONLY} - {"end"}
    if unknown := options.keys() - known:
        raise ConfigError(f"unknown option `{min(unknown)}`\nhint: the options are {', '.join(sorted(known))}")


def run_lake(sink: LakeSink, worker: Worker) -> None:
    from headwater import lake

    _check_options(sink.options)
    counted = 0

    def report(progress: lake.Progress) -> None:
        nonlocal counted
        worker.progress(progress.records - counted)
        worker.status.offsets = {str(partition): offset for partition, offset in progress.offsets.items()}
        counted = progress.records

    options: dict[str, Any] = {"config": worker.cluster.config or None, **sink.options, "progress": report}
    while await_topic(worker, sink.topic):
        counted = 0
        exporter = lake.Exporter(sink.topic, worker.cluster.target, sink.to, **options)
        worker.on_stop = exporter.stop
        if not worker.stopping.is_set():
            report(exporter.run())
            worker.end_round(sink.interval)
