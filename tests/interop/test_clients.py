"""Each client writes with each codec, and each client reads the records of all others in a group of two."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from types import ModuleType

import pytest
from kafka.admin import KafkaAdminClient, NewTopic
from support.clients import aio, confluent, kafka_python, kcat
from support.event import CODECS, Event, comparable, events, text_events
from support.server import shared_server

CLIENTS = [kafka_python, confluent, aio, kcat]
PARTITIONS = 4
ATTEMPTS_MAX = 5


def name(client: ModuleType) -> str:
    return client.__name__.rsplit(".", 1)[-1]


def create_topics(bootstrap: str, names: list[str]) -> None:
    admin = KafkaAdminClient(bootstrap_servers=bootstrap)
    # The default retention would delete the events of 2023 immediately.
    config = {"retention.ms": "-1"}
    admin.create_topics(
        [NewTopic(n, num_partitions=PARTITIONS, replication_factor=1, topic_configs=config) for n in names]
    )
    admin.close()


@pytest.fixture(scope="module")
def bootstrap(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """A server with Kafka's defaults. Their delay lets both members of a group join before either reads."""
    with shared_server(tmp_path_factory.mktemp("server"), {"group.initial.rebalance.delay.ms": 3000}) as server:
        yield server.bootstrap


@pytest.fixture(scope="module")
def text_topics(bootstrap: str, run_id: str) -> dict[str, list[Event]]:
    """Topics with text events, one per client and codec."""
    written = {f"text-{name(c)}-{codec}-{run_id}": (c, codec) for c in CLIENTS for codec in CODECS}
    create_topics(bootstrap, list(written))
    for topic, (client, codec) in written.items():
        client.produce(bootstrap, topic, text_events(), codec)
    return dict.fromkeys(written, text_events())


@pytest.fixture(scope="module")
def binary_topics(bootstrap: str, run_id: str) -> dict[str, list[Event]]:
    """Topics with edge cases of records, one per codec and client that supports binary data."""
    written = {
        f"binary-{name(c)}-{codec}-{run_id}": (c, codec) for c in CLIENTS if c.CAN_PRODUCE_BINARY for codec in CODECS
    }
    create_topics(bootstrap, list(written))
    for topic, (client, codec) in written.items():
        client.produce(bootstrap, topic, edge_cases(client), codec)
    return {topic: edge_cases(client) for topic, (client, _) in written.items()}


def edge_cases(client: ModuleType) -> list[Event]:
    return events(null_headers=client.CAN_PRODUCE_NULL_HEADERS)


@pytest.mark.parametrize("client", CLIENTS, ids=name)
@pytest.mark.external
def test_a_group_of_two_reads_text_of_every_client_and_codec(
    client: ModuleType, bootstrap: str, text_topics: dict[str, list[Event]], fresh: Callable[[str], str]
) -> None:
    check(client, bootstrap, text_topics, fresh(f"group-{name(client)}"), with_timestamp=False)


@pytest.mark.parametrize("client", [c for c in CLIENTS if c.CAN_PRODUCE_BINARY], ids=name)
def test_a_group_of_two_reads_all_record_edge_cases(
    client: ModuleType, bootstrap: str, binary_topics: dict[str, list[Event]], fresh: Callable[[str], str]
) -> None:
    check(client, bootstrap, binary_topics, fresh(f"group-{name(client)}"), with_timestamp=True)


def check(
    client: ModuleType, bootstrap: str, topics: dict[str, list[Event]], group: str, *, with_timestamp: bool
) -> None:
    expected = Counter(comparable(e, with_timestamp=with_timestamp) for sent in topics.values() for e in sent)
    # A member that starts too late reads nothing. The next attempt uses a new group.
    for attempt in range(ATTEMPTS_MAX):
        seen = client.consume(bootstrap, list(topics), f"{group}-{attempt}", expected.total())
        assert Counter(comparable(e, with_timestamp=with_timestamp) for _, e in seen) == expected
        if {member for member, _ in seen} == {0, 1}:
            return
    pytest.fail("one member of the group read everything")
