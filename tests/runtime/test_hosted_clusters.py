"""Jobs, pipelines and exports on a cluster with the limits of Confluent Cloud, for which a wrapper stands in.

The limits are those of https://docs.confluent.io/cloud/current/topics/manage.html.
"""

from __future__ import annotations

import headwater
import pytest
from headwater import connect, streams
from headwater._runtime.clients import Clients
from headwater._runtime.topics import TABLE_CONFIG, ensure_topic
from headwater.connect._runner.topics import Cluster
from headwater.errors import BrokerError

ALLOWED = {
    "segment.bytes": range(52_428_800, 1_073_741_825),
    "delete.retention.ms": range(60_566_400_001),
    "max.message.bytes": range(8_388_609),
}


class Hosted:
    def __init__(self, admin):
        self.admin = admin

    def __getattr__(self, name):
        return getattr(self.admin, name)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.admin.close()

    def create_topic(self, topic, *, topic_config, **options):
        for name, value in (topic_config or {}).items():
            if name in ALLOWED and int(value) not in ALLOWED[name]:
                raise BrokerError(f"`{name}` exceeds its limit", "POLICY_VIOLATION")
        self.admin.create_topic(topic, topic_config=topic_config, **options)


@pytest.fixture(autouse=True)
def hosted(monkeypatch):
    admin = Clients.admin
    monkeypatch.setattr(Clients, "admin", lambda clients: Hosted(admin(clients)))


def values(broker, topic):
    return [record.value for record in broker.topics[topic].head()]


def test_a_job_with_a_state_starts(broker, topic):
    with headwater.Producer(broker) as producer:
        producer.produce(topic, {"shop": "a"})
    job = streams.Job(f"{topic}-job", broker)
    job.stream(topic, "shop string").key_by("shop").agg(n=streams.count()).to(f"{topic}-out")
    job.catch_up()
    assert values(broker, f"{topic}-out") == [b'{"shop":"a","n":1}']


def test_a_pipeline_starts(broker, topic, tmp_path):
    (tmp_path / "rows.jsonl").write_text('{"n":1}\n')
    connect.Runner({topic: connect.FileSource(path=str(tmp_path), topic=topic)}, broker).catch_up()
    assert values(broker, topic) == [b'{"n":1}']


def test_an_export_sends_dead_letters(broker, topic, tmp_path):
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, ['{"n":1}', '{"n":"x"}'], partition=0)
    headwater.export(topic, broker, tmp_path, value_schema="n long", dead_letters=f"{topic}-dead")
    assert values(broker, f"{topic}-dead") == [b'{"n":"x"}']


def test_only_our_settings_yield_to_the_limits(broker):
    with Clients(broker, None).admin() as admin:
        with pytest.raises(BrokerError, match=r"segment\.bytes"):
            ensure_topic(admin, "table", 1, TABLE_CONFIG, chosen={"segment.bytes": 1 << 20})
        ensure_topic(admin, "table", 1, TABLE_CONFIG)
        assert admin.describe_topic_config("table")["delete.retention.ms"].value == "60566400000"


def test_the_lag_of_a_sink_needs_no_list_of_all_topics(broker, topic):
    with headwater.Producer(broker) as producer:
        producer.produce(topic, "value")
    cluster = Cluster(broker, None)
    cluster.admin.list_topics = None
    assert (cluster.lag(topic, {}), cluster.lag("missing", {})) == (1, None)
    cluster.close()
