"""A group without a usable offset begins at the oldest record, and reports those that were deleted unread."""

import asyncio

import headwater
import pytest
from headwater import aio
from headwater.errors import DataLossWarning
from support import server
from support.waiting import until

pytestmark = pytest.mark.strict_warnings


@pytest.fixture
def admin(broker, topic):
    """Partition 0 of the topic has the numbers 0 to 9."""
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, [str(number) for number in range(10)], partition=0)
    with headwater.Admin(broker) as admin:
        yield admin


def numbers(records):
    return [int(record.value) for record in records]


def blocking(broker, topic, **settings):
    with headwater.Consumer(broker, topic, group=topic, **settings) as consumer:
        return numbers(consumer.until_idle(0))


def with_asyncio(broker, topic):
    async def read():
        async with aio.Consumer(broker, topic, group=topic) as consumer:
            return numbers([record async for record in consumer.until_idle(0)])

    return asyncio.run(read())


def consume(broker, topic):
    done = server.headwater("consume", topic, "--group", topic, "-b", broker.bootstrap_servers)
    return [int(line) for line in done.stdout.split()], done.stderr.decode()


def lose_three(admin, topic):
    admin.alter_group_offsets(topic, {(topic, 0): 4})
    admin.delete_records({(topic, 0): 7})
    return f"3 records were deleted unread: {topic}-0 continues at offset 7 instead of 4"


@pytest.mark.parametrize("read", [blocking, with_asyncio])
def test_a_new_group_begins_at_the_oldest_record(broker, topic, admin, read):
    admin.delete_records({(topic, 0): 2})
    assert read(broker, topic) == list(range(2, 10))


@pytest.mark.parametrize("read", [blocking, with_asyncio])
def test_a_group_reports_what_was_deleted_unread(broker, topic, admin, read):
    expected = lose_three(admin, topic)
    with pytest.warns(DataLossWarning) as caught:
        assert read(broker, topic) == [7, 8, 9]
    assert [str(warning.message) for warning in caught] == [expected]


def test_the_command_reports_it_once(broker, topic, admin):
    expected = lose_three(admin, topic)
    assert consume(broker, topic) == ([7, 8, 9], f"warning: {expected}\n")
    assert consume(broker, topic) == ([], "")


def test_the_command_reports_it_if_no_record_is_left(broker, topic, admin):
    admin.alter_group_offsets(topic, {(topic, 0): 9})
    admin.delete_records(topic)
    assert "1 record was deleted unread" in consume(broker, topic)[1]
    assert admin.list_group_offsets(topic)[topic, 0].offset == 10


def test_latest_stays_a_choice(broker, topic, admin):
    assert blocking(broker, topic, auto_offset_reset="latest") == []


def test_a_warning_that_raises_loses_no_record(broker, topic, admin):
    admin.delete_records({(topic, 0): 7})
    with headwater.Consumer(broker, topic) as consumer:
        consumer.seek((topic, 0), 1)
        with pytest.raises(DataLossWarning, match="6 records"):
            consumer.poll_arrow(timeout=60, value_format="bytes")
        assert numbers(consumer.until_idle(0)) == [7, 8, 9]


def test_no_commit_hides_the_loss_before_a_poll_has_reported_it(broker, topic, admin):
    expected = lose_three(admin, topic)
    with headwater.Consumer(broker, group=topic) as consumer:
        consumer.assign([(topic, 0), (topic, 1)])
        # The response that has this high watermark also rejects the offset of the other partition.
        until(lambda: consumer.high_watermark((topic, 1)) is not None)
        assert consumer.position((topic, 0)) == 4
    with pytest.warns(DataLossWarning, match=expected):
        assert blocking(broker, topic) == [7, 8, 9]
