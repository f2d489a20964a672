"""`headwater.decoded.bytes.max` in scans, polls, exports and commands. `amplification.rs` measures the memory."""

from __future__ import annotations

import json
import subprocess

import headwater
import pyarrow as pa
import pytest
from headwater.errors import ConfigError, CorruptRecordError
from support.server import HEADWATER

pytestmark = pytest.mark.strict_warnings

SETTING = "headwater.decoded.bytes.max"
LIMIT = 1 << 20
CONFIG = {SETTING: LIMIT}


def send(broker, topic, values, partition=0, **fields):
    """Writes one compressed batch for each value."""
    with headwater.Producer(broker, compression_type="zstd", max_request_size=8 << 20) as producer:
        for value in values:
            producer.produce(topic, value, partition=partition, **fields)
            producer.flush()


def poll(consumer, options):
    """Returns the partition and the offset of each record. Without options, this is `poll`, else `poll_arrow`."""
    if options is None:
        return [(record.partition, record.offset) for record in consumer.poll()]
    table = pa.table(consumer.poll_arrow(**options, include_metadata=True))
    prefix = "" if options.get("value_format") == "bytes" else "__"
    return list(zip(table[f"{prefix}partition"].to_pylist(), table[f"{prefix}offset"].to_pylist(), strict=True))


def test_a_large_batch_stops_every_reader(broker, topic, tmp_path):
    send(broker, topic, [bytes(2 * LIMIT)])
    message = f"{topic}-0: the records at offset 0 expand to more than {LIMIT} bytes"
    for read in (
        headwater.scan(topic, broker, config=CONFIG).count,
        lambda: headwater.infer_schema(topic, broker.bootstrap_servers, config=CONFIG),
        lambda: headwater.export(topic, broker, tmp_path / "out", config=CONFIG),
    ):
        with pytest.raises(CorruptRecordError, match=message) as raised:
            read()
        assert SETTING in raised.value.hint
    command = [*HEADWATER, "consume", topic, "-b", broker.bootstrap_servers, "-X", f"{SETTING}={LIMIT}"]
    assert message in subprocess.run(command, capture_output=True, text=True, check=False).stderr
    assert headwater.scan(topic, broker).count() == 1
    with pytest.raises(ConfigError, match="from 1048576"):
        headwater.scan(topic, broker, config={SETTING: 64})


@pytest.mark.parametrize("options", [None, {}, {"value_format": "bytes"}])
@pytest.mark.parametrize("has_headers", [False, True])
def test_a_poll_returns_the_records_around_a_large_one(broker, topic, options, has_headers):
    send(broker, topic, ["{}"])
    send(broker, topic, ["{}"], **{"headers": [("", None)] * 140_000} if has_headers else {"key": bytes(2 * LIMIT)})
    send(broker, topic, ["{}"])
    with headwater.Consumer(broker, topic, config=CONFIG) as consumer:
        assert poll(consumer, options) == [(0, 0)]
        for _ in range(2):
            with pytest.raises(CorruptRecordError, match="continue at offset 2"):
                poll(consumer, options)
        consumer.seek((topic, 0), 2)
        assert poll(consumer, options) == [(0, 2)]


WIDE = "a array<struct<" + ", ".join(f"f{index}: decimal(38, 0)" for index in range(200)) + ">>"


@pytest.mark.parametrize(
    ("options", "key_bytes"),
    [
        (None, 300_000),
        ({}, 300_000),
        ({"value_format": "bytes"}, 300_000),
        ({"value_format": "bytes", "columns": ["partition", "offset"]}, 300_000),
        ({"value_format": "json"}, 300_000),
        ({"value_format": "json", "value_schema": WIDE}, 0),
    ],
)
def test_polls_end_early_and_lose_nothing(broker, topic, options, key_bytes):
    with headwater.Admin(broker) as admin:
        admin.create_topic(topic := f"{topic}-two", partitions=2)
    for partition in (0, 1):
        send(broker, topic, [json.dumps({"a": [None] * 100})] * 7, partition, key=bytes(key_bytes))
    seen = []
    with headwater.Consumer(broker, topic, config=CONFIG, fetch_max_wait_ms=10) as consumer:
        while len(seen) < 14:
            polled = poll(consumer, options)
            assert 0 < len(polled) <= 4
            seen += polled
            for partition in (0, 1):
                offsets = [offset for own, offset in seen if own == partition]
                assert offsets == list(range(consumer.position((topic, partition))))


@pytest.mark.parametrize(
    "value",
    [
        {"a": [1], "b": "x" * 300_000},
        {"a": [0] * 70_000},
        {"schema": {"type": "int32", "x": [{"": 0}] * 1000}, "payload": 1},
        {"schema": {"type": "array", "items": {"type": "int32"}}, "payload": [0] * 20_000},
    ],
)
def test_a_large_value_is_a_bad_row(broker, topic, value):
    send(broker, topic, ['{"a": [1]}', text := json.dumps(value).encode(), '{"a": [2]}'])
    options = {"value_format": "auto", "value_schema": "a array<long>"}
    with pytest.raises(pa.ArrowException, match=f"{topic}-0: the value at offset 1 is bad: .*{SETTING}"):
        pa.table(headwater.scan(topic, broker, config=CONFIG, **options))
    table = pa.table(headwater.scan(topic, broker, config=CONFIG, bad_rows="column", **options))
    assert (table["a"].to_pylist(), table["__value_raw"].to_pylist()) == ([[1], None, [2]], [None, text, None])
    assert len(pa.table(headwater.scan(topic, broker, **options))) == 3


def test_a_long_list_of_similar_objects_has_few_fields(broker, topic):
    send(broker, topic, [json.dumps({"a": [{"b": 1}] * 20_000, "c": 1})])
    assert headwater.infer_schema(topic, broker, config=CONFIG).names == ["a", "c"]
