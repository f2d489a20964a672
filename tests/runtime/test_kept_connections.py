"""Exports that follow, jobs, sinks and live views open no connections once they run."""

from __future__ import annotations

import json
import uuid
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
import pytest
from headwater import connect, lake, streams
from support.waiting import until

# Each reader yields a function that returns whether it has got this number of records.
HasRead = Callable[[int], bool]
ROUNDS = 6


@contextmanager
def running(work: Any) -> Iterator[None]:
    work.start()
    try:
        yield
    finally:
        work.stop()


@contextmanager
def export(topic: str, address: str, folder: Path) -> Iterator[HasRead]:
    # Each record is a dead letter.
    options = {"value_format": "json", "value_schema": "n boolean", "dead_letters": f"{topic}-bad"}
    with running(exporter := lake.Exporter(topic, address, folder / "table", **options)):
        yield lambda count: exporter.catch_up(progress=False).dead_letters == count


@contextmanager
def job(topic: str, address: str, _: Path) -> Iterator[HasRead]:
    copier = streams.Job(topic, address)
    copier.stream(topic, "n long").to(f"{topic}-output")
    with running(copier):
        yield lambda count: copier.progress.records == count


@contextmanager
def sink(topic: str, address: str, folder: Path) -> Iterator[HasRead]:
    connector = connect.SqlSink(url=f"sqlite:///{folder}/t.db", topic=topic, table="t")
    with running(runner := connect.Runner({topic: connector}, address)):
        yield lambda count: runner.progress[topic].records == count


@contextmanager
def query(topic: str, address: str, _: Path) -> Iterator[HasRead]:
    view = headwater.watch_sql(f'SELECT count(n) FROM "{topic}"', address)

    def has_read(count: int) -> bool:
        view.refresh()
        return str(view).split()[-1] == str(count)

    yield has_read


@pytest.mark.long
@pytest.mark.parametrize("reader", [export, job, sink, query])
def test_a_reader_keeps_its_connections(
    distant: Any, reader: Callable[..., AbstractContextManager[HasRead]], tmp_path: Path
) -> None:
    (broker, relay) = distant
    topic = f"t{uuid.uuid4().hex}"
    headwater.Admin(broker).create_topic(topic, partitions=1)
    opened = []
    with headwater.Producer(broker) as producer:
        producer.send(topic, json.dumps({"n": 0})).result(60)
        with reader(topic, relay.address, tmp_path) as has_read:
            for count in range(2, 2 + ROUNDS):
                relay.reset()
                producer.send(topic, json.dumps({"n": count})).result(60)
                until(lambda count=count: has_read(count))
                opened.append(relay.connections)
    # Some clients, such as the one for the status of a pipeline, connect at a later moment.
    assert opened.count(0) >= 2, opened


@pytest.mark.parametrize("value_schema", [None, "n long"])
def test_an_export_asks_another_registry_only_for_new_schemas(
    broker: headwater.Broker, topic: str, tmp_path: Path, value_schema: str | None
) -> None:
    with headwater.Broker() as registry, headwater.Producer(broker) as producer:
        formats: Any = {"value_format": "avro", "schema_registry": registry.schema_registry_url}
        exporter = lake.Exporter(topic, broker, tmp_path / "table", value_schema=value_schema, **formats)

        def exported(**columns: list[int]) -> int:
            producer.send_arrow(topic, pa.table(columns), **formats)
            producer.flush()
            return exporter.catch_up(progress=False).records

        with running(exporter):
            assert (exported(n=[1]), exported(n=[2], added=[3])) == (1, 2)
            registry.close()
            assert exported(n=[4], added=[5]) == 3
