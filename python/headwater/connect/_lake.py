"""Runs the export of `headwater.lake` as a pipeline."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any, Literal

from headwater import lake
from headwater._arguments.durations import Duration, seconds
from headwater._clients.read_options import DataFormat, Envelope, Schema
from headwater._clients.types import Position
from headwater._runtime.dead_letters import BadRecord
from headwater._runtime.redaction import rewritten
from headwater.connect._connector import Connector, Context, PipelineError
from headwater.connect._runner.delivery import await_topic
from headwater.connect._runner.transfer import Output
from headwater.connect._runner.worker import PipelineWorker
from headwater.errors import ConfigError
from headwater.lake._commits.rule_check import check_rules
from headwater.lake._commits.transfer import Transfer
from headwater.lake._formats.detection import open_table
from headwater.lake._tables.table import Format


@dataclass(kw_only=True)
class LakeSink(Connector):
    """Appends a topic to a Parquet, Iceberg or Delta table, exactly once. The table stores the offsets.

    With `dead_letters`, records that cannot be decoded go to that topic, at least once, and not into the table. The
    other settings are the arguments of `headwater.export`, which describes them.

    Attributes:
        topic: the topic to read. The sink waits until it exists.
        to: the directory, URL or name of the table.
        start: where a new table starts, as in `headwater.scan`; default: the oldest record.
        on_data_loss: the losses after which the sink warns and continues, as in `headwater.scan`.
        group: a consumer group that gets the offsets of the table, as in `Sink`.
        commit_interval: the time between commits once the sink has caught up.
    """

    topic: str
    to: str | os.PathLike[str]
    commit_interval: Duration = "1m"
    # `make fix` writes the following from `WriteOptions` and `ReadOptions`.
    format: Format | None = None
    partition_by: str | list[str] | None = None
    original_values: bool = False
    drop: str | list[str] | None = None
    hash: str | list[str] | None = None
    keep: str | list[str] | None = None
    filter: str | list[str] | None = None
    group: str | None = None
    commit_records: int | None = None
    merge: bool | None = None
    retention: Duration | None = None
    zstd_level: int = 1
    columns: list[str] | None = None
    include_metadata: bool | None = None
    start: Position | None = None
    partitions: list[int] | None = None
    current_state: bool | None = None
    value_format: DataFormat | None = "auto"
    value_schema: Schema | None = None
    key_format: DataFormat | None = None
    key_schema: Schema | None = None
    envelope: Envelope | None = "auto"
    csv_delimiter: str | None = None
    schema_registry: str | dict[str, Any] | None = field(default=None, repr=False)
    bad_rows: Literal["fail", "column"] | None = None
    on_data_loss: str | None = "fail"
    on_unknown_order: Literal["fail", "warn"] | None = "fail"
    isolation_level: Literal["read_committed", "read_uncommitted"] | None = None
    catalog: Any = field(default=None, repr=False)
    storage_options: dict[str, Any] | None = field(default=None, repr=False)
    batch_size: int | None = None
    threads: int | None = None
    # End of what `make fix` writes.

    def __post_init__(self) -> None:
        if self.dead_letters is not None and self.bad_rows is not None:
            raise ConfigError("`dead_letters` and `bad_rows` both handle bad records", hint="remove one")

    def identity(self) -> dict[str, Any]:
        to = os.fspath(self.to).rstrip("/")
        is_local = "://" not in to and self.catalog is None
        return {"topic": self.topic, "to": Path(to).resolve() if is_local else to}

    def _make_paths_absolute(self) -> None:
        to = os.fspath(self.to)
        # The exporter interprets URLs, home directories and the names of a catalog.
        if to and ":" not in to and not to.startswith("~") and self.catalog is None:
            self.to = rewritten(self.to, str(Path(to).absolute()))

    def check(self, context: Context) -> None:
        table = self._describe()
        if table and table.topic != self.topic:
            raise PipelineError(f"the table holds the topic `{table.topic}`")

    def reset(self, context: Context) -> None:
        if self._describe():
            raise PipelineError("the offsets are part of the table", hint="delete the table, or change `to`")

    def _describe(self) -> Any:
        return open_table(self.to, None, self.catalog, self.storage_options).state

    def _exporter_arguments(self) -> dict[str, Any]:
        of_pipeline = {each.name for each in fields(Connector)}
        return {each.name: getattr(self, each.name) for each in fields(LakeSink) if each.name not in of_pipeline}


def run_lake(sink: LakeSink, worker: PipelineWorker) -> None:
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


def _export(
    sink: LakeSink, worker: PipelineWorker, send_dead_letters: Callable[[list[BadRecord]], None] | None
) -> None:
    """Runs the exporter's transfer in the pipeline's thread, which retries after errors."""
    clients = worker.cluster.clients
    counted = lake.Progress()

    def report() -> None:
        nonlocal counted
        progress = transfer.progress
        worker.count_bad_rows(progress.bad_rows - counted.bad_rows)
        worker.progress(progress.records - counted.records)
        worker.note_stored(transfer.stored_offsets)
        counted = progress

    exporter = lake.Exporter(cluster=clients.cluster, config=clients.for_scans, **sink._exporter_arguments())
    transfer = Transfer(sink.topic, exporter._settings, send_dead_letters, report, worker.warn)
    if await_topic(worker, sink.topic):
        check_rules(exporter._settings.rules, [transfer])
    while await_topic(worker, sink.topic):
        if not transfer.is_idle():
            transfer.catch_up(is_following=True)
        report()
        worker.end_round(seconds("commit_interval", sink.commit_interval))
