"""Every reader recognizes the events of Debezium's `ExtractNewRecordState`."""

import json

import headwater
import pyarrow as pa
import pytest
from headwater import streams
from headwater.connect import SqlSink

# The operation, the id and the amount.
CHANGES = [("r", 1, 10), ("c", 2, 20), ("u", 1, 11), ("d", 2, 20)]
MARKERS = {
    "both": lambda op: {"__op": op, "__deleted": json.dumps(op == "d")},
    "boolean": lambda op: {"__deleted": op == "d"},
    "operation": lambda op: {"__op": op},
}


def send(broker, topic, rows, encoding="json"):
    headwater.Admin(broker).create_topic(topic, partitions=1)
    types = {int: "int64", str: "string", bool: "boolean"}
    with headwater.Producer(broker) as producer:
        for row in rows:
            if encoding == "avro":
                producer.send_arrow(topic, pa.Table.from_pylist([row]), key="id", value_format="avro")
                continue
            fields = [{"field": name, "type": types[type(value)]} for name, value in row.items()]
            value = {"schema": {"type": "struct", "fields": fields}, "payload": row} if encoding == "connect" else row
            producer.produce(topic, json.dumps(value), key=str(row["id"]))


@pytest.fixture(params=[(encoding, name) for encoding in ("json", "connect", "avro") for name in MARKERS], ids="-".join)
def events(request, broker, pipeline):
    (encoding, markers) = request.param
    topic = f"{pipeline.name}-flat"
    send(broker, topic, [{"id": id, **MARKERS[markers](op), "amount": amount} for op, id, amount in CHANGES], encoding)
    return topic


def current(broker, topic, **options):
    return headwater.sql(f"SELECT id, amount FROM current_state('{topic}')", broker, **options).fetchall()


def total(broker, topic, schema="id long, amount long", **options):
    job = streams.Job(f"{topic}-{len(schema)}-{len(options)}", broker)
    table = job.table(topic, schema, key="id", value_format="auto", **options)
    totals = table.key_by("amount").agg(total=streams.sum("amount"))
    job.catch_up()
    return totals.state()["total"].to_list()


@pytest.mark.long
def test_scans_queries_and_exports(broker, events, tmp_path):
    assert pa.table(headwater.scan(events, broker, envelope="auto"))["__op"].to_pylist()[2:] == ["u", "d"]
    for name in ("envelope", "value_format"):
        headwater.export(events, broker, tmp_path / name, **{name: "auto"})
        assert current(broker, events, lake=tmp_path / name) == [(1, 11)]
    assert current(broker, events) == current(broker, events, value_format="auto") == [(1, 11)]


@pytest.mark.long
def test_a_sink(events, pipeline, sql):
    pipeline.run(SqlSink(url=sql.url, topic=events, table="copy", mode="upsert", key=["id"]))
    assert sql("select * from copy") == [(1, 11)]


@pytest.mark.long
def test_a_job(broker, events):
    assert total(broker, events, envelope="debezium") == [11]
    assert total(broker, events) == [11]


def test_only_deletions_have_markers(broker, pipeline):
    rows = [{"id": 1, "amount": 11}, {"id": 2, "amount": 20}, {"id": 2, "__op": "d", "__deleted": "true"}]
    send(broker, topic := f"{pipeline.name}-flat", rows)
    assert current(broker, topic) == [(1, 11)]
    assert total(broker, topic, "id long, amount long, __deleted string") == [11]
