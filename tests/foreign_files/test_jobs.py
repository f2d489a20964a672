"""Jobs have no files, but the names of their topics and groups can be those of the user."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from headwater import Admin, Broker, Consumer, Producer, streams
from support.server import QUICK_GROUPS
from support.stream_jobs import create
from support.totals_job import add, totals


@pytest.fixture
def broker() -> Iterator[Broker]:
    with Broker(config=QUICK_GROUPS) as broker:
        create(broker, one=1)
        add(broker, 1)
        yield broker


def write(broker: Broker, topic: str) -> None:
    with Producer(broker) as producer:
        producer.produce(topic, "precious")


@pytest.mark.parametrize("topic", ["job-definition", "job-changelog", "job-task-assignment", "job-repartition-1"])
def test_a_job_neither_uses_nor_deletes_a_topic_of_the_user(broker: Broker, topic: str) -> None:
    write(broker, topic)
    job = streams.Job("job", broker)
    job.stream("one", "k string, v long").key_by("k").agg(v=streams.sum("v")).to("out")
    with pytest.raises(streams.StateError, match=f"`{topic}`, which has records of another program"):
        job.catch_up()
    job.reset()
    assert broker.topics[topic].count() == 1


def test_a_reset_deletes_only_the_topics_of_the_job(broker: Broker) -> None:
    write(broker, "job-repartition-2024")
    job = streams.Job("job", broker)
    job.stream("one", "k string, v long").key_by("k").agg(v=streams.sum("v")).to("out")
    job.catch_up()
    assert "job-repartition-1" in broker.topics
    totals(broker)[0].reset()
    assert sorted(Admin(broker).list_topics()) == ["job-repartition-2024", "one", "out"]


def test_a_job_uses_empty_topics_that_an_administrator_has_created(broker: Broker) -> None:
    Admin(broker).create_topic("job-changelog", topic_config={"cleanup.policy": "compact"})
    assert totals(broker)[0].catch_up().records == 1


def test_a_reset_keeps_the_group_of_another_program(broker: Broker) -> None:
    with Consumer(broker, "one", group="job", auto_offset_reset="earliest") as consumer:
        next(consumer)
        consumer.commit()
    job, _ = totals(broker)
    job.reset()
    with pytest.raises(streams.StateError, match="give the job another name"):
        job.catch_up()
    assert [each.offset for each in Admin(broker).list_group_offsets("job").values()] == [1]
