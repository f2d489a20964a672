"""A read first waits for the records that this process has produced to its topics."""

import asyncio
import dataclasses
import os
import threading

import headwater
import pyarrow.parquet as pq
import pytest
from headwater import aio, connect, streams
from headwater.errors import BrokerError, TimedOutError

# Longer than the timeout of a test, so a record only arrives if a read asks for it.
LINGERING = {"linger_ms": 3_000_000, "delivery_timeout_ms": 4_000_000}


def produce(cluster, topic, **settings):
    producer = headwater.Producer(cluster, **LINGERING, **settings)
    for number in range(3):
        producer.produce(topic, {"n": number}, key=str(number))
    return producer


READERS = {
    "to_pandas": lambda topic, cluster: len(headwater.Topic(topic, cluster).to_pandas()),
    "count": lambda topic, cluster: headwater.Topic(topic, cluster).count(),
    "tail": lambda topic, cluster: len(headwater.Topic(topic, cluster).tail()),
    "lazy": lambda topic, cluster: headwater.scan(topic, cluster).lazy().collect().height,
    "state": lambda topic, cluster: len(headwater.scan(topic, cluster, current_state=True).to_arrow()),
    "sql": lambda topic, cluster: headwater.sql(f'SELECT count(*) FROM "{topic}"', cluster).fetchall()[0][0],
}


@pytest.mark.parametrize("by_address", [False, True])
@pytest.mark.parametrize("reader", READERS)
def test_a_read_sees_the_records_of_a_new_topic(broker, reader, by_address):
    topic = f"own-{reader}-{by_address}"
    with produce(broker if by_address else broker.bootstrap_servers, topic):
        assert READERS[reader](topic, broker.bootstrap_servers if by_address else broker) == 3


@pytest.mark.parametrize("suffix", ["", "*"])
def test_an_export_sees_them(broker, topic, tmp_path, suffix):
    with produce(broker, topic):
        assert headwater.export(topic + suffix, broker, tmp_path).records == 3
    assert sum(pq.read_metadata(path).num_rows for path in tmp_path.rglob("*.parquet")) == 3


def test_a_job_sees_them(broker, topic):
    job = streams.Job(topic, broker)
    job.stream(topic, value_schema="n long").to(f"{topic}-copy")
    with produce(broker, topic):
        job.catch_up()
    assert broker.topics[f"{topic}-copy"].count() == 3


def test_a_sink_sees_them(broker, topic):
    written = []

    @dataclasses.dataclass
    class Collector(connect.Sink):
        def write(self, records, position):
            written.extend(records)

    with produce(broker, topic):
        connect.Runner({"own-records": Collector(topic=topic)}, broker).catch_up()
    assert len(written) == 3


def test_the_plan_of_spark_sees_them(broker, topic):
    from headwater._headwater import ClusterSnapshot, Connections

    with produce(broker, topic):
        _, ranges = ClusterSnapshot(Connections(broker.bootstrap_servers), {topic: None}, None).topics[topic]
    assert sum(end for _, end in ranges.values()) == 3


def test_a_read_that_blocks_the_event_loop_sees_them(broker, topic):
    async def main():
        async with aio.Producer(broker, **LINGERING) as producer:
            await producer.produce(topic, {"n": 1})
            return headwater.scan(topic, broker).count()

    assert asyncio.run(main()) == 1


def test_other_topics_and_clusters_keep_lingering(broker, topic):
    with headwater.Broker() as other, produce(other, topic) as elsewhere, produce(broker, topic) as producer:
        producer.produce(f"{topic}-other", "lingers")
        assert headwater.scan(topic, broker).count() == 3
        assert (producer.buffered_bytes > 0, elsewhere.buffered_bytes > 0) == (True, True)


def test_a_busy_producer_does_not_hold_up_a_read(broker, topic):
    done = threading.Event()

    def keep_producing():
        while not done.wait(0.0001):
            producer.produce(topic, {"n": 3})

    with produce(broker, topic) as producer:
        thread = threading.Thread(target=keep_producing)
        thread.start()
        try:
            assert headwater.scan(topic, broker).count() >= 3
        finally:
            done.set()
            thread.join()


def test_a_transaction_is_not_awaited(broker, topic):
    with headwater.Producer(broker, transactional_id=topic, **LINGERING) as producer, producer.transaction():
        producer.produce(topic, "open")
        assert headwater.scan(topic, broker, isolation_level="read_uncommitted").count() == 0


@pytest.mark.parametrize("reader", ["count", "sql"])
def test_a_callback_does_not_wait(broker, topic, reader):
    counts = []
    with produce(broker, topic), headwater.Producer(broker) as producer:
        producer.produce(f"{topic}-other", "a", on_delivery=lambda *_: counts.append(READERS[reader](topic, broker)))
        producer.flush()
        counts.append(READERS[reader](topic, broker))
    assert counts == [0, 3]


def test_a_rejected_record_stays_with_its_producer(broker, topic):
    headwater.Admin(broker).alter_topic_config(topic, {"max.message.bytes": 1_000})
    with headwater.Producer(broker, **LINGERING) as producer:
        producer.produce(topic, os.urandom(5_000))
        assert headwater.scan(topic, broker).count() == 0
        with pytest.raises(BrokerError, match="1 records were not delivered"):
            producer.flush()


@pytest.mark.long
@pytest.mark.unix("pauses a process")
def test_a_read_fails_if_they_are_not_delivered(tmp_path):
    with headwater.Cluster(1) as cluster, produce(cluster.bootstrap_servers, "t"):
        node = cluster.nodes[0].id
        cluster.pause(node)
        try:
            for read in (
                headwater.Topic("t", cluster.bootstrap_servers).count,
                lambda: headwater.export("t", cluster.bootstrap_servers, tmp_path),
            ):
                with pytest.raises(TimedOutError, match=r"(?s)produced to `t` are not delivered after 5 s.*flush"):
                    read()
        finally:
            cluster.resume(node)
