"""A record with a field that Debezium's events lack never loses it, unless the user has chosen that envelope."""

import headwater
import pyarrow as pa
import pyarrow.dataset as ds
import pytest
from headwater import Admin
from headwater.errors import CorruptRecordError, MisuseError
from support.rest import Rest

pytestmark = pytest.mark.strict_warnings

EVENT = {"before": {"n": 1}, "after": {"n": 2}, "source": {"ts_ms": 5}, "op": "u", "ts_ms": 6}
AUDIT = EVENT | {"user": "ann"}
CHOICE = r'(?s)cannot tell whether .* change events.*envelope="debezium".*envelope="none"'


@pytest.fixture(params=["json", "avro"])
def send(request, broker, topic):
    """Sends the values in the format of the test."""
    rest = Rest(broker.console().url)
    if request.param == "avro":
        rest.call("PUT", f"/config/{topic}-value", {"compatibility": "NONE"})

    def send(value, count=1):
        with headwater.Producer(broker) as producer:
            if request.param == "avro":
                producer.send_arrow(topic, pa.Table.from_pylist([value] * count), value_format="avro")
                if value is AUDIT:
                    # Otherwise later events would use this version too.
                    rest.call("DELETE", f"/subjects/{topic}-value/versions/latest")
            else:
                producer.produce_many(topic, [value] * count, partition=0)

    return send


@pytest.fixture
def topic(broker, fresh):
    Admin(broker).create_topic(name := fresh("audit"), partitions=1)
    return name


def test_scans_and_queries_stop_at_a_record_outside_the_sample(broker, topic, send):
    for value, count in [(EVENT, 20), (AUDIT, 1), (EVENT, 20)]:
        send(value, count)
    scan = headwater.scan(topic, broker)
    for read in (scan.to_arrow, lambda: headwater.sql(f'SELECT sum(n) FROM "{topic}"', broker).fetchall()):
        with pytest.raises(MisuseError, match=CHOICE):
            read()
    with pytest.raises(CorruptRecordError, match=r"offset 20 .* field `user`.* envelope `debezium`.* `none`"):
        headwater.scan(topic, broker, value_schema="n long").to_arrow()
    assert headwater.scan(topic, broker, envelope="debezium").to_arrow()["n"].to_pylist() == [2] * 41
    assert headwater.scan(topic, broker, envelope="none").to_arrow()["user"].drop_null().to_pylist() == ["ann"]
    (raw,) = headwater.scan(topic, broker, bad_rows="column").to_arrow()["__value_raw"].drop_null().to_pylist()
    assert b"ann" in raw


def test_a_later_poll_stops_and_loses_nothing(broker, topic, send):
    send(EVENT)
    with headwater.Consumer(broker, topic) as consumer:
        assert pa.table(consumer.poll_arrow(timeout=30))["n"].to_pylist() == [2]
        send(AUDIT)
        with pytest.raises((MisuseError, CorruptRecordError), match=r"(?s)debezium.*none"):
            consumer.poll_arrow(timeout=30)
        assert pa.table(consumer.poll_arrow(timeout=30, envelope="none"))["user"].to_pylist() == ["ann"]


def test_a_later_export_stops_until_the_envelope_is_chosen(broker, topic, send, tmp_path):
    send(EVENT)
    headwater.export(topic, broker, tmp_path)
    send(AUDIT)
    for read in (
        lambda: headwater.export(topic, broker, tmp_path),
        headwater.scan(topic, broker, lake=tmp_path).to_arrow,
    ):
        with pytest.raises(MisuseError, match=CHOICE):
            read()
    with pytest.raises(MisuseError, match="created with 'debezium' instead of 'none'"):
        headwater.export(topic, broker, tmp_path, envelope="none")
    headwater.export(topic, broker, tmp_path, envelope="debezium")
    send(AUDIT)
    headwater.export(topic, broker, tmp_path)
    assert ds.dataset(tmp_path).to_table()["n"].to_pylist() == [2] * 3
