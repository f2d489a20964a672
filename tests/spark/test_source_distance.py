"""A running stream opens no connections, and its requests do not grow with its topics. Without a JVM."""

from __future__ import annotations

import os
import shutil
import time
import uuid
from contextlib import ExitStack, suppress
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import headwater
import pytest
from pyspark import TaskContext
from pyspark.sql.types import IntegerType, LongType, StringType, StructType
from pyspark_headwater import clients, stream
from pyspark_headwater.checkpoints import Checkpoint
from pyspark_headwater.errors import DataLossError, SourceError
from support.distance import distant_broker
from support.server import free_port
from support.spark.without_jvm import Frame, Query, write

DELAY_SECONDS = 0.005
VALUES = StructType().add("value", StringType())
REMOTE = {"kafka.headwater.local.reads": "false"}


def create(broker: Any, count: int) -> list[str]:
    stem = uuid.uuid4().hex
    topics = [f"{stem}-{number:02}" for number in range(count)]
    with headwater.Admin(broker) as admin:
        for topic in topics:
            admin.create_topic(topic, partitions=2)
    return topics


def send(broker: Any, topics: list[str], value: bytes) -> list[tuple[str, int, bytes]]:
    records = [(topic, partition, value) for topic in topics for partition in range(2)]
    with headwater.Producer(broker, compression_type="none") as producer:
        for topic, partition, _ in records:
            producer.produce(topic, value, partition=partition)
    return records


def records_of(query: Query) -> list[tuple[str, int, bytes]]:
    return [(row["topic"], row["partition"], row["value"]) for row in query.run()]


@pytest.mark.parametrize(
    ("count", "value_bytes", "more", "requests_max"),
    [
        (1, 10, {}, 10),
        (20, 10, {}, 10),
        (20, 10, {"kafka.isolation.level": "read_uncommitted"}, 8),
        # These batches exceed what the first fetch asks of a partition.
        (8, 100_000, {}, 14),
    ],
)
def test_the_cost_of_a_batch(
    distant: Any, count: int, value_bytes: int, more: dict[str, str], requests_max: int
) -> None:
    broker, relay = distant
    topics = create(broker, count)
    query = Query(relay.address, subscribe=",".join(topics), startingOffsets="earliest", **REMOTE, **more)
    for number in range(3):
        sent = send(broker, topics, bytes([number]) * value_bytes)
        relay.reset()
        assert records_of(query) == sent
    assert relay.connections == 0
    assert relay.round_trips <= relay.requests <= requests_max
    relay.reset()
    assert query.run() == []
    assert (relay.connections, relay.requests) == (0, 4 - len(more))


@pytest.mark.parametrize(("partitions", "busy", "new_bytes"), [(4, 4, 200_000), (48, 1, 16_000), (12, 1, 1)])
def test_a_running_planner_fetches_almost_no_records(
    *, distant: Any, topic: str, monkeypatch: pytest.MonkeyPatch, partitions: int, busy: int, new_bytes: int
) -> None:
    def bytes_of_a_batch(count: int, size: int) -> int:
        with headwater.Producer(broker, compression_type="none") as producer:
            for partition in range(count):
                producer.produce(topic, bytes(size), partition=partition)
        relay.reset()
        assert len(query.run()) == count
        return relay.received_bytes

    broker, relay = distant
    clock = SimpleNamespace(monotonic=lambda: 0)
    monkeypatch.setattr(stream, "time", clock)
    headwater.Admin(broker).create_topic(topic, partitions=partitions)
    query = Query(relay.address, subscribe=topic, startingOffsets="earliest", **REMOTE)
    bytes_of_a_batch(partitions, 200_000)
    first_records = Checkpoint.parse(query.end).last_records
    for _ in range(2):
        assert bytes_of_a_batch(busy, new_bytes) < busy * new_bytes + 10_000
    assert Checkpoint.parse(query.end).last_records == first_records

    clock.monotonic = lambda: stream.RECORD_REFRESH_SECONDS
    assert query.run() == []
    assert bytes_of_a_batch(busy, new_bytes) < 2 * busy * new_bytes + 10_000
    assert len(Checkpoint.parse(query.end).last_records.items() - first_records.items()) == busy
    assert bytes_of_a_batch(busy, new_bytes) < busy * new_bytes + 10_000


def test_a_run_of_several_batches_ends_with_its_last_record(bootstrap: str, topic: str) -> None:
    with headwater.Producer(bootstrap) as producer:
        producer.produce_many(topic, list("abcdef"), partition=0)
    query = Query(bootstrap, subscribe=topic, startingOffsets="earliest", maxOffsetsPerTrigger="2")
    query.run()
    query.planner.prepareForTriggerAvailableNow()
    noted = []
    while query.run():
        noted.append(Checkpoint.parse(query.end).last_records[topic, 0].partition("-")[0])
    assert noted == ["1", "5"]


def test_a_running_planner_notices_a_rollback(tmp_path: Path) -> None:
    address = f"127.0.0.1:{free_port()}"
    with headwater.Broker(tmp_path / "data", listen=address) as broker:
        topics = create(broker, 1)
    shutil.copytree(tmp_path / "data", tmp_path / "copy")
    with headwater.Broker(tmp_path / "data", listen=address) as broker:
        query = Query(address, subscribe=topics[0], startingOffsets="earliest")
        for value in (b"first", b"second"):
            assert send(broker, topics, value) == records_of(query)
    with headwater.Broker(tmp_path / "copy", listen=address) as broker:
        for _ in range(3):
            send(broker, topics, b"other")
        with pytest.raises(DataLossError, match="rolled back"):
            query.run()


def test_a_task_joins_its_small_batches(distant: Any) -> None:
    broker, relay = distant
    topics = create(broker, 3)
    query = Query(relay.address, subscribe=",".join(topics), startingOffsets="earliest", **REMOTE)
    assert send(broker, topics, b"small") == records_of(query)
    (task,) = query.planner.partitions(stream.BEGINNING, query.end)
    assert [len(batch) for batch in query.planner.read(task)] == [6]
    sent = send(broker, topics, b"small")
    sent += send(broker, topics[1:2], bytes(600_000)) + send(broker, topics[1:2], bytes(600_001))
    assert records_of(query) == sorted(sent, key=lambda record: record[:2])


@pytest.mark.filterwarnings("ignore:no type holds all values")
def test_joined_batches_keep_nested_values(bootstrap: str, topic: str) -> None:
    with headwater.Producer(bootstrap) as producer:
        for n, mixed in enumerate(['"a"', "[1]", "null"]):
            value = f'{{"list": {[{"a": n}] * n}, "mixed": {mixed}, "any": {mixed}}}'.replace("'", '"')
            producer.produce(topic, value, partition=n, headers=[("h", b"v")] * n)
    options = {"subscribe": topic, "valueFormat": "json", "valueSchema": "any variant, ...", "includeHeaders": "true"}
    options["schemaInference"] = "true"
    joined = Query(bootstrap, None, startingOffsets="earliest", **options).run()
    assert joined == Query(bootstrap, None, startingOffsets="earliest", minPartitions="3", **options).run()
    assert [(len(row["list"]), row["mixed"]) for row in joined] == [(0, "a"), (1, "[1]"), (2, None)]


def test_the_bounds_do_not_wait_for_the_metadata() -> None:
    with distant_broker(0.1) as (broker, relay):
        topics = create(broker, 2)
        query = Query(relay.address, subscribe=",".join(topics), startingOffsets="earliest", **REMOTE)
        query.run()
        trips = []
        # On a busy machine, the first answer can arrive before the last request has left.
        while 1 not in trips and len(trips) < 20:
            relay.reset()
            query.run()
            trips.append(relay.round_trips)
        assert 1 in trips
        headwater.Admin(broker).create_partitions(topics[1], 3)
        headwater.Producer(broker).send(topics[1], b"new", partition=2).result(60)
        assert records_of(query) == [(topics[1], 2, b"new")]


def test_a_stream_outlasts_the_timeout_of_its_client(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    address = f"127.0.0.1:{free_port()}"
    options = {"subscribe": "t", "startingOffsets": "earliest", "kafka.default.api.timeout.ms": "1000"}
    with headwater.Broker(tmp_path, listen=address) as broker:
        headwater.Producer(broker).send("t", "a").result(60)
        query = Query(address, **options, **{"fetchOffset.numRetries": "100"})
        assert len(query.run()) == 1
        headwater.Producer(broker).send("t", "b").result(60)
    restarted = Query(address, **options, **{"fetchOffset.numRetries": "2", "fetchOffset.retryIntervalMs": "0"})
    with pytest.raises(SourceError, match="fetching the latest offsets"):
        _ = restarted._source.streamReader(restarted.schema)._next(query.end, limited=False)
    assert capsys.readouterr().err.count("attempt 1 of 2 to fetch the offsets has failed") == 1
    with ExitStack() as brokers:
        start = cache(lambda _: brokers.enter_context(headwater.Broker(tmp_path, listen=address)))
        monkeypatch.setattr(stream, "time", SimpleNamespace(sleep=start, monotonic=time.monotonic))
        assert [row["value"] for row in query.run()] == [b"b"]


def test_records_that_are_fetched_ahead_follow_the_same_rules(distant: Any) -> None:
    broker, relay = distant
    topics = create(broker, 2)
    options = {"subscribePattern": topics[0][:-3], "kafka.isolation.level": "read_committed", **REMOTE}
    query = Query(relay.address, startingOffsets="earliest", **options)
    with headwater.Producer(broker, transactional_id="t") as producer, suppress(KeyError), producer.transaction():
        for topic in topics:
            producer.send(topic, "aborted", partition=0).result(60)
        raise KeyError
    # More than one fetch holds.
    sent = sorted(record for number in range(5) for record in send(broker, topics, bytes([number]) * 30_000))
    found: list[Any] = []
    while len(found) < len(sent):
        found += records_of(query)
    assert sorted(found) == sent
    send(broker, topics, b"deleted")
    headwater.Admin(broker).delete_records({(topics[1], 1): 6})
    with pytest.raises(DataLossError, match=f"{topics[1]}-1: offset 5"):
        query.run()


def test_the_tasks_of_batches_and_writes_reuse_their_clients(distant: Any) -> None:
    broker, relay = distant
    (topic,) = create(broker, 1)
    write(relay.address, VALUES, [{"value": "a"}], topic=topic)
    frame = Frame(relay.address, subscribe=topic, **REMOTE)
    frame.rows("value")
    relay.reset()
    write(relay.address, VALUES, [{"value": "b"}], topic=topic)
    assert relay.requests == 1
    assert sorted(frame.rows("value")) == [(b"a",), (b"b",)]
    assert relay.connections == 0


def test_a_kept_producer_finds_new_partitions_and_survives_errors(distant: Any) -> None:
    broker, relay = distant
    (topic,) = create(broker, 1)
    admin = headwater.Admin(broker)
    schema = StructType().add("value", StringType()).add("partition", IntegerType()).add("topic", StringType())
    for partition, options in enumerate([{}, {}, {"topic": topic}], start=1):
        write(relay.address, schema, [{"partition": partition, "topic": topic}, {"topic": topic}], **options)
        admin.create_partitions(topic, partition + 2)
    with pytest.raises(SourceError, match="there is no partition 9"):
        write(relay.address, schema, [{"partition": 9}], topic=topic)
    write(relay.address, VALUES, [{"value": "after the error"}], topic=topic)
    assert broker.topics[topic].count() == 7


def test_a_producer_serves_one_query(monkeypatch: pytest.MonkeyPatch) -> None:
    def producer_of(action: str, run: str | None = None) -> Any:
        properties = {"spark.sql.execution.id": action, "sql.streaming.queryId": run, "spark.jobGroup.id": run}
        monkeypatch.setattr(TaskContext, "get", lambda: SimpleNamespace(getLocalProperty=properties.get))
        with clients.producer("127.0.0.1:1", {}) as producer:
            return producer

    found = [producer_of(*ids) for ids in (["1"], ["2", "a"], ["1"], ["3", "b"], ["4", "a"], ["5"])]
    assert [found.index(producer) for producer in found] == [0, 1, 0, 3, 1, 5]


def test_the_tasks_of_a_stream_fetch_a_schema_once(distant: Any) -> None:
    broker, relay = distant
    (topic,) = create(broker, 1)
    typed = StructType().add("n", LongType())
    query = Query(relay.address, typed, subscribe=topic, valueFormat="avro", timeZone="UTC", **REMOTE)
    query.run()
    for number in range(3):
        write(relay.address, typed, [{"n": number}], topic=topic, valueFormat="avro")
        relay.reset()
        assert query.run() == [{"n": number}]
    assert (relay.connections, relay.requests <= 10) == (0, True)


def test_clients_are_not_shared_between_logins(tmp_path: Path) -> None:
    def clients_of(**settings: str) -> tuple[Any, Any]:
        with clients.producer("127.0.0.1:1", settings) as producer:
            return clients.connections("127.0.0.1:1", settings), producer

    login = {"security_protocol": "SASL_PLAINTEXT", "sasl_mechanism": "PLAIN", "sasl_username": "a"}
    found = [clients_of(**login, sasl_password=password) for password in ("1", "2", "1")]
    assert found[0] == found[2]
    file = tmp_path / "client.properties"
    file.touch(0o600)
    for user in ("a", "b"):
        settings = login | {"sasl_username": user, "sasl_password": "1"}
        file.write_text("".join(f"{name.replace('_', '.')}={value}\n" for name, value in settings.items()))
        found.append(clients_of(config_file=str(file)))
    assert len({id(client) for pair in found for client in pair}) == 8


@pytest.mark.unix("fork")
@pytest.mark.filterwarnings("ignore:.*fork")
def test_a_forked_worker_has_its_own_clients(bootstrap: str, topic: str) -> None:
    def write_and_read() -> int:
        write(bootstrap, VALUES, [{"value": "a"}], topic=topic)
        return len(Frame(bootstrap, subscribe=topic).rows("value"))

    assert write_and_read() == 1
    if (child := os.fork()) == 0:
        count = 0
        try:
            count = write_and_read()
        finally:
            os._exit(count)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 2
    assert write_and_read() == 3
