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


@pytest.mark.parametrize("format", ["parquet", "iceberg", "delta"])
@pytest.mark.parametrize("value", [EVENT, "text"], ids=["debezium", "text"])
def test_the_first_records_decide(broker: Any, topic: str, tmp_path: Path, format: str, value: str) -> None:
    early, late = str(tmp_path / "early"), str(tmp_path / "late")
    headwater.export(topic, broker, early, format=format)
    send(broker, topic, [value])
    before = pl.DataFrame(headwater.scan(topic, broker, lake=early))
    for to in (early, late):
        headwater.export(topic, broker, to, format=format)
    scan = getattr(pl, f"scan_{format}")
    for to in (early, late):
        # Polars adds the column of a directory's folder.
        assert scan(to).collect().drop("record_topic", strict=False).to_dicts() == before.to_dicts()


def test_a_table_keeps_its_format_and_later_bad_records(broker: Any, topic: str, tmp_path: Path) -> None:
    send(broker, topic, [ROW])
    headwater.export(topic, broker, tmp_path)
    send(broker, topic, ["text"])
    with pytest.raises(headwater.errors.MisuseError, match="created with 'auto' instead of 'bytes'"):
        headwater.export(topic, broker, tmp_path, value_format="bytes")
    with pytest.warns(RuntimeWarning, match="cannot be decoded"):
        headwater.export(topic, broker, tmp_path)
    assert set(pl.read_parquet(tmp_path).select("n", "__value_raw").rows()) == {(1, None), (None, b"text")}


def test_recognized_avro_keeps_the_type_of_a_column(broker: Any, topic: str, tmp_path: Path) -> None:
    send(broker, topic, pl.DataFrame({"n": [1]}))
    headwater.export(topic, broker, tmp_path)
    requests.put(f"{broker.console().url}/config/{topic}-value", json={"compatibility": "NONE"}).raise_for_status()
    send(broker, topic, pl.DataFrame({"n": ["a"]}))
    with pytest.warns(RuntimeWarning, match="do not fit the table's columns"):
        headwater.export(topic, broker, tmp_path)
    assert set(pl.read_parquet(tmp_path)["n"]) == {1, None}
