"""Kafka Connect's types survive Confluent's `JsonSchemaConverter`. The schemas follow its class `JsonSchemaData`."""

import datetime as dt
import json
import re
from decimal import Decimal

import headwater
import pyarrow.dataset as ds
import pytest
from headwater import connect
from headwater.errors import MisuseError
from support.pipelines import SqliteFile
from support.rest import Rest

pytestmark = pytest.mark.strict_warnings

INT = {"type": "integer", "connect.type": "int32"}
LONG = {"type": "integer", "connect.type": "int64"}
TEXT = {"type": "string"}
BYTES = {"type": "string", "connect.type": "bytes"}
DECIMAL = BYTES | {
    "title": "org.apache.kafka.connect.data.Decimal",
    "connect.parameters": {"scale": "2", "connect.decimal.precision": "10"},
}
NOON = dt.datetime(2024, 2, 29, 12)


def struct(title, **fields):
    properties = {name: schema | {"connect.index": at} for at, (name, schema) in enumerate(fields.items())}
    return {"type": "object", "title": title, "properties": dict(sorted(properties.items()))}


def optional(schema):
    return {"oneOf": [{"type": "null"}, schema]}


# The schema, the value in the record, and the value in the table.
COLUMNS = {
    "id": (INT, 1, 1),
    "day": (optional(INT | {"title": "io.debezium.time.Date"}), 19782, NOON.date()),
    "at": (LONG | {"title": "io.debezium.time.MicroTimestamp"}, 1709208000_000_000, NOON),
    "zoned": (TEXT | {"title": "io.debezium.time.ZonedTimestamp"}, "2024-02-29T12:00:00Z", NOON.replace(tzinfo=dt.UTC)),
    "time": (LONG | {"title": "io.debezium.time.MicroTime"}, 43200_000_000, NOON.time()),
    "price": (optional(DECIMAL), "B88=", Decimal("19.99")),
    "numeric": (DECIMAL | {"type": "number"}, 19.99, Decimal("19.99")),
    "ratio": (
        struct("io.debezium.data.VariableScaleDecimal", scale=INT, value=BYTES),
        {"scale": 3, "value": "B88="},
        Decimal("1.999"),
    ),
    "photo": (BYTES, "AAE=", b"\0\1"),
    "days": ({"type": "array", "items": INT | {"title": "org.apache.kafka.connect.data.Date"}}, [19782], [NOON.date()]),
    "tags": ({"type": "object", "connect.type": "map", "additionalProperties": TEXT}, {"a": "b"}, [("a", "b")]),
}
ROW, WRITTEN, EXPECTED = ({name: column[at] for name, column in COLUMNS.items()} for at in range(3))


def send(broker, topic, schema, value):
    rest = Rest(broker.console().url)
    rest.call("PUT", f"/config/{topic}-value", {"compatibility": "NONE"})
    body = {"schemaType": "JSON", "schema": json.dumps(schema)}
    id = rest.call("POST", f"/subjects/{topic}-value/versions", body)["id"]
    with headwater.Producer(broker) as producer:
        producer.produce(topic, id.to_bytes(5, "big") + json.dumps(value).encode(), key="k", partition=0)


def fields(table):
    return table.select([name for name in table.column_names if not name.startswith("__")]).to_pylist()


def send_as_before(broker, topic, schema, value):
    """Without its indexes, a schema is read like any other JSON Schema. Earlier releases did that with all of them."""
    send(broker, topic, json.loads(json.dumps(schema).replace("connect.index", "index")), value)


def send_event(broker, topic, schemas, values):
    row = optional(struct("db.orders.Value", **schemas))
    source = struct("io.debezium.connector.postgresql.Source", connector=TEXT, ts_ms=LONG)
    envelope = struct("db.orders.Envelope", before=row, after=row, source=source, op=TEXT, ts_ms=optional(LONG))
    event = {"before": None, "after": values, "source": {"connector": "postgresql", "ts_ms": 5}, "op": "c", "ts_ms": 6}
    send(broker, topic, envelope, event)


def test_change_events(broker, topic, tmp_path):
    send_event(broker, topic, ROW, WRITTEN)
    for options in ({}, {"current_state": True}, {"value_format": "json-schema", "envelope": "debezium"}):
        (found,) = fields(headwater.scan(topic, broker, **options).to_arrow())
        assert list(found.items()) == list(EXPECTED.items())
    headwater.export(topic, broker, tmp_path, columns=["day", "at", "price"])
    assert fields(ds.dataset(tmp_path).to_table()) == [{name: EXPECTED[name] for name in ("day", "at", "price")}]


def test_change_events_without_encoded_values_have_the_columns_of_their_row(broker, topic, tmp_path):
    send_event(broker, topic, {"id": INT, "name": TEXT, "note": optional(TEXT)}, {"id": 1, "name": "2024-02-29"})
    expected = [{"id": 1, "name": "2024-02-29", "note": None}]
    for current_state in (False, True):
        assert fields(headwater.scan(topic, broker, current_state=current_state).to_arrow()) == expected
    headwater.export(topic, broker, tmp_path, current_state=True)
    assert fields(ds.dataset(tmp_path).to_table()) == expected


def test_a_later_version_adds_a_date(broker, topic):
    send(broker, topic, struct("Order", id=INT), {"id": 1})
    send(broker, topic, struct("Order", id=INT, day=ROW["day"]), {"id": 2, "day": 19782})
    assert fields(headwater.scan(topic, broker).to_arrow()) == [{"id": 1, "day": None}, {"id": 2, "day": NOON.date()}]


def test_a_title_alone_makes_no_type(broker, topic):
    schema = {"type": "object", "properties": {"day": {"type": "integer", "title": "io.debezium.time.Date"}}}
    send(broker, topic, schema, {"day": 1, "more": True})
    assert fields(headwater.scan(topic, broker).to_arrow()) == [{"day": 1, "more": True}]


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
@pytest.mark.parametrize(
    ("names", "options"),
    [
        (["price"], {}),
        (["photo"], {"current_state": True}),
        (["day"], {"bad_rows": "column"}),
        ([*COLUMNS, "inner"], {}),
    ],
)
def test_a_table_with_encoded_values_names_its_retype(broker, topic, tmp_path, names, options):
    inner = {"day": 19782, "n": 1}
    schemas = ROW | {"inner": struct("Inner", day=ROW["day"], n=INT)}
    schema = struct("Order", **{name: schemas[name] for name in names})
    value = {name: (WRITTEN | {"inner": inner})[name] for name in names}
    send_as_before(broker, topic, schema, value)
    headwater.export(topic, broker, tmp_path, **options)
    Rest(broker.console().url).call("DELETE", f"/subjects/{topic}-value")
    send(broker, topic, schema, value)
    if "current_state" not in options:
        with pytest.raises(MisuseError, match="Kafka Connect's encoding"):
            headwater.scan(topic, broker, lake=tmp_path).to_arrow()
    for retype in (False, True):
        with pytest.raises(MisuseError, match="Kafka Connect's encoding") as caught:
            headwater.export(topic, broker, tmp_path, retype=retype)
    assert ds.dataset(tmp_path).count_rows() == 1

    (chosen,) = re.findall(r'value_schema="(.*)"', caught.value.hint)
    headwater.export(topic, broker, tmp_path, retype=True, value_schema=chosen)
    send(broker, topic, schema, value)
    headwater.export(topic, broker, tmp_path)
    decoded = {name: EXPECTED[name] for name in ("price", "numeric", "ratio", "tags") if name in names}
    assert fields(ds.dataset(tmp_path).to_table()) == [value | decoded] * (1 if "current_state" in options else 3)


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
@pytest.mark.parametrize("value_schema", [None, "price string, ...", "price string, day string"])
def test_a_table_of_an_earlier_release_keeps_the_encoded_values(broker, topic, tmp_path, monkeypatch, value_schema):
    schema = struct("Order", price=ROW["price"], day=ROW["day"])
    value = {"price": "B88=", "day": 19782}
    send_as_before(broker, topic, schema, value)
    with monkeypatch.context() as patch:
        patch.setattr("headwater.lake._state.state.FORMAT_VERSION", 4)
        headwater.export(topic, broker, tmp_path, value_schema=value_schema)
    (stored,) = fields(ds.dataset(tmp_path).to_table())
    assert stored["price"] == "B88="
    for rows in (2, 3):
        send(broker, topic, schema, value)
        assert fields(headwater.scan(topic, broker, lake=tmp_path).to_arrow()) == [stored] * rows
        headwater.export(topic, broker, tmp_path)
        assert fields(ds.dataset(tmp_path).to_table()) == [stored] * rows
    headwater.export(topic, broker, tmp_path, retype=True, value_schema="price decimal(10, 2)[base64], ...")
    send(broker, topic, schema, value)
    headwater.export(topic, broker, tmp_path)
    assert ds.dataset(tmp_path).to_table()["price"].to_pylist() == [EXPECTED["price"]] * 4


def test_only_a_sink_of_an_earlier_release_keeps_the_encoded_values(broker, topic, tmp_path):
    def prices(table):
        sink = connect.SqlSink(url=f"sqlite:///{tmp_path}/db", topic=topic, table=table)
        connect.Runner({f"prices-{table}": sink}, broker).catch_up()
        return [price for (price,) in database(f"select price from {table}")]

    database = SqliteFile(tmp_path / "db")
    schema = struct("Order", id=INT, price=ROW["price"])
    send_as_before(broker, topic, schema, {"id": 1, "price": "B88="})
    assert prices("old") == ["B88="]
    database("update headwater_positions set state = json_remove(state, '$.keeps_encodings')")
    send(broker, topic, schema, {"id": 2, "price": "B88="})
    assert prices("old") == ["B88=", "B88="]
    with headwater.Admin(broker) as admin:
        admin.delete_records({(topic, 0): 1})
    assert prices("new") == [19.99]
