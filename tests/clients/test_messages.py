"""Error messages say what was expected and what to do next: one case for each common mistake."""

from __future__ import annotations

import datetime as dt
import json
import os
import re
import traceback
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
import pytest
from support.server import free_port

pytestmark = pytest.mark.strict_warnings

Case = Callable[[headwater.Broker], object]
NOWHERE = "127.0.0.1:1"
"""An address where no server listens."""


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[headwater.Broker]:
    data = tmp_path_factory.mktemp("broker")
    config = {"group.initial.rebalance.delay.ms": 0, "auto.create.topics.enable": False}
    with headwater.Broker(data, config=config) as broker:
        headwater.Admin(broker).create_topic("orders", partitions=2, topic_config={"retention.ms": "-1"})
        with headwater.Producer(broker) as producer:
            for partition in (0, 1):
                producer.produce_many("orders", [f"{n}" for n in range(10)], partition=partition)
        yield broker


def scan(*arguments: object, **options: object) -> object:
    return pa.table(headwater.scan(*arguments, **options))  # type: ignore[arg-type]


def quick(address: str) -> headwater.Admin:
    return headwater.Admin(address, default_api_timeout_ms=1_500, request_timeout_ms=500)


def over_tcp(broker: headwater.Broker) -> str:
    assert broker.bootstrap_servers is not None
    return broker.bootstrap_servers


def expect(case: Case, broker: headwater.Broker, *expected: str) -> BaseException:
    with pytest.raises(Exception) as caught:  # noqa: PT011
        case(broker)
    message = str(caught.value)
    for part in expected:
        assert part in message, message
    assert "\n" not in message.replace("\nhint: ", "", 1), "the message and the hint have one line each"
    assert "; " not in getattr(caught.value, "message", ""), "advice belongs into the hint"
    assert "Some(" not in message, "the message exposes Rust internals"
    assert 'Topic("' not in message, "the message exposes Rust internals"
    return caught.value


UNKNOWN_TOPIC = ["ordres", "Admin.list_topics()", "Admin.create_topic()"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("case", "expected"),
    [
        (lambda b: scan("ordres", b), [*UNKNOWN_TOPIC, 'did you mean "orders"?']),
        (lambda b: scan("ordres", over_tcp(b)), UNKNOWN_TOPIC),
        (lambda b: headwater.Topic("ordres", b).head(), [*UNKNOWN_TOPIC, 'did you mean "orders"?']),
        (lambda b: headwater.Topic("ordres", over_tcp(b)).count(), UNKNOWN_TOPIC),
        (lambda b: headwater.Admin(b).describe_topic("ordres"), UNKNOWN_TOPIC),
        (lambda b: headwater.Admin(b).describe_topic_config("ordres"), UNKNOWN_TOPIC),
        (lambda b: headwater.Admin(b).alter_topic_config("ordres", {"retention.ms": 1}), UNKNOWN_TOPIC),
        (lambda b: headwater.Admin(b).delete_topics("ordres"), UNKNOWN_TOPIC),
        (lambda b: headwater.Admin(b).list_offsets([("ordres", 0)]), UNKNOWN_TOPIC),
        (lambda b: headwater.export("ordres", b, "never"), UNKNOWN_TOPIC),
        (lambda b: headwater.Producer(b, max_block_ms=2_500).produce("ordres", "v"), UNKNOWN_TOPIC),
    ],
)
def test_an_unknown_topic(broker: headwater.Broker, case: Case, expected: list[str]) -> None:
    error = expect(case, broker, *expected)
    assert isinstance(error, headwater.errors.BrokerError)
    assert error.code == "UNKNOWN_TOPIC_OR_PARTITION"


@pytest.mark.long
def test_an_unknown_topic_is_reported_before_the_timeout(broker: headwater.Broker) -> None:
    # The timeout of the call is longer than that of the test.
    admin = headwater.Admin(broker, default_api_timeout_ms=300_000)
    expect(lambda _: admin.list_offsets([("ordres", 0)]), broker, *UNKNOWN_TOPIC)
    expect(lambda _: admin.list_offsets([("orders", 9)]), broker, "orders-9")


@pytest.mark.parametrize(
    ("case", "expected"),
    [
        (lambda _: quick(NOWHERE).list_topics(), [NOWHERE, "is a broker running there?", "headwater start"]),
        (lambda _: quick("no-such-host.invalid:9092").list_topics(), ["no-such-host.invalid", "is a broker running"]),
        (
            lambda _: headwater.Producer(NOWHERE, max_block_ms=500).produce("t", "v"),
            [f"cannot reach {NOWHERE}", "check that the broker is running"],
        ),
    ],
)
def test_no_broker_at_the_address(broker: headwater.Broker, case: Case, expected: list[str]) -> None:
    error = expect(case, broker, *expected)
    assert isinstance(error, (ConnectionError, TimeoutError))
    assert isinstance(error, headwater.HeadwaterError)
    assert error.retriable


@pytest.mark.long
def test_polling_an_unreachable_broker_warns_once() -> None:
    with headwater.Consumer(NOWHERE, "t") as consumer:
        # Warnings are errors in these tests.
        with pytest.raises(RuntimeWarning, match=f"cannot reach {NOWHERE}.*\nhint: is a broker running there"):
            consumer.poll(timeout=60)
        assert consumer.poll(timeout=1) == []


@pytest.mark.long
def test_each_outage_is_reported(tmp_path: Path) -> None:
    with headwater.Broker(tmp_path) as broker, headwater.Producer(broker) as producer:
        producer.produce("t", "x")
    address = f"127.0.0.1:{free_port()}"
    with headwater.Consumer(address, "t") as consumer:
        with pytest.raises(RuntimeWarning, match="retrying: cannot reach"):
            consumer.poll(timeout=60)
        with headwater.Broker(tmp_path, listen=address):
            assert consumer.poll(timeout=60)
        with pytest.raises(RuntimeWarning, match=r"retrying \(outage 2\): cannot reach"):
            consumer.poll(timeout=60)


@pytest.mark.long
def test_polling_a_missing_topic_warns_and_keeps_waiting(broker: headwater.Broker) -> None:
    with headwater.Consumer(broker, "later", metadata_max_age_ms=200) as consumer:
        with pytest.raises(RuntimeWarning, match=r'topic "later" does not exist\nhint: .*create_topic'):
            consumer.poll(timeout=60)
        headwater.Admin(broker).create_topic("later")
        with headwater.Producer(broker) as producer:
            producer.produce("later", "v")
        assert [record.value for record in consumer.poll(timeout=60)] == [b"v"]
    headwater.Admin(broker).delete_topics("later")


@pytest.mark.long
@pytest.mark.parametrize("settings", [{}, {"group": "misspelled"}])
def test_a_misspelled_topic_is_not_created(settings: dict[str, str]) -> None:
    with headwater.Broker(config={"group.initial.rebalance.delay.ms": 0}) as broker:
        headwater.Admin(broker).create_topic("orders")
        with headwater.Consumer(broker, "ordres", auto_offset_reset="earliest", **settings) as consumer:
            with pytest.raises(RuntimeWarning, match=r'topic "ordres" does not exist.*did you mean "orders"'):
                next(consumer)
            assert broker.topics == ["orders"]
            with headwater.Producer(broker) as producer:
                producer.produce("ordres", "v")
            assert next(consumer).value == b"v"


@pytest.mark.long
def test_an_idle_topic_causes_no_warning(broker: headwater.Broker) -> None:
    with headwater.Consumer(broker, "orders", auto_offset_reset="latest") as consumer:
        assert consumer.poll(timeout=4.5) == []


def returns_a_dict(value: object) -> object:
    return {"value": value}


def closed(client: headwater.Producer | headwater.Consumer | headwater.Admin) -> object:
    client.close()
    return client


def stopped() -> headwater.Broker:
    broker = headwater.Broker(listen=None)
    broker.close()
    return broker


def after_seek(broker: headwater.Broker) -> object:
    with headwater.Consumer(broker, auto_offset_reset="none") as consumer:
        consumer.assign([("orders", 0)])
        consumer.seek(("orders", 0), 1_000)
        return consumer.poll(timeout=30)


def without_commit(broker: headwater.Broker) -> object:
    with headwater.Consumer(broker, group="fresh", auto_offset_reset="none") as consumer:
        consumer.assign([("orders", 0)])
        return consumer.poll(timeout=30)


def poll_of_no_partitions(broker: headwater.Broker) -> object:
    consumer = headwater.Consumer(broker)
    consumer.assign([])
    return consumer.poll()


CASES: dict[str, tuple[Case, list[str]]] = {
    # Serializers
    "value of a wrong type": (
        lambda b: headwater.Producer(b).produce("orders", {"a": 1j}),
        ["cannot send the value as JSON", "`value['a']` has the type `complex`", "convert it"],
    ),
    "key of a wrong type": (
        lambda b: headwater.Producer(b).produce("orders", b"", key=object()),
        ["`key` has the type `object`"],
    ),
    "header of a wrong type": (
        lambda b: headwater.Producer(b).produce("orders", b"", headers={"h": 7}),
        ["header's value expects bytes", "got int"],
    ),
    "serializer that returns no bytes": (
        lambda b: headwater.Producer(b, value_serializer=returns_a_dict).produce("orders", 1),  # type: ignore[arg-type]
        ["value_serializer returned dict", "expected bytes", ".encode()"],
    ),
    # Closed
    "closed producer": (
        lambda b: closed(headwater.Producer(b)).produce("orders", b""),  # type: ignore[attr-defined]
        ["the producer is closed", "create a new one"],
    ),
    "closed consumer": (
        lambda b: closed(headwater.Consumer(b, "orders")).poll(),  # type: ignore[attr-defined]
        ["the consumer is closed", "create a new one"],
    ),
    "closed admin": (
        lambda b: closed(headwater.Admin(b)).list_topics(),  # type: ignore[attr-defined]
        ["is closed", "create a new one"],
    ),
    "stopped broker": (lambda _: headwater.Producer(stopped()), ["the broker is stopped", "create a new Broker"]),
    "topics of a stopped broker": (lambda _: stopped().topics, ["the broker is stopped", "create a new Broker"]),
    # Groups
    "poll without topics": (
        lambda b: headwater.Consumer(b, group="g").poll(),
        ["nothing to read", "subscribe()", "assign()"],
    ),
    "iteration without topics": (lambda b: next(headwater.Consumer(b)), ["nothing to read", "pass topics"]),
    "poll_arrow without topics": (lambda b: headwater.Consumer(b).poll_arrow(), ["nothing to read"]),
    "poll of no partitions": (
        poll_of_no_partitions,
        ["nothing to read"],
    ),
    "commit without a group": (lambda b: headwater.Consumer(b, "orders").commit(), ["needs a group", 'group="…"']),
    "committed without a group": (
        lambda b: headwater.Consumer(b, "orders").committed([("orders", 0)]),
        ["needs a group", 'group="…"'],
    ),
    "pattern without a group": (
        lambda b: headwater.Consumer(b).subscribe(pattern="o.*"),
        ["needs a group", 'group="…"'],
    ),
    "bad pattern": (
        lambda b: headwater.Consumer(b, group="g").subscribe(pattern="(o"),
        ['invalid regular expression "(o"', "unclosed group"],
    ),
    "unknown group": (lambda b: headwater.Admin(b).describe_group("missing"), ["missing", "Admin.list_groups()"]),
    "partition that is not assigned": (
        lambda b: headwater.Consumer(b, "orders").seek(("other", 0), 1),
        ["other-0 is not assigned", "assign it"],
    ),
    # Offsets
    "offset out of range": (after_seek, ["orders-0", "offset 1000", "end_offsets()", "auto_offset_reset"]),
    "no committed offset": (without_commit, ["orders-0", "no committed offset", "seek()", "auto_offset_reset"]),
    "deletion beyond the end": (
        lambda b: headwater.Admin(b).delete_records({("orders", 0): 10_000}),
        ["orders-0", "Admin.list_offsets()"],
    ),
    "unknown partitions of a scan": (lambda b: scan("orders", b, partitions=[9]), ["requested partitions [9]"]),
    "unknown columns of a scan": (lambda b: scan("orders", b, columns=["vlaue"]), ["vlaue", "available columns"]),
    "datetime without a zone": (
        lambda b: scan("orders", b, start=dt.datetime(2026, 1, 1)),
        ["start expects a datetime with a time zone"],
    ),
    # Topics
    "topic exists": (lambda b: headwater.Admin(b).create_topic("orders"), ["already exists", "Admin.delete_topics()"]),
    "too many replicas": (
        lambda b: headwater.Admin(b).create_topic("never", replication_factor=3),
        ["replication factor of 3", "leave replication_factor out"],
    ),
    "fewer partitions": (lambda b: headwater.Admin(b).create_partitions("orders", 1), ["must be higher"]),
    "partition that does not exist": (
        lambda b: headwater.Producer(b).produce("orders", b"", partition=9),
        ["orders has 2 partitions", "give no partition"],
    ),
    "record too large": (
        lambda b: headwater.Producer(b).produce("orders", os.urandom(2_000_000)),
        ["max.request.size=1048576", "`max_request_size=3000000`", "max.message.bytes"],
    ),
    # Settings
    "misspelled producer setting": (
        lambda b: headwater.Producer(b, lingr_ms=5),
        ["unknown setting lingr_ms", "did you mean linger.ms?"],
    ),
    "kafka-python's address": (
        lambda b: headwater.Producer(b, bootstrap_server="x"),
        ["unknown setting bootstrap_server", "the first argument"],
    ),
    "setting like no other": (
        lambda b: headwater.Consumer(b, color_of_the_sky="blue"),
        ["unknown setting color_of_the_sky", "Kafka's names"],
    ),
    "value of a wrong form": (
        lambda b: headwater.Consumer(b, auto_offset_reset="begining"),
        ["auto_offset_reset expects earliest, latest", "begining"],
    ),
    "misspelled broker setting": (
        lambda _: headwater.Broker(config={"num_partition": 3}),
        ["unknown setting num_partition", "did you mean num.partitions?"],
    ),
    "broker setting like no other": (
        lambda _: headwater.Broker(config={"color": 3}),
        ["unknown setting color", "docs/reference/configuration.md"],
    ),
    "misspelled topic setting": (
        lambda b: headwater.Admin(b).create_topic("never", topic_config={"retention_ms": 1}),
        ["retention_ms", "did you mean retention.ms?", "describe_topic_config()"],
    ),
    "misspelled topic setting later": (
        lambda b: headwater.Admin(b).alter_topic_config("orders", {"cleanup.polcy": "compact"}),
        ["topic orders", "cleanup.polcy", "did you mean cleanup.policy?"],
    ),
    # Targets
    "address without a port": (lambda _: headwater.Admin("localhost"), ['got "localhost"', '"localhost:9092"']),
    "address with a scheme": (lambda _: headwater.Admin("kafka://localhost:9092"), ["omit the scheme"]),
    "directory as an address": (lambda _: headwater.Admin("/var/data"), ["pathlib.Path", "headwater.Broker"]),
    "target of a wrong type": (lambda _: headwater.Admin(9092), ["cluster expects a Broker", "got int"]),  # type: ignore[arg-type]
    # Broker
    "port in use": (lambda b: headwater.Broker(listen=over_tcp(b)), ["in use", "call its close()"]),
    "address to listen on": (lambda _: headwater.Broker(listen="localhost"), ['listen expects "host:port" or None']),
    "data that is a file": (lambda _: headwater.Broker(__file__), ["test_messages.py", "expects a directory"]),
    "directory of a running broker": (
        lambda b: scan("orders", Path(b.data)),
        ["locked by this process itself", "pass its address"],
    ),
    "directory that is in use": (lambda b: headwater.Broker(b.data, listen=None), ["this process", "call close()"]),
    "directory that does not exist": (
        lambda _: scan("orders", Path("/nowhere/at/all")),
        ["/nowhere/at/all does not exist", "data directory of a broker"],
    ),
    # Calls
    "negative timeout": (lambda b: headwater.Producer(b).flush(timeout=-1), ["`timeout` expects seconds"]),
    "unknown offset spec": (
        lambda b: headwater.Admin(b).list_offsets([("orders", 0)], at="newest"),  # type: ignore[arg-type]
        ["`at` expects", '"latest"', "'newest'"],
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_the_message_says_what_to_do(broker: headwater.Broker, name: str) -> None:
    case, expected = CASES[name]
    error = expect(case, broker, *expected)
    assert isinstance(error, headwater.HeadwaterError)


def test_timeouts_say_what_took_long(broker: headwater.Broker) -> None:
    producer = headwater.Producer(broker, linger_ms=60_000, delivery_timeout_ms=120_000)
    delivery = producer.send("orders", b"v")
    error = expect(lambda _: delivery.result(timeout=0), broker, "delivery to orders-", "allow more time")
    assert isinstance(error, TimeoutError)
    producer.flush(30)
    producer.close()


def test_offsets_of_a_group_with_members(broker: headwater.Broker) -> None:
    with headwater.Consumer(broker, "orders", group="busy", auto_offset_reset="earliest") as consumer:
        assert consumer.poll(timeout=60)
        admin = headwater.Admin(broker)
        error = expect(
            lambda _: admin.alter_group_offsets("busy", {("orders", 0): 0}),
            broker,
            "group busy has members",
            "close its consumers first",
        )
        assert isinstance(error, headwater.errors.BrokerError)
        expect(lambda _: admin.delete_groups("busy"), broker, "busy", "close its consumers first")


def test_records_that_are_too_large_for_the_topic(broker: headwater.Broker) -> None:
    headwater.Admin(broker).create_topic("small", topic_config={"max.message.bytes": 1_000})
    with headwater.Producer(broker) as producer:
        delivery = producer.send("small", os.urandom(5_000))
        expect(lambda _: delivery.result(30), broker, "MESSAGE_TOO_LARGE", "raise the topic's limit")
        producer.produce("small", os.urandom(5_000))
        expect(lambda _: producer.flush(30), broker, "1 records were not delivered", "raise the topic's limit")


@pytest.mark.parametrize("is_table", [False, True], ids=["produce", "send_arrow"])
@pytest.mark.parametrize("settings", [{}, {"buffer_memory": 1_500_000}], ids=["default", "small buffer"])
def test_the_hint_for_a_large_record_is_enough(
    broker: headwater.Broker, topic: str, settings: dict[str, Any], *, is_table: bool
) -> None:
    value = os.urandom(2_000_000)

    def send(**more: Any) -> None:
        with headwater.Producer(broker, **settings | more) as producer:
            if is_table:
                producer.send_arrow(topic, pa.table({"photo": [value]}), value="photo")
            else:
                producer.produce(topic, value)

    with pytest.raises(headwater.errors.MisuseError) as raised:
        send()
    arguments, call = re.findall("`(.*?)`", str(raised.value.hint))
    with headwater.Admin(broker) as admin:
        eval(call, {"Admin": admin})
    send(**eval(f"dict({arguments})"))
    assert [record.value for record in broker.topics[topic].head()] == [value]


def test_a_deserializer_that_fails_names_the_record(broker: headwater.Broker) -> None:
    headwater.Admin(broker).create_topic("poisoned", partitions=1)
    with headwater.Producer(broker) as producer:
        producer.produce_many("poisoned", ["1", "2", "{broken", "4"])
    with headwater.Consumer(broker, "poisoned", value_deserializer=json.loads) as consumer:
        assert [next(consumer).value, next(consumer).value] == [1, 2]
        with pytest.raises(json.JSONDecodeError) as caught:
            next(consumer)
        text = "".join(traceback.format_exception(caught.value))
        assert (
            'value_deserializer failed on the record at offset 2 of poisoned-0; call seek(("poisoned", 0), 3)' in text
        )
        consumer.seek(("poisoned", 0), 3)
        assert [record.value for record in consumer.poll(timeout=30)] == [4]


def test_seek_recovers_from_an_invalid_position(broker: headwater.Broker) -> None:
    with headwater.Consumer(broker, auto_offset_reset="none") as consumer:
        consumer.assign([("orders", 0)])
        with pytest.raises(headwater.errors.OffsetError):
            consumer.poll(timeout=30)
        consumer.seek(("orders", 0), 0)
        assert consumer.poll(timeout=30)[0].offset == 0
