"""A tombstone has its columns in a poll or a scan with given types, or the read stops."""

from __future__ import annotations

from typing import Any
from urllib.error import HTTPError
from urllib.request import urlopen

import headwater
import pyarrow as pa
import pytest
from headwater.errors import CorruptRecordError

pytestmark = pytest.mark.strict_warnings

RECORDS = [(b"a", b'{"n":1}'), (b"b", b'{"n":null}'), (b"a", None)]

with_any_types = pytest.mark.parametrize(
    "types", [{}, {"value_format": "json"}, {"value_schema": "n long"}, {"value_schema": "n long, ..."}], ids=str
)


def fill(broker: Any, topic: str, records: list[tuple[bytes, bytes | None]]) -> None:
    keys, values = zip(*records, strict=True)
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, values, keys=keys, partition=0)


@with_any_types
@pytest.mark.parametrize("max_records", [1, 3])
def test_polls_that_are_sent_on_keep_their_tombstones(broker: Any, topic: str, types: Any, max_records: int) -> None:
    fill(broker, topic, RECORDS)
    with headwater.Consumer(broker, topic) as consumer, headwater.Producer(broker) as producer:
        for _ in range(len(RECORDS) // max_records):
            batch = consumer.poll_arrow(timeout=60, max_records=max_records, **types)
            assert pa.schema(batch).names == ["n", "__key", "__headers", "__tombstone"]
            producer.send_arrow(f"{topic}-copy", batch)
    assert [(record.key, record.value) for record in broker.topics[f"{topic}-copy"].head()] == RECORDS


@with_any_types
@pytest.mark.parametrize("tombstone", [None, b"null"])
def test_a_poll_of_named_columns_stops_at_a_tombstone(broker: Any, topic: str, types: Any, tombstone: Any) -> None:
    fill(broker, topic, [*RECORDS[:2] * 10, (b"a", tombstone)])
    with headwater.Consumer(broker, topic) as consumer:
        with pytest.raises(CorruptRecordError, match=r"(?s)offset 20 .*a tombstone.*`__key` and `__tombstone`"):
            consumer.poll_arrow(timeout=60, columns=["n", "__key"], **types)
        rows = pa.table(consumer.poll_arrow(timeout=60, columns=["n", "__tombstone"], **types)).to_pydict()
    assert rows == {"n": [1, None] * 10 + [None], "__tombstone": [False] * 20 + [True]}


@pytest.mark.parametrize("columns", [["__offset"], ["n", "__value"], ["n", "__action"]], ids=str)
def test_other_columns_need_no_marker(broker: Any, topic: str, columns: list[str]) -> None:
    fill(broker, topic, RECORDS)
    with headwater.Consumer(broker, topic) as consumer:
        assert len(consumer.poll_arrow(timeout=60, columns=columns)) == len(RECORDS)


@pytest.mark.parametrize("types", [{"value_schema": "n long"}, {"value_format": "json", "sample": 10}], ids=str)
def test_a_scan_stops_at_a_tombstone_that_its_sample_has_missed(broker: Any, topic: str, types: Any) -> None:
    # The sample has all records of a topic up to 16 MiB.
    values = [(b"b", b'{"n":1}'.ljust(10_000))] * 1_000
    fill(broker, topic, [*values, RECORDS[2], *values])
    with pytest.raises(CorruptRecordError, match=r"offset 1000 .*a tombstone"):
        headwater.scan(topic, broker, **types).to_arrow()
    rows = headwater.scan(topic, broker, columns=["__fields", "__key", "__tombstone"], **types).to_arrow()
    assert rows["__tombstone"].to_pylist().count(True) == 1
    assert headwater.scan(topic, broker, current_state=True, value_schema="n long").count() == 1


def test_a_download_with_given_types_stops_at_a_tombstone(broker: Any, topic: str) -> None:
    fill(broker, topic, RECORDS)
    url = f"{broker.console().url}/api/v1/topics/{topic}/records.jsonl?value_schema=n+long"
    with pytest.raises(HTTPError) as caught:
        urlopen(url)
    with caught.value as response:
        assert b"a tombstone" in response.read()
    with urlopen(f"{url}&columns=n,__tombstone") as response:
        assert response.read().count(b"true") == 1


def test_a_first_poll_of_only_tombstones_can_be_sent_on(broker: Any, topic: str) -> None:
    fill(broker, topic, RECORDS)
    with headwater.Consumer(broker) as consumer, headwater.Producer(broker) as producer:
        consumer.assign([(topic, 0)])
        consumer.seek((topic, 0), 2)
        batch = pa.table(consumer.poll_arrow(timeout=60, value_format="json"))
        assert "n" not in batch.column_names
        producer.send_arrow(f"{topic}-copy", batch)
        with pytest.raises(headwater.errors.MisuseError, match="no column is left for the value"):
            producer.send_arrow(f"{topic}-copy", pa.table({"__key": ["a", "b"], "__tombstone": [True, False]}))
    assert [(record.key, record.value) for record in broker.topics[f"{topic}-copy"].head()] == RECORDS[2:]
