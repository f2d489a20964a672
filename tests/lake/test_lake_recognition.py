"""An exported table keeps the formats that were recognized in its first records."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import headwater
import polars as pl
import pytest
import requests

ROW = b'{"n": 1}'
SOURCE = {"connector": "postgresql", "ts_ms": 1}
EVENT = json.dumps({"op": "c", "before": None, "after": {"n": 1}, "source": SOURCE})


def send(broker: headwater.Broker, topic: str, values: Any) -> None:
    with headwater.Producer(broker) as producer:
        if isinstance(values, pl.DataFrame):
            producer.send_arrow(topic, values, value_format="avro")
        else:
            producer.produce_many(topic, values, partition=0)


@pytest.mark.long
@pytest.mark.parametrize("format", ["parquet", "iceberg", "delta"])
@pytest.mark.parametrize("value", [EVENT, "text"], ids=["debezium", "text"])
def test_the_first_records_decide(broker: Any, topic: str, tmp_path: Path, format: str, value: str) -> None:
    early = str(tmp_path / "early")
    late = str(tmp_path / "late")
    headwater.export(topic, broker, early, format=format)
    send(broker, topic, [value])
    before = pl.DataFrame(headwater.scan(topic, broker, lake=early, include_metadata=True))
    before = before.drop("__topic", strict=False)
    for to in (early, late):
        headwater.export(topic, broker, to, format=format)
    scan = getattr(pl, f"scan_{format}")
    for to in (early, late):
        # Polars adds the column of a directory's folder.
        assert scan(to).collect().drop("record_topic", "__action", strict=False).to_dicts() == before.to_dicts()


def test_a_table_keeps_its_format_and_later_bad_records(broker: Any, topic: str, tmp_path: Path) -> None:
    send(broker, topic, [ROW])
    headwater.export(topic, broker, tmp_path)
    send(broker, topic, ["text"])
    with pytest.raises(headwater.errors.MisuseError, match="created with 'auto' instead of 'bytes'"):
        headwater.export(topic, broker, tmp_path, value_format="bytes")
    with pytest.warns(RuntimeWarning, match="cannot be decoded"):
        headwater.export(topic, broker, tmp_path)
    assert set(pl.read_parquet(tmp_path).select("n", "__value_raw").rows()) == {(1, None), (None, b"text")}


@pytest.mark.filterwarnings("error::RuntimeWarning")
def test_a_table_that_began_with_unknown_bytes_says_so(broker: Any, topic: str, tmp_path: Path) -> None:
    for _ in range(2):
        send(broker, topic, ["hello"])
        headwater.export(topic, broker, tmp_path)
    send(broker, topic, [ROW])
    with pytest.warns(RuntimeWarning, match='(?s)does not decode its values.*value_format="bytes"'):
        headwater.export(topic, broker, tmp_path)
    for options in ({"value_format": "bytes"}, {}):
        send(broker, topic, [ROW])
        assert headwater.export(topic, broker, tmp_path, **options).records == 1


def test_recognized_avro_keeps_the_type_of_a_column(broker: Any, topic: str, tmp_path: Path) -> None:
    send(broker, topic, pl.DataFrame({"n": [1]}))
    headwater.export(topic, broker, tmp_path)
    requests.put(f"{broker.console().url}/config/{topic}-value", json={"compatibility": "NONE"}).raise_for_status()
    send(broker, topic, pl.DataFrame({"n": ["a"]}))
    with pytest.raises(headwater.errors.CorruptRecordError, match="does not fit the table"):
        headwater.export(topic, broker, tmp_path)
    assert set(pl.read_parquet(tmp_path)["n"]) == {1}


@pytest.mark.parametrize("options", [{}, {"value_schema": "n long"}, {"current_state": True}], ids=str)
def test_tombstones_do_not_decide_the_envelope(broker: Any, topic: str, tmp_path: Path, options: Any) -> None:
    with headwater.Producer(broker) as producer:
        producer.send(topic, None, key="gone", partition=0).result()
        headwater.export(topic, broker, tmp_path, **options)
        producer.send(topic, EVENT, key="new", partition=0).result()
    headwater.export(topic, broker, tmp_path)
    assert pl.read_parquet(tmp_path).drop_nulls("n")["n", "__op"].rows() == [(1, "c")]


def test_an_aborted_transaction_does_not_decide_the_format(broker: Any, topic: str, tmp_path: Path) -> None:
    with headwater.Producer(broker, transactional_id=topic) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send(topic, ROW, partition=0).result()
        producer.abort_transaction()
    headwater.export(topic, broker, tmp_path, partition_by="__timestamp")
    send(broker, topic, ["text"])
    headwater.export(topic, broker, tmp_path, partition_by="__timestamp")
    assert pl.read_parquet(tmp_path)["value"].to_list() == ["text"]


def test_later_change_events_in_a_table_of_plain_rows_are_reported(broker: Any, topic: str, tmp_path: Path) -> None:
    send(broker, topic, [ROW])
    headwater.export(topic, broker, tmp_path, value_schema="n long")
    send(broker, topic, [EVENT])
    with pytest.warns(RuntimeWarning, match="some values are change events"):
        headwater.export(topic, broker, tmp_path)


def test_a_table_does_not_hide_change_events_of_other_formats(broker: Any, topic: str, tmp_path: Path) -> None:
    event = {"database": "shop", "table": "t", "type": "delete", "ts": 1, "data": {"n": 1}}
    with headwater.Producer(broker) as producer:
        producer.produce(topic, json.dumps(event), key="1")
    with pytest.warns(RuntimeWarning, match="some values are change events"):
        headwater.export(topic, broker, tmp_path, value_schema="n long")
    with pytest.raises(headwater.errors.CorruptRecordError, match='envelope="none"'):
        headwater.scan(topic, broker, lake=tmp_path, current_state=True).count()
