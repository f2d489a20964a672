"""Jobs, pipelines and exports under the limits of hosted clusters, for which a wrapper and a proxy stand in.

The limits are those of these pages:

- https://docs.confluent.io/cloud/current/topics/manage.html
- https://docs.aws.amazon.com/msk/latest/developerguide/serverless-config.html, which also covers Express brokers
- https://learn.microsoft.com/azure/event-hubs/: `apache-kafka-streams`, `apache-kafka-configurations`,
  `apache-kafka-transactions` and `apache-kafka-troubleshooting-guide`
- https://learn.microsoft.com/azure/azure-resource-manager/management/resource-name-rules
"""

from __future__ import annotations

import io
import json
import queue
import struct

import headwater
import pytest
from headwater import connect, streams
from headwater._runtime.clients import Clients
from headwater._runtime.topics import TABLE_CONFIG, ensure_topic, without_private_topics
from headwater.connect._runner.topics import Cluster
from headwater.errors import BrokerError, HeadwaterError
from headwater.streams._runner.changelog import Restoration
from support.pipelines import SqliteFile
from support.proxies import CODES, Tunnel, _frames
from support.server import QUICK_GROUPS
from support.wire import APIS, _Codec

FIXED = range(0)
# The error code and the allowed values of each service.
LIMITS = {
    "confluent": (
        "POLICY_VIOLATION",
        {
            "segment.bytes": range(52_428_800, 1_073_741_825),
            "delete.retention.ms": range(60_566_400_001),
            "max.message.bytes": range(8_388_609),
        },
    ),
    "msk-express": ("INVALID_CONFIG", {"segment.bytes": FIXED}),
    "msk-serverless": (
        "INVALID_CONFIG",
        {
            **dict.fromkeys(["segment.bytes", "delete.retention.ms", "min.compaction.lag.ms"], FIXED),
            "max.message.bytes": range(8_388_609),
        },
    ),
    "event-hubs": ("POLICY_VIOLATION", {"min.compaction.lag.ms": range(172_800_001)}),
}
NO_TRANSACTIONS = "type code 1 is only supported in Premium or Dedicated sku."
FIND_COORDINATOR = APIS["FindCoordinator"]
event_hubs_only = pytest.mark.parametrize("service", ["event-hubs"], indirect=True)


class Hosted:
    def __init__(self, admin, service):
        self.admin = admin
        self.service = service

    def __getattr__(self, name):
        return getattr(self.admin, name)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.admin.close()

    def create_topic(self, topic, *, topic_config, **options):
        if self.service == "event-hubs" and not topic[0].isalnum():
            raise BrokerError(f"invalid name `{topic}`", "INVALID_TOPIC_EXCEPTION")
        code, allowed = LIMITS[self.service]
        for name, value in (topic_config or {}).items():
            if name in allowed and int(value) not in allowed[name]:
                raise BrokerError(f"`{name}` exceeds its limit", code)
        self.admin.create_topic(topic, topic_config=topic_config, **options)

    def delete_records(self, before):
        if self.service == "event-hubs":
            raise BrokerError("the broker does not support DeleteRecords", "UNSUPPORTED_VERSION")
        return self.admin.delete_records(before)


class EventHubs(Tunnel):
    """Closes the connection of a request that is too large. The standard tier has no coordinator of transactions."""

    is_standard = False

    def streams(self, client, broker):
        codecs = queue.SimpleQueue()

        def request(frame):
            if len(frame) > 1_046_528:
                raise ConnectionError
            key, version, _, name_length = struct.unpack_from(">hhih", frame)
            codec = _Codec(version, version in FIND_COORDINATOR.flexible)
            body = io.BytesIO(frame[10 + max(name_length, 0) + codec.is_flexible :])
            is_rejected = self.is_standard and key == FIND_COORDINATOR.key
            codecs.put(codec if is_rejected and codec.decode(FIND_COORDINATOR.request, body)["key_type"] == 1 else None)
            return frame

        def response(frame):
            if not (codec := codecs.get()):
                return frame
            body = 4 + codec.is_flexible
            message = codec.decode(FIND_COORDINATOR.response, io.BytesIO(frame[body:]))
            for found in message["coordinators"]:
                found.update(error_code=CODES["INVALID_REQUEST"], error_message=NO_TRANSACTIONS)
            return frame[:body] + codec.encode(FIND_COORDINATOR.response, message)

        return _frames(client, request), _frames(broker, response)


@pytest.fixture(params=["confluent", "msk-serverless"])
def service(request, monkeypatch):
    admin = Clients.admin
    monkeypatch.setattr(Clients, "admin", lambda clients: Hosted(admin(clients), request.param))
    return request.param


@pytest.fixture
def namespace(service):
    """Yields a broker, its proxy, and the arguments that reach it under the name of a namespace."""
    with EventHubs() as proxy:
        settings = {"advertised.listeners": f"PLAINTEXT://{proxy.address}", "headwater.local.reads.enable": False}
        with headwater.Broker(config=QUICK_GROUPS | settings) as broker:
            proxy.target = broker.bootstrap_servers
            address = proxy.address.replace("127.0.0.1", "shop.servicebus.localhost")
            yield broker, proxy, {"cluster": address, "config": {"headwater.address.map": f"{address}={proxy.address}"}}


def values(broker, topic):
    return [record.value for record in broker.topics[topic].head()]


def counting_job(broker, topic, **target):
    with headwater.Producer(broker) as producer:
        producer.produce(topic, {"shop": "a"})
    job = streams.Job(f"{topic}-job", **target or {"cluster": broker})
    counts = job.stream(topic, "shop string").key_by("shop").agg(n=streams.count())
    counts.to(f"{topic}-out")
    return job, counts


def test_a_job_with_a_state_starts(service, broker, topic):
    job, _ = counting_job(broker, topic)
    job.catch_up()
    assert values(broker, f"{topic}-out") == [b'{"shop":"a","n":1}']


def test_a_pipeline_starts(service, broker, topic, tmp_path):
    (tmp_path / "rows.jsonl").write_text('{"n":1}\n')
    connect.Runner({topic: connect.FileSource(path=str(tmp_path), topic=topic)}, broker).catch_up()
    assert values(broker, topic) == [b'{"n":1}']


def test_a_copy_starts(service, broker, topic):
    with headwater.Producer(broker) as producer:
        producer.produce(topic, "value")
    with headwater.Broker(config=QUICK_GROUPS) as hosted:
        headwater.copy(topic, hosted, topic, source=broker)
        assert values(hosted, topic) == [b"value"]


def test_an_export_sends_dead_letters(service, broker, topic, tmp_path):
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, ['{"n":1}', '{"n":"x"}'], partition=0)
    headwater.export(topic, broker, tmp_path, value_schema="n long", dead_letters=f"{topic}-dead")
    assert values(broker, f"{topic}-dead") == [b'{"n":"x"}']


@pytest.mark.parametrize(
    ("service", "lag_days", "tombstone_days"),
    [("confluent", 7, 701), ("msk-express", 7, 701), ("event-hubs", 2, 701), ("msk-serverless", 0, 1)],
    indirect=["service"],
)
def test_only_our_settings_yield_to_the_limits(service, broker, lag_days, tombstone_days):
    ours = {**TABLE_CONFIG, "segment.bytes": 1 << 20}
    with Clients(broker, None).admin() as admin:
        name = min(LIMITS[service][1])
        with pytest.raises(BrokerError, match=name):
            ensure_topic(admin, service, 1, ours, chosen={name: 1 << 40})
        ensure_topic(admin, service, 1, ours)
        config = admin.describe_topic_config(service)
    assert config["cleanup.policy"].value == "compact"
    days = [int(config[name].value) / 86_400_000 for name in ("min.compaction.lag.ms", "delete.retention.ms")]
    assert days == [lag_days, tombstone_days]


@pytest.mark.parametrize("service", ["msk-serverless"], indirect=True)
def test_a_state_that_compaction_can_change_at_once(service, broker, topic, monkeypatch, caplog):
    job, counts = counting_job(broker, topic)
    job.catch_up()
    close = Restoration.close

    def change_and_close(restoration):
        close(restoration)
        with headwater.Producer(broker) as producer:
            producer.produce(f"{topic}-job-changelog", None, key="a", partition=0)

    monkeypatch.setattr(Restoration, "close", change_and_close)
    counts.state()
    assert "may lack rows" in caplog.text


@event_hubs_only
def test_a_job_on_event_hubs_sends_small_requests_and_keeps_its_records(namespace, caplog):
    broker, _, target = namespace
    with headwater.Producer(broker) as producer:
        producer.produce_many("large", [json.dumps({"shop": f"{n}" * 200_000}) for n in range(8)])
    job, _ = counting_job(broker, "large", **target)
    job.catch_up()
    assert len(broker.topics["large-out"].head(20)) == 9
    assert caplog.text.count("cannot delete processed records") == 1


@event_hubs_only
def test_dead_letters_fit_into_a_request_of_event_hubs(namespace, tmp_path):
    broker, _, target = namespace
    with headwater.Producer(broker, max_request_size=1_048_000) as producer:
        producer.produce("large", json.dumps({"n": "x" * 1_046_400}))
    headwater.export("large", to=tmp_path, value_schema="n long", dead_letters="dead", **target)
    [letter] = broker.topics["dead"].head()
    assert dict(letter.headers)["headwater.truncated"] == b"value"


@event_hubs_only
def test_a_job_stops_on_the_standard_tier_of_event_hubs(namespace):
    broker, proxy, target = namespace
    proxy.is_standard = True
    job, _ = counting_job(broker, "orders", **target)
    with pytest.raises(HeadwaterError, match="only supported in Premium or Dedicated"):
        job.catch_up()


@event_hubs_only
def test_a_copy_to_event_hubs_sends_small_requests(namespace):
    broker, _, target = namespace
    with headwater.Producer(broker) as producer:
        producer.produce_many("large", [bytes(200_000)] * 20)
    assert headwater.copy("large", to="again", **target).records == 20


@event_hubs_only
def test_pipelines_run_on_event_hubs(namespace, tmp_path):
    broker, proxy, target = namespace
    (tmp_path / "rows.jsonl").write_text('{"n":1}\n')
    pipelines = {
        "files": connect.FileSource(path=str(tmp_path), pattern="*.jsonl", topic="rows"),
        "table": connect.SqlSink(url=f"sqlite:///{tmp_path}/db", topic="rows", table="t"),
    }
    for _ in range(2):
        connect.Runner(pipelines, **target).catch_up()
    assert SqliteFile(tmp_path / "db")("select n from t") == [(1,)]
    assert sorted(connect.status(**target)) == ["files", "table"]
    with headwater.Admin(broker) as admin:
        assert without_private_topics(admin.list_topics()) == ["rows"]
    connect.reset({"files": pipelines["files"]}, **target)
    connect.Runner({"files": pipelines["files"]}, **target).catch_up()
    assert len(values(broker, "rows")) == 2

    proxy.is_standard = True
    with pytest.raises(HeadwaterError, match="only supported in Premium or Dedicated"):
        connect.Runner({"files": pipelines["files"]}, **target).catch_up()


@pytest.mark.slow
@pytest.mark.parametrize("service", ["confluent"], indirect=True)
def test_a_pipeline_keeps_its_position_at_an_address_like_that_of_event_hubs(namespace, tmp_path):
    broker, _, target = namespace
    (tmp_path / "rows.jsonl").write_text('{"n":1}\n')
    for cluster in ({"cluster": broker}, target):
        connect.Runner({"files": connect.FileSource(path=str(tmp_path), topic="rows")}, **cluster).catch_up()
    assert len(values(broker, "rows")) == 1


def test_the_lag_of_a_sink_needs_no_list_of_all_topics(service, broker, topic):
    with headwater.Producer(broker) as producer:
        producer.produce(topic, "value")
    cluster = Cluster(broker, None)
    cluster.admin.list_topics = None
    assert (cluster.lag(topic, {}), cluster.lag("missing", {})) == (1, None)
    cluster.close()
