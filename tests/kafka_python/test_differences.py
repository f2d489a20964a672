"""`headwater.kafka` where it differs from kafka-python: unsupported features, additions and fixes."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import json
import pickle
import pydoc
import selectors
import subprocess
import sys
import threading
import time
import weakref
from collections.abc import Callable
from typing import Any

import headwater
import headwater.kafka
import pytest
from headwater.errors import BrokerError
from headwater.kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition, errors
from headwater.kafka.client import bootstrap_target
from support.kafka_python_examples.surface import UNAVAILABLE

pytestmark = pytest.mark.strict_warnings

Target = headwater.Broker | str
CLIENTS: list[Callable[..., Any]] = [KafkaProducer, KafkaConsumer, KafkaAdminClient]


def values(target: Target, topic: str, count: int, **settings: Any) -> list[Any]:
    with KafkaConsumer(topic, bootstrap_servers=target, auto_offset_reset="earliest", **settings) as consumer:
        return [next(consumer).value for _ in range(count)]


@pytest.mark.parametrize("client", CLIENTS)
@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("ssl_context", object()),
        ("sasl_kerberos_name", "kafka"),
        ("proxy_url", "socks5://localhost"),
        ("kafka_client", object),
    ],
)
def test_unsupported_settings_are_rejected(
    client: Callable[..., Any], name: str, value: Any, broker: headwater.Broker
) -> None:
    with pytest.raises(errors.KafkaConfigurationError, match=f"{name}=.* does not support .* yet"):
        client(bootstrap_servers=broker, **{name: value})


@pytest.mark.parametrize("client", CLIENTS)
def test_harmless_settings_are_ignored(client: Callable[..., Any], target: Target) -> None:
    harmless = {
        "api_version": (4, 3),
        "selector": selectors.SelectSelector,
        "socket_options": [],
        "send_buffer_bytes": 1 << 20,
        "client_dns_lookup": "default",
        "request_timeout_ms": 20_000.0,
        "security_protocol": "PLAINTEXT",
    }
    client(bootstrap_servers=target, **harmless).close()


@pytest.mark.parametrize("call", sorted(UNAVAILABLE))
def test_unsupported_calls_are_named(call: str, broker: headwater.Broker) -> None:
    with (
        KafkaAdminClient(bootstrap_servers=broker) as admin,
        pytest.raises(errors.NotInHeadwaterError, match=f"headwater.kafka does not support {call}"),
    ):
        getattr(admin, call)("any", arguments=True)
    assert issubclass(errors.NotInHeadwaterError, NotImplementedError)


def test_unsupported_arguments_are_named(broker: headwater.Broker) -> None:
    resource = headwater.kafka.admin.ConfigResource
    calls: list[tuple[str, Callable[[KafkaAdminClient], object]]] = [
        ("broker_ids", lambda admin: admin.list_groups(broker_ids=[1])),
        ("of a broker_logger", lambda admin: admin.describe_configs([resource("broker_logger", "1")])),
    ]
    with KafkaAdminClient(bootstrap_servers=broker) as admin:
        for words, call in calls:
            with pytest.raises(errors.NotInHeadwaterError, match=words):
                call(admin)


def test_sending_to_an_unknown_topic_waits_and_does_not_create_it(
    target: Target, broker: headwater.Broker, topic: str
) -> None:
    unknown = f"{topic}-unknown"
    settings = {"allow_auto_create_topics": False, "max_block_ms": 200}
    with KafkaProducer(bootstrap_servers=target, **settings) as producer:
        for call in (lambda: producer.send(unknown, b"v"), lambda: producer.partitions_for(unknown)):
            with pytest.raises(errors.KafkaTimeoutError, match=unknown):
                call()
        # The metadata of a topic that exists may also take longer than `max_block_ms`.
        sent = None
        while sent is None:
            with contextlib.suppress(errors.KafkaTimeoutError):
                sent = producer.send(topic, b"v")
        assert sent.get(30).topic == topic
    assert unknown not in broker.topics


def test_a_broker_that_creates_no_topics(topic: str) -> None:
    with (
        headwater.Broker(config={"auto.create.topics.enable": "false"}) as broker,
        KafkaProducer(bootstrap_servers=broker, max_block_ms=200) as producer,
        pytest.raises(errors.KafkaTimeoutError, match=topic),
    ):
        producer.send(topic, b"v")


def test_custom_partitioner(target: Target, topic: str) -> None:
    calls = []

    def choose(key: bytes | None, known: list[int], available: list[int]) -> int:
        calls.append((key, known, available))
        return known[-1]

    with KafkaProducer(bootstrap_servers=target, partitioner=choose) as producer:
        assert producer.send(topic, b"v", key=b"k").get(30).partition == 2
    assert calls == [(b"k", [0, 1, 2], [0, 1, 2])]


def test_a_deserializer_that_raises_loses_nothing(target: Target, topic: str) -> None:
    is_broken = True

    def read(value: bytes) -> int:
        if is_broken and value == b"3":
            raise KeyError(value)
        return int(value)

    with KafkaProducer(bootstrap_servers=target) as producer:
        for partition in (0, 1):
            for number in range(6):
                producer.send(topic, b"%d" % number, partition=partition)
    settings = {"group_id": f"raises-{topic}", "auto_offset_reset": "earliest"}
    with KafkaConsumer(topic, bootstrap_servers=target, value_deserializer=read, **settings) as consumer:
        seen: dict[int, list[int]] = {0: [], 1: []}

        def poll() -> None:
            for partition, records in consumer.poll(timeout_ms=10_000).items():
                seen[partition.partition] += [record.value for record in records]

        raised = 0
        while raised < 3:
            try:
                poll()
            except KeyError:
                raised += 1
        consumer.commit()
        is_broken = False
        while sum(map(len, seen.values())) < 12:
            poll()
        assert seen == {0: list(range(6)), 1: list(range(6))}


def test_a_slow_deserializer_does_not_end_the_iteration(target: Target, topic: str) -> None:
    with KafkaProducer(bootstrap_servers=target) as producer:
        producer.send(topic, b"v")

    deserialized: list[bytes] = []

    def slow(value: bytes) -> bytes:
        deserialized.append(value)
        time.sleep(0.3)
        return value

    settings = {"auto_offset_reset": "earliest", "value_deserializer": slow, "consumer_timeout_ms": 200}
    with KafkaConsumer(topic, bootstrap_servers=target, **settings) as consumer:
        # An iteration may also end before the record arrives.
        while not deserialized:
            record = next(iter(consumer), None)
    assert record is not None
    assert record.value == b"v"


def test_a_commit_during_deserialization_skips_no_records(target: Target, topic: str) -> None:
    """A signal handler or another thread can commit at this moment."""
    partition = TopicPartition(topic, 0)
    with KafkaProducer(bootstrap_servers=target) as producer:
        for _ in range(5):
            producer.send(topic, b"v", partition=0)
    settings = {"group_id": topic, "enable_auto_commit": False, "auto_offset_reset": "earliest"}
    with KafkaConsumer(
        bootstrap_servers=target, value_deserializer=lambda _: consumer.commit(), **settings
    ) as consumer:
        consumer.assign([partition])
        assert (next(consumer).offset, consumer.committed(partition)) == (0, 0)


@pytest.mark.long
@pytest.mark.parametrize("call", ["commit", "unsubscribe"])
def test_a_commit_follows_earlier_background_commits(target: Target, topic: str, call: str) -> None:
    partition = TopicPartition(topic, 0)
    with KafkaConsumer(bootstrap_servers=target, group_id=topic, auto_commit_interval_ms=600_000) as consumer:
        consumer.assign([partition])
        consumer.pause(partition)
        consumer.seek(partition, 1000)
        for offset in range(100):
            last = consumer.commit_async({partition: headwater.kafka.OffsetAndMetadata(offset)})
        getattr(consumer, call)()
        last.get(30)
        assert consumer.committed(partition) == 1000


def test_kafka_python_2_names(target: Target, topic: str) -> None:
    partition = TopicPartition(topic, 0)
    group = f"older-{topic}"
    with KafkaConsumer(bootstrap_servers=target, group_id=group) as consumer:
        consumer.assign([partition])
        consumer.commit({partition: headwater.kafka.OffsetAndMetadata(0, "", -1)})
    with KafkaAdminClient(bootstrap_servers=target) as admin:
        assert group in [name for name, _ in admin.list_consumer_groups()]
        assert admin.list_consumer_group_offsets(group) == {partition: (0, "", -1)}
        assert [described["group_id"] for described in admin.describe_consumer_groups([group])] == [group]
        assert admin.delete_consumer_groups([group]) == [(group, "OK")]
    assert errors.NoBrokersAvailable is errors.KafkaTimeoutError


def test_futures_are_awaitable(target: Target, topic: str) -> None:
    async def run() -> list[int]:
        with KafkaProducer(bootstrap_servers=target) as producer:
            futures = [producer.send(topic, b"v", partition=0) for _ in range(50)]
            offsets = [(await future).offset for future in futures]
            with pytest.raises(errors.MessageSizeTooLargeError):
                producer.send(topic, b"v" * 2_000_000)
            return offsets

    assert asyncio.run(run()) == list(range(50))


def test_a_callback_may_send_flush_and_close(target: Target, topic: str) -> None:
    producer = KafkaProducer(bootstrap_servers=target)
    done = threading.Event()

    def more(_: object) -> None:
        producer.send(topic, b"second", partition=0)
        producer.flush()
        producer.close()
        done.set()

    producer.send(topic, b"first", partition=0).add_callback(more)
    assert done.wait(30)
    assert values(target, topic, 2) == [b"first", b"second"]


def test_deserializer_errors_name_the_record(target: Target, topic: str) -> None:
    with KafkaProducer(bootstrap_servers=target) as producer:
        for value in (b"1", b"oops", b"3"):
            producer.send(topic, value, partition=1)
    settings = {"value_deserializer": json.loads, "auto_offset_reset": "earliest", "consumer_timeout_ms": 20_000}
    with KafkaConsumer(topic, bootstrap_servers=target, **settings) as consumer:
        assert next(consumer).value == 1
        with pytest.raises(json.JSONDecodeError) as raised:
            next(consumer)
        assert raised.value.__notes__ == [
            f"{topic}-1 has a record at offset 1 that cannot be deserialized; "
            f"consumer.seek(TopicPartition({topic!r}, 1), 2) skips it"
        ]
        consumer.seek(TopicPartition(topic, 1), 2)
        assert next(consumer).value == 3


def test_a_dropped_producer_sends_its_records(target: Target, topic: str) -> None:
    producer = KafkaProducer(bootstrap_servers=target, linger_ms=20_000)
    producer.send(topic, b"v")
    threads = {thread for thread in threading.enumerate() if thread.name == "headwater-deliveries"}
    del producer
    gc.collect()
    assert values(target, topic, 1) == [b"v"]
    assert not any(thread.is_alive() for thread in threads)


def run(code: str) -> str:
    done = subprocess.run(
        [sys.executable, "-W", "ignore", "-c", code], capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 0, done.stderr
    assert done.stderr == ""
    return done.stdout


def test_exit_without_close(broker: headwater.Broker, topic: str) -> None:
    assert broker.bootstrap_servers is not None
    run(
        f"from headwater.kafka import KafkaConsumer, KafkaProducer\n"
        f"producer = KafkaProducer(bootstrap_servers={broker.bootstrap_servers!r}, linger_ms=20_000)\n"
        f"future = producer.send({topic!r}, b'v')\n"
        f"consumer = KafkaConsumer({topic!r}, bootstrap_servers={broker.bootstrap_servers!r}, group_id={topic!r})\n"
        f"consumer.poll(timeout_ms=100)\n"
    )
    assert values(broker, topic, 1) == [b"v"]


def test_a_forked_child_does_not_affect_the_parents_producer(broker: headwater.Broker, topic: str) -> None:
    said = run(
        f"import os, sys\n"
        f"from headwater.kafka import KafkaProducer\n"
        f"producer = KafkaProducer(bootstrap_servers={broker.bootstrap_servers!r}, linger_ms=20_000)\n"
        f"future = producer.send({topic!r}, b'v')\n"
        f"child = os.fork()\n"
        f"if child == 0:\n"
        f"    try:\n"
        f"        producer.send({topic!r}, b'from the child')\n"
        f"    except RuntimeError as error:\n"
        f"        print(error)\n"
        f"    sys.exit(0)\n"
        f"assert os.waitpid(child, 0)[1] == 0\n"
        f"producer.close()\n"
        f"assert future.succeeded()\n"
    )
    assert "created before the process forked" in said
    assert values(broker, topic, 1) == [b"v"]


def test_the_example_of_the_package() -> None:
    lines = (headwater.kafka.__doc__ or "").split("\n")
    assert "b'hello'" in run("\n".join(line[4:] for line in lines if line.startswith("    ") or not line))


def test_import_starts_no_threads() -> None:
    code = "import threading, headwater.kafka; print(threading.active_count())"
    assert run(code).strip() == "1"


def test_import_without_type_checking_libraries() -> None:
    # `typing_extensions` is not a dependency.
    run("import sys; sys.modules['typing_extensions'] = None; import headwater.kafka")


@pytest.mark.long
@pytest.mark.parametrize(
    "path",
    [
        "admin.config_resource.ConfigResource",
        "admin.new_partitions.NewPartitions",
        "admin.new_topic.NewTopic",
        "coordinator.assignors.abstract.AbstractPartitionAssignor",
        "coordinator.assignors.roundrobin.RoundRobinPartitionAssignor",
        "coordinator.assignors.sticky.sticky_assignor.StickyPartitionAssignor",
        "partitioner.abc.Partitioner",
        "partitioner.default.murmur2",
        "partitioner.sticky.StickyPartitioner",
        "serializer.abstract.Deserializer",
        "serializer.default.DefaultSerializer",
        "serializer.json.JsonSerializer",
    ],
)
def test_kafka_python_import_paths(path: str) -> None:
    # In a new process, so that this is the first import of the package.
    module, _, name = f"headwater.kafka.{path}".rpartition(".")
    assert run(f"from {module} import {name}; import {module}; print({module}.{name} is {name})").strip() == "True"


def test_admin_methods_have_the_documentation_of_their_handlers() -> None:
    text = pydoc.plain(pydoc.render_doc(KafkaAdminClient.delete_groups))
    assert "delete_groups(self: headwater.kafka.client.Client, group_ids" in text
    assert "Deletes groups without members" in text


def test_flush_waits_for_a_callback_on_the_delivery_thread(target: Target, topic: str) -> None:
    started, may_return = threading.Event(), threading.Event()
    sender, too_late = threading.current_thread(), threading.Event()

    def block(_: object) -> None:
        # A callback that is added after the delivery runs immediately, on the thread that adds it.
        if threading.current_thread() is sender:
            too_late.set()
        else:
            started.set()
            may_return.wait(60)

    with KafkaProducer(bootstrap_servers=target, linger_ms=100) as producer:
        while True:
            too_late.clear()
            producer.send(topic, b"v").add_callback(block)
            if not too_late.is_set():
                break
        assert started.wait(60)
        with pytest.raises(errors.KafkaTimeoutError):
            producer.flush(0.1)
        may_return.set()


def test_a_consumer_whose_deserializer_refers_to_it_is_collected(target: Target, topic: str) -> None:
    class Application:
        def __init__(self) -> None:
            self.consumer = KafkaConsumer(topic, bootstrap_servers=target, value_deserializer=self.decode)

        def decode(self, value: bytes) -> bytes:
            return value

    application = Application()
    application.consumer.poll(timeout_ms=10)
    reference = weakref.ref(application)
    del application
    gc.collect()
    assert reference() is None


def test_a_consumer_with_a_deferred_error_is_collected(target: Target, topic: str) -> None:
    with KafkaProducer(bootstrap_servers=target, linger_ms=60_000) as producer:
        for value in (b"1", b"not a number"):
            producer.send(topic, value, partition=0)
    consumer = KafkaConsumer(topic, bootstrap_servers=target, auto_offset_reset="earliest", value_deserializer=int)
    # The error of the second record waits for the next call, and its traceback refers to the consumer.
    assert next(consumer).value == 1
    reference = weakref.ref(consumer)
    del consumer
    gc.collect()
    assert reference() is None


def test_an_async_listener_within_a_running_loop(target: Target, topic: str) -> None:
    heard: list[str] = []

    class Listener(headwater.kafka.AsyncConsumerRebalanceListener):
        async def on_partitions_revoked(self, revoked: set[TopicPartition]) -> None:
            await asyncio.sleep(0)
            heard.append(f"revoked {len(revoked)}")

        async def on_partitions_assigned(self, assigned: set[TopicPartition]) -> None:
            await asyncio.sleep(0)
            heard.append(f"assigned {len(assigned)}")

    async def notebook() -> None:
        consumer = KafkaConsumer(bootstrap_servers=target, group_id=f"loop-{topic}")
        consumer.subscribe([topic], listener=Listener())
        deadline = time.monotonic() + 90
        while not consumer.assignment() and time.monotonic() < deadline:
            consumer.poll(timeout_ms=100)
        consumer.close()

    asyncio.run(notebook())
    assert heard == ["revoked 0", "assigned 3", "revoked 3"]


def test_bootstrap_servers(broker: headwater.Broker) -> None:
    assert bootstrap_target("localhost") == "localhost:9092"
    assert bootstrap_target("a:1, b,[::1]:7,::1") == "a:1,b:9092,[::1]:7,[::1]:9092"
    assert bootstrap_target(["a", "PLAINTEXT://b:2"]) == "a:9092,b:2"
    assert bootstrap_target([broker]) is broker
    with pytest.raises(errors.KafkaConfigurationError, match=r"headwater\.Broker, got int"):
        bootstrap_target(9092)


def test_bootstrap_connected(target: Target) -> None:
    for client in (KafkaProducer, KafkaConsumer):
        one = client(bootstrap_servers=target)
        assert one.bootstrap_connected()
        one.close()
        assert not one.bootstrap_connected()


def test_metrics(target: Target, topic: str) -> None:
    with KafkaProducer(bootstrap_servers=target) as producer:
        for _ in range(7):
            producer.send(topic, b"v")
        producer.flush()
        counts = producer.metrics()
        assert counts is not None
        assert counts["producer-metrics"]["record-send-total"] == 7
        with pytest.raises(errors.NotInHeadwaterError, match="raw"):
            producer.metrics(raw=True)
    with KafkaConsumer(topic, bootstrap_servers=target, auto_offset_reset="earliest") as consumer:
        for _ in range(7):
            next(consumer)
        counts = consumer.metrics()
        assert counts is not None
        assert counts["consumer-fetch-manager-metrics"]["records-consumed-total"] == 7


@pytest.mark.parametrize(
    ("code", "name", "errno"),
    [
        ("MESSAGE_TOO_LARGE", "MessageSizeTooLargeError", 10),
        ("NOT_LEADER_OR_FOLLOWER", "NotLeaderForPartitionError", 6),
        ("INVALID_TOPIC_EXCEPTION", "InvalidTopicError", 17),
        ("UNKNOWN_SERVER_ERROR", "UnknownError", -1),
        ("TOPIC_ALREADY_EXISTS", "TopicAlreadyExistsError", 36),
        ("REBOOTSTRAP_REQUIRED", "UnrecognizedBrokerError", 129),
        ("SOMETHING_NEW", "UnknownError", -1),
    ],
)
def test_error_codes_map_to_exceptions(code: str, name: str, errno: int) -> None:
    error = errors.from_headwater(BrokerError("words", code))
    assert isinstance(error, errors.BrokerResponseError)
    assert (type(error).__name__, error.errno) == (name, errno)
    assert "words" in str(error)


def test_errors_of_all_codes_can_be_pickled() -> None:
    raised = [error("words") for error in errors.kafka_errors.values()]
    assert pickle.loads(pickle.dumps(raised)) == raised
