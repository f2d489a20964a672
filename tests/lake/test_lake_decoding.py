"""Tables of records with schemas, and records or options that could spoil a table."""

from __future__ import annotations

import json
import re
import warnings
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path

import headwater
import pyarrow as pa
import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from headwater.errors import MisuseError
from support import debezium, server
from support.lakes import MARCH_1_MS, Lake


def test_a_forgotten_registry_is_an_error(directory: Lake) -> None:
    with headwater.Broker() as other, headwater.Producer(directory.target) as producer:
        options = {"value_format": "avro", "schema_registry": other.schema_registry_url}
        for n in range(2):
            producer.send_arrow(directory.topic, pa.table({"n": [n]}), **options)
            producer.flush()
            directory.export(**options)
            with pytest.raises(MisuseError, match=r"`schema_registry` .*\nhint: pass it again"):
                directory.export(value_format="avro")
    assert directory.column() == [0, 1]
    assert b"http:" not in next(Path(directory.to).rglob("table.parquet")).read_bytes()


def test_each_bad_record_is_reported_once(directory: Lake, recwarn: pytest.WarningsRecorder) -> None:
    warnings.simplefilter("always", RuntimeWarning)
    for bad in (2, 0, 1):
        directory.send(1)
        with headwater.Producer(directory.target) as producer:
            producer.produce_many(directory.topic, ["{"] * bad)
        directory.export()
    assert re.findall(r"JSON objects: (\d+)", str([str(each.message) for each in recwarn])) == ["2", "1"]


@pytest.mark.long
@pytest.mark.filterwarnings("error::RuntimeWarning")
@pytest.mark.parametrize("tombstones", [0, 150])
def test_record_types_are_compared_across_commits(directory: Lake, tombstones: int) -> None:
    def export(name: str, **options: object) -> None:
        schema = {"type": "record", "name": name, "fields": [{"name": "n", "type": "long"}]}
        with SchemaRegistryClient({"url": registry.schema_registry_url}) as client:
            # The topic's own subject must not be taken for the type of tombstones.
            subject = f"{directory.topic}-value" if name == "Paid" else name
            id = client.register_schema(subject, Schema(json.dumps(schema), "AVRO"))
        with headwater.Producer(directory.target) as producer:
            producer.produce_many(directory.topic, [*[None] * tombstones, id.to_bytes(5, "big") + b"\2"], partition=0)
        directory.export(value_format="avro", schema_registry=registry.schema_registry_url, **options)

    with headwater.Broker() as registry:
        export("Paid", value_schema="n long")
        export("Paid")
        with pytest.warns(RuntimeWarning, match="the types `Paid` and `Refunded`"):
            export("Refunded")
        export("Paid", value_schema="n long", columns=["n", "__type"], overwrite=True)
    assert sorted(filter(None, directory.column("__type"))) == ["Paid", "Paid", "Paid", "Refunded"]


def test_a_stored_pair_of_schemas(directory: Lake) -> None:
    schema = json.dumps({"type": "record", "name": "Row", "fields": [{"name": "n", "type": "int"}]})
    directory.export(value_format="avro", value_schema=(schema, "n long"))
    with headwater.Producer(directory.target) as producer:
        producer.produce(directory.topic, b"\x04")
    headwater.export(directory.topic, directory.target, directory.to)
    assert directory.column() == [2]


@pytest.mark.filterwarnings("ignore:.*do not fit")
def test_a_database_turns_a_column_into_text(local: Lake) -> None:
    for n, code in enumerate([7, "7b"]):
        local.send([{"op": "c", "after": {"n": n, "code": code}, "source": {"ts_ms": 0}}])
        assert local.export(envelope="debezium", bad_rows="column").bad_rows == n
    assert local.column("code") == [7, None]


def test_a_column_that_a_chosen_schema_leaves_out_stays(directory: Lake) -> None:
    value = {"city": "Oslo", "user": {"id": 1, "name": "Ada"}}
    directory.send([value])
    directory.export()
    directory.send([value])
    directory.export(value_schema="n long, user struct<id: long>")
    assert directory.column("city") == ["Oslo", None]


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_change_events_by_the_day_of_the_change(directory: Lake) -> None:
    events = [record["value"] for record in debezium.recorded(schemas=True) if record["value"]]
    with headwater.Producer(directory.target) as producer:
        for event in events:
            producer.produce(directory.topic, json.dumps(event), partition=0)
    directory.export(envelope="debezium", partition_by="__source_ts_ms", commit_records=5)
    times = [datetime.fromtimestamp(event["payload"]["source"]["ts_ms"] / 1000, UTC) for event in events]
    assert directory.polars().sort("__offset").collect()["record_source_ts_ms_day"].to_list() == [
        at.date() for at in times
    ]


def test_a_record_with_nanoseconds_as_its_time(local: Lake) -> None:
    local.topic += "-far"
    headwater.Admin(local.target).create_topic(local.topic, topic_config={"message.timestamp.after.max.ms": 2**63 - 1})
    with headwater.Producer(local.target) as producer:
        producer.produce(local.topic, '{"n": 0}', timestamp=MARCH_1_MS * 1_000_000)
    with pytest.warns(RuntimeWarning, match="`__timestamp` loses times"):
        local.export()
    assert local.column("__timestamp") == [None]


def test_a_location_that_delta_cannot_have(local: Lake) -> None:
    with pytest.raises(MisuseError, match="without `%`"):
        headwater.export(local.topic, local.target, f"{local.to}%20", format="delta")


@pytest.mark.long
@pytest.mark.parametrize("partition_by", [None, "timestamp"])
def test_fields_keep_their_names(local: Lake, partition_by: str | None) -> None:
    fields = {"topic": "sports", "offset": "far", "partition": 7, "key": 1.5, "value": True, "timestamp_day": "Friday"}
    for _ in range(3):
        local.send([fields | {"timestamp": "2024-03-01T10:00:00Z"}])
        local.export(partition_by=partition_by, merge=True, include_metadata=True)
    local.check_complete()
    for rows in (local.read(), local.scan(start=date(2026, 1, 1), include_metadata=True)):
        assert rows.select(list(fields)).to_pylist() == [fields] * 3
        assert (rows["__topic"].to_pylist(), rows["__offset"].to_pylist()) == ([local.topic] * 3, [0, 0, 1])
    if partition_by:
        assert local.column("timestamp_day_") == [date(2024, 3, 1)] * 3


@pytest.mark.long
def test_a_column_keeps_its_field(local: Lake) -> None:
    first = {"userId": 1, "userID": 2, "legs": [{"a": 3}]}
    second = {"userID_2": 4, "userID": 5, "legs": [{"A": 6}], "record_topic": "own"}
    for value, warning in ((first, "`userId` is `userId_1`"), (second, "`legs.element.A` is `legs.element.A_2`")):
        local.send([value])
        with pytest.warns(RuntimeWarning, match=warning):
            local.export(merge=True)
    assert (local.column("userID_2"), local.column("userID_2_1")) == ([2, 5], [None, 4])
    local.send([second])
    assert local.scan()["userID"].to_pylist() == [2, 5, 5]
    assert local.scan()["legs"][1].as_py() == [{"a": None, "A": 6}]
    assert local.column("record_topic_1") == [None, "own"]


@pytest.mark.long
def test_a_decimal_with_a_larger_scale_stays_a_decimal(local: Lake) -> None:
    prices = [Decimal("9.50"), Decimal("10.250")]
    at_once = Lake(local.target, local.topic, f"{local.to}-2", local.format)
    server.headwater("schema", "compatibility", f"{local.topic}-value", "--set", "NONE", "-b", local.target)
    for n, price in enumerate(prices):
        with headwater.Producer(local.target) as producer:
            rows = pa.table({"n": [n], "price": pa.array([price], pa.decimal128(38, 2 + n))})
            producer.send_arrow(local.topic, rows, value_format="avro")
        local.export(value_format="avro")
    at_once.export(value_format="avro")
    assert local.column("price") == at_once.column("price") == prices


@pytest.mark.filterwarnings("error::RuntimeWarning")
@pytest.mark.parametrize("value_format", ["bytes", "auto"])
def test_undecoded_records_are_never_dead_letters(directory: Lake, value_format: str) -> None:
    with headwater.Producer(directory.target) as producer:
        producer.produce(directory.topic, "hello")
    with pytest.warns(RuntimeWarning, match="`dead_letters` has no effect"):
        done = directory.export(value_format=value_format, dead_letters=f"{directory.topic}-dead")
    assert (done.records, done.dead_letters) == (1, 0)
    assert not any("error" in name for name in headwater.lake.describe_table(directory.to).columns)
