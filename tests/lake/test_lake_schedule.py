"""A following export begins a round when a lookup shows that its topic has changed."""

from __future__ import annotations

from unittest.mock import Mock, patch

from headwater import lake
from headwater._clients.types import Offsets
from headwater.lake._workers.round import Ending
from headwater.lake._workers.topic import TopicExport


def test_a_recreated_topic_with_the_same_ends_is_due() -> None:
    transfer = Mock(progress=lake.Progress(lag=0), records_max=100, settings=Mock(retention_seconds=None))
    topic = TopicExport(transfer, retries=None, default_group=None)
    topic.note(Offsets({0: 4}, "first"))
    with patch("headwater.lake._workers.topic.Round"):
        topic.begin_round(is_following=True, on_end=Mock())
    topic.end_round(Ending.DONE)
    topic.note(Offsets({0: 4}, "first"))
    assert topic.due_at(0, commit_seconds=1) is None
    topic.note(Offsets({0: 4}, "second"))
    assert topic.due_at(0, commit_seconds=1) is not None
