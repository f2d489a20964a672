"""Reads only return committed records, and say when an open transaction ends them. Without a JVM."""

from __future__ import annotations

import json
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import headwater
import pytest
from pyspark_headwater import batches
from pyspark_headwater.errors import SourceError
from support.spark.without_jvm import Frame, Query

UNCOMMITTED = {"kafka.isolation.level": "read_uncommitted"}
ALL = [b"committed", b"aborted", b"open", b"plain"]
WARNING = "later records are left out because a transaction is still open"


@pytest.fixture
def producer(bootstrap: str, topic: str) -> Iterator[headwater.Producer]:
    """Has sent `ALL` to the offsets 0, 2, 4 and 5 of partition 0. Its last transaction is open."""
    with headwater.Producer(bootstrap, transactional_id=topic, transaction_timeout_ms=600_000) as producer:
        producer.init_transactions()
        for value, end in zip(ALL, [producer.commit_transaction, producer.abort_transaction, None], strict=False):
            producer.begin_transaction()
            producer.produce(topic, value, partition=0)
            producer.flush()
            if end:
                end()
        with headwater.Producer(bootstrap) as plain:
            plain.produce(topic, ALL[-1], partition=0)
        yield producer


def commit(producer: headwater.Producer, bootstrap: str, topic: str) -> None:
    """Returns when readers see the open transaction."""
    producer.commit_transaction()
    with headwater.Consumer(bootstrap, topic, isolation_level="read_committed") as consumer:
        next(record for record in consumer if record.value == ALL[-1])


def values(query: Query) -> list[bytes]:
    return [row["value"] for row in query.run()]


def offsets(topic: str, first: int) -> str:
    return json.dumps({topic: {"0": first, "1": 0, "2": 0}})


def test_a_batch_ends_at_an_open_transaction(producer: Any, bootstrap: str, topic: str, capsys: Any) -> None:
    assert Frame(bootstrap, subscribe=topic, **UNCOMMITTED).rows("value") == [(value,) for value in ALL]
    assert WARNING not in capsys.readouterr().err
    frame = Frame(bootstrap, subscribe=topic)
    assert f"{WARNING}: {topic}-0 at offset 4 of 6" in capsys.readouterr().err
    assert frame.rows("value") == [(b"committed",)]
    assert WARNING in capsys.readouterr().err
    commit(producer, bootstrap, topic)
    assert frame.rows("value") == [(b"committed",), (b"open",), (b"plain",)]
    assert WARNING not in capsys.readouterr().err


@pytest.mark.parametrize(
    ("option", "offset", "rows", "warns"),
    [("endingOffsets", 4, 1, False), ("endingOffsets", 6, 1, True), ("startingOffsets", 5, 0, True)],
)
def test_offsets_after_an_open_transaction_are_no_loss(
    *, producer: Any, bootstrap: str, topic: str, capsys: Any, option: str, offset: int, rows: int, warns: bool
) -> None:
    assert len(Frame(bootstrap, subscribe=topic, **{option: offsets(topic, offset)}).rows("value")) == rows
    assert (WARNING in capsys.readouterr().err) == warns
    commit(producer, bootstrap, topic)


def test_a_stream_gets_a_transaction_when_it_commits(producer: Any, bootstrap: str, topic: str, capsys: Any) -> None:
    query = Query(bootstrap, subscribe=topic, startingOffsets="earliest")
    assert (values(query), values(query)) == ([b"committed"], [])
    assert capsys.readouterr().err.count(WARNING) == 1
    commit(producer, bootstrap, topic)
    assert values(query) == [b"open", b"plain"]


def test_a_checkpoint_inside_an_open_transaction_continues(producer: Any, bootstrap: str, topic: str) -> None:
    earlier = Query(bootstrap, subscribe=topic, startingOffsets="earliest", **UNCOMMITTED)
    assert values(earlier) == ALL
    producer.produce(topic, b"later", partition=0)
    producer.flush()
    query = Query(bootstrap, subscribe=topic).after(earlier.end)
    assert values(query) == []
    commit(producer, bootstrap, topic)
    assert values(query) == [b"later"]


def test_an_unfinished_batch_waits_for_its_transaction(
    producer: Any, bootstrap: str, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    earlier = Query(bootstrap, subscribe=topic, startingOffsets="earliest", **UNCOMMITTED)
    earlier.run()
    query = Query(bootstrap, subscribe=topic).after(earlier.end)
    query.run()

    def repeat() -> list[bytes]:
        (task,) = query.planner.partitions(query.planner.initialOffset(), earlier.end)
        return [value for batch in query.planner.read(task) for value in batch["value"].to_pylist()]

    monkeypatch.setattr(batches, "TRANSACTION_WAIT_MS", 0)
    with pytest.raises(SourceError, match=r"(?s)transaction is still open.*isolation.level=read_uncommitted"):
        repeat()
    monkeypatch.setattr(batches, "TRANSACTION_WAIT_MS", 10**9)
    clock = SimpleNamespace(monotonic=lambda: 0, sleep=lambda _: commit(producer, bootstrap, topic))
    monkeypatch.setattr(batches, "time", clock)
    assert repeat() == [b"committed", b"open", b"plain"]
