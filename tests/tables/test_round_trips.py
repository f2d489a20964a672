"""Random tables of all types keep their values through `send_arrow` and every reader. tests/spark adds Spark."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlencode
from urllib.request import urlopen

import duckdb
import headwater
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from support.random_tables import TYPES, differences, random_table, value_schema

pytestmark = pytest.mark.strict_warnings

SEEDS = [0, 1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 12))]


def read_in_every_way(
    broker: headwater.Broker, topic: str, folder: Path, **options: Any
) -> Iterator[tuple[str, pa.Table]]:
    scan = headwater.scan(topic, broker, **options)
    yield "scan", pa.table(scan)
    with headwater.Consumer(broker, topic) as consumer:
        polled: list[pa.Table] = []
        while sum(map(len, polled)) < scan.count():
            polled.append(pa.table(consumer.poll_arrow(max_records=5, **options)))
    yield "poll_arrow", pa.concat_tables(polled)

    query = urlencode(options | ({"value_schema": str(scan.value_schema)} if "value_schema" in options else {}))
    url = f"{broker.console().url}/api/v1/topics/{topic}/records"
    with urlopen(f"{url}.arrow?{query}") as response:
        yield "records.arrow", pa.ipc.open_stream(response.read()).read_all()
    with urlopen(f"{url}.parquet?{query}") as response:
        yield "records.parquet", pq.read_table(pa.BufferReader(response.read()))

    with pytest.warns(RuntimeWarning, match="decimals of up to 38 digits"):
        headwater.export(topic, broker, folder, progress=False, **options)
    with duckdb.connect() as database:
        yield "export in DuckDB", pa.table(database.read_parquet(f"{folder}/*/*.parquet"))
    yield "export in Polars", pl.read_parquet(f"{folder}/*/*.parquet").to_arrow()
    # With its default types, pandas itself rounds the integers of a column that has nulls.
    assert len(pd.read_parquet(folder)) == scan.count()
    yield "export in pandas", pa.table(pd.read_parquet(folder, dtype_backend="pyarrow"))


@pytest.mark.parametrize("value_format", ["json", "avro"])
@pytest.mark.parametrize("seed", SEEDS)
def test_every_reader_returns_what_was_sent(
    broker: headwater.Broker, topic: str, tmp_path: Path, seed: int, value_format: Any
) -> None:
    table = random_table(seed, TYPES[value_format])
    with headwater.Producer(broker) as producer:
        for part in (table[:5], table[5:]):
            producer.send_arrow(topic, part, value_format=value_format)
    options = {"value_schema": value_schema(table)} if value_format == "json" else {}
    for reader, read in read_in_every_way(broker, topic, tmp_path / "export", value_format=value_format, **options):
        assert differences(table, read) == [], reader


def test_avro_rejects_a_number_that_it_cannot_hold(broker: headwater.Broker, topic: str) -> None:
    table = pa.table({"n": pa.array([2**63], pa.uint64())})
    with headwater.Producer(broker) as producer, pytest.raises(headwater.MisuseError, match=r"`n`: .* out of range"):
        producer.send_arrow(topic, table, value_format="avro")
