"""A copy from a time whose records may have been deleted stops, as a scan does."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import headwater
import pytest
from headwater import Broker, copies
from headwater.errors import OffsetError

pytestmark = pytest.mark.strict_warnings

NOW = datetime.now(UTC)
LOSS = "offsets 0 to 1 were deleted, and may have had records from"


def days_ago(days):
    return NOW - timedelta(days=days)


@pytest.fixture(scope="module")
def source() -> Iterator[Broker]:
    """Both topics had records from 5, 4, 3 and 2 days ago, and have lost the first two."""
    with Broker() as broker, headwater.Admin(broker) as admin:
        for topic, retention_days in ("short", 3.5), ("long", 30):
            admin.create_topic(topic, topic_config={"retention.ms": -1})
            with headwater.Producer(broker) as producer:
                for days in 5, 4, 3, 2:
                    producer.send(topic, "value", timestamp=days_ago(days)).result()
            admin.delete_records({(topic, 0): 2})
            admin.alter_topic_config(topic, {"retention.ms": int(retention_days * 86_400_000)})
        yield broker


@pytest.fixture
def target() -> Iterator[Broker]:
    with Broker() as broker:
        yield broker


def offsets(topic, broker):
    return [record.offset for record in headwater.Topic(topic, broker).head()]


def test_a_clone_stops_unless_the_loss_is_accepted(source, target, caplog):
    with pytest.raises(OffsetError, match=f"short-0: {LOSS}"):
        copies.clone("short", target, source=source, start=days_ago(4.5))
    copies.clone("short", target, source=source, start=days_ago(4.5), on_data_loss="warn")
    assert LOSS in caplog.text
    assert offsets("short", target) == [2, 3]


def test_a_stopped_clone_can_take_the_records_that_are_left(source, target):
    with pytest.raises(OffsetError, match="`earliest`"):
        copies.clone("short", target, source=source, start=days_ago(4.5))
    copies.clone("short", target, source=source, start="earliest")
    assert offsets("short", target) == [2, 3]


@pytest.mark.parametrize(
    ("topic", "days", "expected"), [("short", 2.5, [3]), ("short", 3.2, [2, 3]), ("long", 4.5, [2, 3])]
)
def test_a_time_within_the_records_or_the_retention_is_no_loss(source, target, topic, days, expected):
    copies.clone(topic, target, source=source, start=days_ago(days))
    assert offsets(topic, target) == expected


def test_a_restore_stops_too(source, target, tmp_path):
    copies.backup(source, tmp_path, topics="short")
    with pytest.raises(OffsetError, match=LOSS):
        copies.restore(tmp_path, target, topics="short", start=days_ago(4.5))
    copies.restore(tmp_path, target, topics="short", start=days_ago(2.5))
    assert offsets("short", target) == [3]
