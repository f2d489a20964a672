"""Consumers return only committed records, and a read that ends at an open transaction says so."""

import asyncio

import headwater
import pytest
from headwater import aio
from support import server
from support.waiting import until

pytestmark = pytest.mark.strict_warnings


@pytest.fixture
def held_back(broker, topic):
    """Writes a committed, an aborted and an open record, and returns the warning about the last one."""
    with headwater.Producer(broker, transactional_id=topic) as producer, headwater.Admin(broker) as admin:
        with producer.transaction():
            producer.produce(topic, "committed", partition=0)
        producer.begin_transaction()
        producer.send(topic, "aborted", partition=0).result(60)
        producer.abort_transaction()
        until(lambda: admin.list_offsets([(topic, 0)], isolation_level="read_committed") == {(topic, 0): 4})
        producer.begin_transaction()
        producer.send(topic, "open", partition=0).result(60)
        yield f"later records are left out because a transaction is still open: {topic}-0 at offset 4 of 5"
        producer.abort_transaction()


def blocking(broker, topic, **settings):
    with headwater.Consumer(broker, topic, **settings) as consumer:
        return [record.value for record in consumer.until_idle(0)]


def in_a_group(broker, topic):
    return blocking(broker, topic, group=topic)


def with_asyncio(broker, topic):
    async def read():
        async with aio.Consumer(broker, topic) as consumer:
            return [record.value async for record in consumer.until_idle(0)]

    return asyncio.run(read())


def consume(broker, topic, *options):
    done = server.headwater("consume", topic, "-b", broker.bootstrap_servers, *options)
    return done.stdout.decode().split(), done.stderr.decode()


@pytest.mark.parametrize("read", [blocking, in_a_group, with_asyncio])
def test_a_consumer(broker, topic, held_back, read):
    with pytest.warns(RuntimeWarning) as caught:
        assert read(broker, topic) == [b"committed"]
    assert [str(warning.message) for warning in caught] == [held_back]


def test_read_uncommitted_stays_a_choice(broker, topic, held_back):
    assert blocking(broker, topic, isolation_level="read_uncommitted") == [b"committed", b"aborted", b"open"]


@pytest.mark.parametrize("kind", [None, "--group", "--share-group"])
def test_the_command(broker, topic, held_back, kind):
    options = [kind, topic] if kind else []
    assert consume(broker, topic, *options) == (["committed"], f"warning: {held_back}\n")


def test_a_command_that_follows_leaves_nothing_out(broker, topic, held_back):
    assert consume(broker, topic, "--follow", "-n", "1") == (["committed"], "")


def test_the_command_takes_the_level_from_the_file(broker, topic, held_back, tmp_path):
    (file := tmp_path / "client.properties").write_text("isolation.level=read_uncommitted")
    assert consume(broker, topic, "-F", str(file)) == (["committed", "aborted", "open"], "")


@pytest.mark.parametrize(
    ("level", "expected"), [(None, [b"committed"]), ("read_uncommitted", [b"committed", b"aborted", b"open"])]
)
def test_a_new_share_group_keeps_a_level_that_was_chosen(broker, topic, held_back, level, expected):
    if level:
        with headwater.Admin(broker) as admin:
            admin.alter_group_config(topic, {"share.isolation.level": level})
    with headwater.ShareConsumer(broker, topic, group=topic) as queue:
        records = queue.poll(max_records=10)
        assert [record.value for record in records] == expected
        queue.accept(records)
