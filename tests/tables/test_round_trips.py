"""Random tables of all types keep their values through `send_arrow` and every reader. tests/spark adds Spark."""

from __future__ import annotations

import datetime as dt
import json
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any
from urllib.parse import urlencode
from urllib.request import urlopen
from uuid import UUID

import duckdb
import headwater
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import requests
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

    with pytest.warns(RuntimeWarning, match="is rounded to `double`"):
        headwater.export(topic, broker, folder, progress=False, **options)
    with duckdb.connect() as database:
        yield "export in DuckDB", pa.table(database.read_parquet(f"{folder}/*/*.parquet"))
    # Polars 1 exports invalid Arrow for some structs.
    if hasattr(pl, "Map"):
        yield "export in Polars", pl.read_parquet(f"{folder}/*/*.parquet").to_arrow()
    # With its default types, pandas itself rounds the integers of a column that has nulls.
    assert len(pd.read_parquet(folder)) == scan.count()
    yield "export in pandas", pa.table(pd.read_parquet(folder, dtype_backend="pyarrow"))


@pytest.mark.long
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
    with (
        headwater.Producer(broker) as producer,
        pytest.raises(headwater.errors.MisuseError, match=r"`n`: .* out of range"),
    ):
        producer.send_arrow(topic, table, value_format="avro")


@pytest.mark.long
@pytest.mark.parametrize("method", ["to_arrow", "to_pandas", "to_polars"])
@pytest.mark.parametrize("value_format", ["json", "avro"])
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.filterwarnings("ignore:Polars 1 has no maps")
def test_a_frame_that_was_read_can_be_sent(broker: Any, topic: str, seed: int, value_format: Any, method: str) -> None:
    # Polars has no decimals with more than 38 digits.
    table = random_table(seed, [kind for kind in TYPES[value_format] if not pa.types.is_decimal256(kind)])
    options = {"value_schema": value_schema(table)} if value_format == "json" else {}
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, table, value_format=value_format)
        producer.flush()
        frame = getattr(headwater.Topic(topic, broker), method)(**options)
        if method == "to_polars" and not hasattr(pl, "Map"):
            # Polars 1 has lists instead of maps, so it cannot send the same types.
            assert differences(table, frame[list(range(len(frame)))].to_arrow()) == []
            return
        producer.send_arrow(f"{topic}-copy", frame, value_format=value_format)
    copy = headwater.Topic(f"{topic}-copy", broker).to_arrow(**options)
    assert differences(table, copy, nan_is_null=method == "to_pandas") == []


ID = UUID(int=2**127 + 255)
DAY = dt.datetime(2026, 3, 1)
IDS = pa.array([ID.bytes, None], pa.uuid())
LISTS = [[1, None], None]
#: The types that `random_table` lacks: a column with a value and a null, the type to read it as, and the value. Without
#: a type, both formats reject the column.
COLUMNS: dict[str, tuple[Any, ...]] = {
    "arrow uuid": (IDS, "string", str(ID)),
    "arrow uuids": (
        pa.ListArray.from_arrays([0, 2, 2], IDS, mask=pa.array([False, True])),
        "array<string>",
        [str(ID), None],
    ),
    "arrow uuid field": (
        pa.StructArray.from_arrays([IDS], ["a"], mask=IDS.is_null()),
        "struct<a string>",
        {"a": str(ID)},
    ),
    "arrow bool8": (pa.array([2, None], pa.bool8()), "boolean", True),
    "arrow runs": (pa.RunEndEncodedArray.from_arrays([1, 2], [7, None]), "long", 7),
    "arrow large list": (pa.array(LISTS, pa.large_list(pa.int8())), "array<long>", LISTS[0]),
    "arrow list view": (pa.array(LISTS, pa.list_view(pa.int8())), "array<long>", LISTS[0]),
    "arrow large list view": (pa.array(LISTS, pa.large_list_view(pa.int8())), "array<long>", LISTS[0]),
    "arrow fixed list": (pa.array(LISTS, pa.list_(pa.int8(), 2)), "array<long>", LISTS[0]),
    "arrow null": (pa.nulls(2), "string", None),
    "arrow interval": (pa.array([(1, 2, 3), None], pa.month_day_nano_interval()),),
    "arrow union": (pa.UnionArray.from_sparse(pa.array([0, 1], pa.int8()), [pa.array([1, 2]), pa.array(["a", "b"])]),),
    "arrow tensor": (pa.fixed_shape_tensor(pa.int8(), [1, 2]).wrap_array(pa.array(LISTS, pa.list_(pa.int8(), 2))),),
    "arrow opaque": (pa.array([b"a", None], pa.opaque(pa.binary(), "shape", "maps")),),
    "arrow integer keys": (pa.array([[(1, 2)], None], pa.map_(pa.int8(), pa.int8())),),
    "arrow key twice": (pa.array([[], [("a", 1), ("a", 2)]], pa.map_(pa.string(), pa.int8())),),
    "arrow late nested date": (pa.array([[0], [2**30]], pa.list_(pa.date32())),),
    "pandas Int64": (pd.Series([2**62 + 1, None], dtype="Int64"), "long", 2**62 + 1),
    "pandas Float32": (pd.Series([0.5, None], dtype="Float32"), "double", 0.5),
    "pandas boolean": (pd.Series([True, None], dtype="boolean"), "boolean", True),
    "pandas string": (pd.Series(["a", None], dtype="string"), "string", "a"),
    "pandas category": (pd.Series(["a", None], dtype="category"), "string", "a"),
    "pandas category of times": (pd.Series([DAY, None], dtype="category"), "timestamp_ntz", DAY),
    "pandas zone": (
        pd.Series([DAY, None]).dt.tz_localize("+01:00"),
        "timestamp",
        DAY.replace(tzinfo=dt.UTC) - dt.timedelta(hours=1),
    ),
    "pandas timedelta": (pd.Series([dt.timedelta(-1, 2, 3), None]), "duration[us]", dt.timedelta(-1, 2, 3)),
    "pandas decimal": (pd.Series([Decimal("1.50"), None]), "decimal(3, 2)", Decimal("1.50")),
    "pandas uuid": (pd.Series([ID, None]), "string", str(ID)),
    "pandas uuids": (pd.Series([[ID], None]),),
    "pandas dict": (pd.Series([{"a": 1}, None]), "struct<a long>", {"a": 1}),
    "pandas period": (pd.Series([DAY, None], dtype="period[M]"),),
    "pandas interval": (pd.Series(pd.interval_range(0, 2)),),
    "pandas bins": (pd.cut(pd.Series([1, 2]), 2),),
    "pandas category of periods": (pd.Series([DAY, None], dtype="period[M]").astype("category"),),
    "pandas sparse": (pd.Series([1, 0], dtype="Sparse[int]"),),
    "pandas complex": (pd.Series([1j, 2]),),
    "pandas mixed": (pd.Series([1, "a"]),),
    "pandas huge": (pd.Series([1, 2**70]),),
    "polars categorical": (pl.Series(["a", None], dtype=pl.Categorical), "string", "a"),
    "polars enum": (pl.Series(["a", None], dtype=pl.Enum(["b", "a"])), "string", "a"),
    "polars array": (pl.Series(LISTS, dtype=pl.Array(pl.Int8, 2)), "array<long>", LISTS[0]),
    "polars duration": (pl.Series([dt.timedelta(1), None]), "duration[us]", dt.timedelta(1)),
    "polars uuid": (pl.Series([ID, None]), "string", str(ID)),
    "polars object": (pl.Series([object(), None]),),
    "polars Int128": (pl.Series([1, None], dtype=pl.Int128),),
}
# pyarrow 18 cannot create these types.
if hasattr(pa, "json_"):
    COLUMNS |= {
        "arrow json": (pa.array(['{"a":1}', None], pa.json_()), "string", '{"a":1}'),
        "arrow decimal32": (pa.array([Decimal("1.5"), None], pa.decimal32(3, 1)), "decimal(3, 1)", Decimal("1.5")),
        "arrow decimal64": (pa.array([Decimal("1.5"), None], pa.decimal64(3, 1)), "decimal(3, 1)", Decimal("1.5")),
        "polars json": (pl.Series(pa.array(['{"a":1}', None], pa.json_())), "string", '{"a":1}'),
    }


@pytest.mark.parametrize("value_format", ["json", "avro"])
@pytest.mark.parametrize("name", COLUMNS)
def test_a_type_is_kept_or_rejected(broker: headwater.Broker, topic: str, name: str, value_format: Any) -> None:
    column, *kept = COLUMNS[name]
    frame = {"arrow": pa.table, "pandas": pd.DataFrame, "polars": pl.DataFrame}[name.split(maxsplit=1)[0]](
        {"c": column, "p": [0, 0]}
    )
    with headwater.Producer(broker) as producer:
        if not kept or (value_format, kept[0]) == ("avro", "duration[us]"):
            with pytest.raises(headwater.errors.MisuseError):
                producer.send_arrow(topic, frame, partition="p", value_format=value_format)
            kept = []
        else:
            producer.send_arrow(topic, frame, partition="p", value_format=value_format)
    if kept:
        read = headwater.Topic(topic, broker).to_arrow(value_format=value_format, value_schema={"c": kept[0]})
        assert read["c"].to_pylist() == [kept[1], None]
    else:
        assert headwater.scan(topic, broker).count() == 0


@pytest.mark.parametrize("registered", [None, {"type": "fixed", "name": "Id", "size": 16, "logicalType": "uuid"}])
def test_uuids_have_the_logical_type_of_avro(broker: headwater.Broker, topic: str, registered: Any) -> None:
    versions = f"{broker.schema_registry_url}/subjects/{topic}-value/versions"
    if registered:
        schema = {"type": "record", "name": "Row", "fields": [{"name": "id", "type": ["null", registered]}]}
        requests.post(versions, json={"schema": json.dumps(schema)}).raise_for_status()
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, pa.table({"id": IDS[:1]}), value_format="avro")
        producer.flush()
        producer.send_arrow(topic, headwater.Topic(topic, broker).to_arrow(), value_format="avro")
    assert headwater.Topic(topic, broker).to_arrow()["id"].to_pylist() == [str(ID)] * 2
    assert requests.get(versions).json() == [1]
    assert '"uuid"' in requests.get(f"{versions}/1").json()["schema"]


def test_nested_times_are_python_objects_in_pandas(broker: headwater.Broker, topic: str) -> None:
    with headwater.Producer(broker) as producer:
        producer.produce(topic, '{"times": ["2026-03-01T00:00:00Z"]}')
    column = headwater.Topic(topic, broker).to_pandas()["times"]
    assert (column.dtype, column[0]) == (object, [DAY.replace(tzinfo=dt.UTC)])
