"""What people try first either works, or fails with an error that says what to write."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
import pytest
from headwater.errors import MisuseError

MISTAKES = {
    "Broker(9092)": '`Broker(listen="localhost:9092")` starts a broker',
    "Broker(port=9092)": "its arguments are `data`, `listen`, `config`, `secure`",
    "Broker('data', 'localhost:9092')": "by name: `listen`",
    "Broker(config='server.properties')": "expects a mapping of settings",
    "Producer(9092)": 'write "localhost:9092"',
    "Producer(Path('data'))": "`headwater.Broker(directory)` opens",
    "Producer(bootstrap_servers='a:1')": '`Producer("a:1")`',
    "Producer({'bootstrap.servers': 'a:1'})": '`Producer("a:1", config={…})`',
    "Producer(broker, {'acks': 1})": "`config`",
    "Producer(broker, topic='t')": "each call of this client names its topic",
    "Consumer('t', broker)": 'the cluster first: `Consumer(broker, "orders")`',
    "Consumer('t', 'a:1')": "the cluster first",
    "Consumer(broker, topic='t')": 'write `Consumer(broker, "orders")`',
    "Consumer(broker, 't', 'billing')": "by name: `group`",
    "ShareConsumer('t', broker, group='g')": "the cluster first",
    "Admin()": "pass a `Broker` or an address first",
    "Cluster('data')": "`Cluster(3, data)`",
    "Cluster(node=1)": "did you mean `nodes`?",
    "producer.produce_many('t', 'abc')": "pass a list",
    "producer.send_arrow(table, 't')": "the topic comes first",
    "admin.create_topic('t', 3)": "by name: `partitions`",
    "admin.create_topic('t', num_partitions=3)": "did you mean `partitions`?",
    "admin.create_topic('t', config={})": "did you mean `topic_config`?",
    "admin.list_offsets('t')": "`[('t', 0), ('t', 1)]`",
    "Topic('t')": "write `Topic(name, cluster)`, where `cluster` is a `Broker`",
    "Topic('t', broker).head(limit=3)": "its arguments are `n`",
    "scan('t')": "write `scan(topic, cluster)`",
    "export('t', broker)": "write `export(topic, cluster, to)`",
    "replay('t', broker, table)": '`replay(frame, broker, "flights")`',
    "replay(table, broker, 't', keys='n')": "did you mean `key`?",
    "headwater.copies.backup('backups', broker)": '`backup(broker, "backups")`',
    "headwater.copies.restore(broker, 'backups')": "the backup that is read comes first",
    "headwater.copies.clone('t', broker)": "write `clone(topics, cluster, source=…)`",
    "headwater.streams.Job('job', broker, timeout=3)": "_timeout`?",
    "headwater.testing.fresh_topic(broker, 3)": "by name: `partitions`",
}
UNKNOWN_NAMES = {
    "headwater.MisuseError": "`headwater.errors.MisuseError`",
    "headwater.Acl": "`headwater.types.Acl`",
    "headwater.backup": "`headwater.copies.backup`",
    "headwater.Snapshot": "`headwater.copies.BackupSnapshot`",
    "headwater.Job": "`headwater.streams.Job`",
    "headwater.Produser": "`headwater.Producer`",
    "broker.stop()": "`close()`",
    "broker.producer()": "`headwater.Producer(broker)`",
    "broker.create_topic('t')": "`headwater.Admin(broker).create_topic`",
}


@pytest.fixture(scope="module")
def names(headwater_broker: headwater.Broker) -> Iterator[dict[str, Any]]:
    with headwater.Producer(headwater_broker) as producer, headwater.Admin(headwater_broker) as admin:
        clients = {"broker": headwater_broker, "producer": producer, "admin": admin}
        public = {name: getattr(headwater, name) for name in headwater.__all__}
        yield {**public, **clients, "headwater": headwater, "Path": Path, "table": pa.table({"n": [1]})}


@pytest.mark.parametrize("guess", [*MISTAKES, *UNKNOWN_NAMES])
def test_an_error_says_what_to_write(guess: str, names: dict[str, Any]) -> None:
    with pytest.raises(MisuseError if guess in MISTAKES else AttributeError) as caught:
        eval(guess, names)
    assert (MISTAKES | UNKNOWN_NAMES)[guess] in str(caught.value)


def test_a_type_error_inside_a_call_is_not_replaced(headwater_broker: headwater.Broker, headwater_topic: str) -> None:
    with headwater.Producer(headwater_broker) as producer:
        producer.produce(headwater_topic, "a")
    with pytest.raises(TypeError, match="has no len"):
        headwater.testing.wait_for_records(headwater_topic, headwater_broker, where=lambda record: len(record.offset))


def test_plain_meanings_are_accepted() -> None:
    with headwater.Broker(listen=0) as broker:
        assert str(broker.bootstrap_servers).startswith("localhost:")
        with headwater.Producer(broker) as producer:
            producer.produce("t", "a")
        with headwater.Consumer(broker, {"t"}) as consumer:
            assert [record.value for record in consumer.poll(120)] == [b"a"]
            assert consumer.end_offsets(("t", 0)) == {("t", 0): 1}
