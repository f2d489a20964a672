"""Errors that stop exports, jobs and sinks alike have hints that lead to the right result.

`tests/spark/test_stream_stops.py` does the same for Spark, and `tests/checkpoints/` for rollbacks and copies.
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any
from uuid import UUID

import headwater
import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from support.damage import overwrite
from support.hints import CHOSEN, Stop, Topic, follow, sending, table
from support.pipelines import Pipeline
from support.server import QUICK_GROUPS

pytestmark = pytest.mark.filterwarnings("ignore::RuntimeWarning", "ignore::headwater.errors.DataLossWarning")


@pytest.mark.slow
@pytest.mark.parametrize(("finder", "is_embedded"), [("broker", False), ("broker", True), ("reader", False)])
def test_a_damaged_batch(tmp_path: Path, finder: str, is_embedded: bool) -> None:
    def start() -> headwater.Broker:
        config = {"headwater.verify.reads": finder == "broker", "headwater.log.scrub.bytes.per.second": 0}
        return headwater.Broker(data, config=QUICK_GROUPS | config)

    def target() -> Any:
        return broker if is_embedded else broker.bootstrap_servers

    data = tmp_path / "data"
    with start() as broker:
        topic = Topic(Pipeline(target(), "t"), tmp_path)
        readers = [topic.export, topic.job, topic.sink]
        with topic.admin, headwater.Producer(broker) as producer:
            assert [run() for run in readers] == [[(1, 1)]] * 3
            producer.send("t", '{"id": 3, "v": 3, "text": "intact"}', key="3").result()
        sending()(topic)
    # After a restart, the broker has no copy of the batch in its memory or its journal.
    with start() as broker:
        topic.target = target()
        overwrite(data / "t-0", b"intact", b"broken")
        for run in readers:
            with pytest.raises(headwater.HeadwaterError) as raised:
                run()
            assert "run `headwater repair`" in (raised.value.hint or ""), str(raised.value)
    subprocess.run([sys.executable, "-m", "headwater", "repair", data, "--yes"], check=True)
    with start() as broker:
        topic.target = target()
        assert [sorted(run()) for run in readers] == [[(1, 1), (2, 2)]] * 3


@pytest.mark.parametrize("reader", ["export", "job", "sink"])
def test_a_schema_of_another_registry(pipeline: Pipeline, tmp_path: Path, reader: str) -> None:
    def cause(topic: Topic) -> None:
        # The first ids of another registry also exist in that of the cluster.
        headers = {"__value_schema_id": b"\1" + UUID(registered.guid).bytes}
        with headwater.Producer(topic.target) as producer:
            producer.produce(topic.name, b"\x04\x04", key="2", headers=headers, partition=0)

    fields = [{"name": name, "type": "long"} for name in ("id", "v")]
    schema = Schema(json.dumps({"type": "record", "name": "Elsewhere", "fields": fields}), "AVRO")
    with headwater.Broker() as other, SchemaRegistryClient({"url": other.schema_registry_url}) as client:
        registered = client.register_schema_full_response("other-value", schema)
        registry = {"schema_registry": other.schema_registry_url}
        fix = {"build": lambda job, name: table(job, name, **registry)} if reader == "job" else registry
        options = CHOSEN | {"value_format": "auto"} if reader == "export" else {}
        topic = Topic(pipeline, tmp_path)
        follow(topic, getattr(topic, reader), Stop(cause, "unknown schema id", "give its URL", fix, options))
