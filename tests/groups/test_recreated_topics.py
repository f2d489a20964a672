"""No commit of our consumer reaches a new topic that has the name of the one that it has read."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from uuid import uuid4

import pytest
from headwater import Admin, Consumer, Producer
from headwater.errors import OffsetError, TransactionError
from support.server import shared_server
from support.waiting import until

pytestmark = pytest.mark.strict_warnings


class Topics:
    """Two topics with three records each, and a group. Only the first topic is recreated."""

    def __init__(self, address: str, clients: ExitStack) -> None:
        self.address = address
        self.group = uuid4().hex
        self._clients = clients
        self.admin = clients.enter_context(Admin(address))
        self.recreated, self.kept = self.partitions = [(f"{self.group}-{number}", 0) for number in range(2)]
        for name, _ in self.partitions:
            self._create(name, 3)

    def _create(self, name: str, count: int) -> None:
        self.admin.create_topic(name, partitions=1)
        with Producer(self.address) as producer:
            producer.produce_many(name, ["x"] * count)

    def recreate(self) -> None:
        self.admin.delete_topics(self.recreated[0])
        self._create(self.recreated[0], 5)

    def read(self, **settings: object) -> Consumer:
        """Returns a consumer that has read all records. It fetches no more, so it does not notice a deletion."""
        consumer = Consumer(
            self.address, group=self.group, auto_offset_reset="earliest", fetch_max_wait_ms=1, **settings
        )
        self._clients.enter_context(consumer).assign(self.partitions)
        for _ in range(6):
            next(consumer)
        consumer.pause(self.partitions)
        return consumer

    def committed(self) -> list[int]:
        with Consumer(self.address, group=self.group) as consumer:
            return [at.offset if at else 0 for at in consumer.committed(self.partitions).values()]


@pytest.fixture(scope="module")
def address(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with shared_server(tmp_path_factory.mktemp("data")) as server:
        yield server.bootstrap


@pytest.fixture
def topics(address: str) -> Iterator[Topics]:
    with ExitStack() as clients:
        yield Topics(address, clients)


def commit_directly(_: Topics, consumer: Consumer, offsets: dict) -> None:
    consumer.commit(offsets)


def commit_in_transaction(topics: Topics, consumer: Consumer, offsets: dict) -> None:
    with Producer(topics.address, transactional_id=topics.group) as producer, producer.transaction():
        producer.send_offsets_to_transaction(offsets, consumer)


@pytest.mark.long
@pytest.mark.parametrize("has_noticed", [False, True])
@pytest.mark.parametrize(
    ("commit", "error", "kept"), [(commit_directly, OffsetError, 3), (commit_in_transaction, TransactionError, 0)]
)
def test_an_explicit_commit_fails(
    topics: Topics, commit: Callable[..., None], error: type[Exception], kept: int, has_noticed: bool
) -> None:
    consumer = topics.read(enable_auto_commit=False, metadata_max_age_ms=50 if has_noticed else 600_000)
    offsets = consumer.positions()
    topics.recreate()
    if has_noticed:
        until(lambda: consumer.position(topics.recreated) == 0, "the restart")
    with pytest.raises(error, match=r"-0-0: cannot commit offset 3, because the topic was recreated.*\nhint: poll"):
        commit(topics, consumer, offsets)
    assert topics.committed() == [0, kept]

    until(lambda: consumer.position(topics.recreated) == 0, "the restart")
    commit(topics, consumer, consumer.positions())
    consumer.resume(topics.partitions)
    assert [next(consumer).offset for _ in range(5)] == list(range(5))
    commit(topics, consumer, consumer.positions())
    assert topics.committed() == [5, 3]


def test_an_automatic_commit_leaves_the_topic_out(topics: Topics) -> None:
    with topics.read(auto_commit_interval_ms=600_000):
        topics.recreate()
    assert topics.committed() == [0, 3]
