"""A pickled scan has the same records and schema in every process."""

from __future__ import annotations

import multiprocessing
import pickle
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
import pytest

pytestmark = pytest.mark.strict_warnings


def send(target: Any, topic: str, *values: str) -> None:
    with headwater.Producer(target) as producer:
        for at, value in enumerate(values):
            producer.produce(topic, value, key=str(at), partition=at, timestamp=1000 + at)


@pytest.mark.long
def test_a_process_pool_shares_the_partitions(broker: Any, topic: str, tmp_path: Path) -> None:
    send(broker, topic, '{"n": 1}', '{"n": 1.5}', '{"other": "x"}')
    headwater.export(topic, broker, tmp_path, value_format="json")
    send(broker, topic, '{"n": 2}')
    choices = [{}, {"envelope": "auto", "key_format": "json"}, {"start": -1, "end": "@1002"}, {"lake": tmp_path}]
    scans = [headwater.scan(topic, broker.bootstrap_servers, include_metadata=True, **options) for options in choices]
    shares = [scan.split() for scan in scans]
    send(broker, topic, '{"late": true}')
    headwater.export(topic, broker, tmp_path)
    with ProcessPoolExecutor(2, multiprocessing.get_context("spawn")) as pool:
        for scan, share, count in zip(scans, shares, [4, 4, 2, 4], strict=True):
            tables = list(pool.map(pa.table, share))
            assert (len(tables), sum(map(len, tables))) == (3, count)
            partition = "partition" if "partition" in scan.columns else "__partition"
            assert pa.concat_tables(tables) == pa.table(scan).sort_by(partition)


@pytest.mark.parametrize(
    "options", [{"columns": ["n"]}, {"value_schema": "n string"}, {"sample": 1}, {"current_state": True}]
)
def test_pickling_fixes_an_unused_scan(broker: Any, topic: str, options: Any) -> None:
    with headwater.Producer(broker) as producer:
        producer.send_arrow(topic, pa.table({"k": ["a"], "n": [1]}), key="k", value_format="avro")
        producer.flush()
        scan = headwater.scan(topic, broker.bootstrap_servers, value_format="avro", **options)
        pickled = pickle.dumps(scan)
        producer.send_arrow(topic, pa.table({"k": ["b"], "n": [2], "new": [2]}), key="k", value_format="avro")
    copy = pickle.loads(pickle.dumps(pickle.loads(pickled)))
    assert (copy.count(), copy.end_offsets, pa.table(copy)) == (1, scan.end_offsets, pa.table(scan))


def test_mistakes(broker: Any, topic: str) -> None:
    with pytest.raises(headwater.errors.MisuseError, match="bootstrap_servers"):
        pickle.dumps(headwater.scan(topic, broker))
    with pytest.raises(headwater.errors.MisuseError, match="cannot be split"):
        headwater.scan(topic, broker, current_state=True).split()
    pickled = pickle.dumps(headwater.scan(topic, broker.bootstrap_servers))
    with headwater.Admin(broker) as admin:
        admin.delete_topics(topic)
        admin.create_topic(topic, partitions=3)
    with pytest.raises(headwater.errors.OffsetError, match="recreated"):
        pickle.loads(pickled).count()
