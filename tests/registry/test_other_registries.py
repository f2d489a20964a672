"""Readers and copies follow the rules of Confluent's registry: contexts, pages and quotas. It is a stand-in here."""

import json
import time

import headwater
import pyarrow as pa
import pytest
from headwater import Admin, Broker, copies
from headwater.errors import HeadwaterError
from support.confluent_registry import ConfluentRegistry
from support.rest import Rest
from support.server import headwater as command
from support.waiting import until

# The reads per second that Confluent Cloud allows all clients together.
QUOTA = 75


def record(field, type="long"):
    return {"type": "record", "name": "Event", "fields": [{"name": field, "type": type}]}


def send(broker, topic, id):
    """Writes a record whose only field is 7."""
    with headwater.Producer(broker) as producer:
        producer.produce(topic, id.to_bytes(5, "big") + b"\x0e", partition=0)


@pytest.fixture
def registry(request):
    with ConfluentRegistry(getattr(request, "param", None)) as registry:
        yield registry


@pytest.fixture
def target():
    with Broker() as broker:
        yield broker


@pytest.fixture
def sensors(broker, topic, registry):
    """Returns a second topic. Both have a record with the id 1, but the subject of `topic` is in a context."""
    Admin(broker).create_topic(sensors := f"{topic}-sensors", partitions=1)
    send(broker, sensors, registry.register(f"{sensors}-value", record("degrees")))
    send(broker, topic, registry.register(f":.shop:{topic}-value", record("amount")))
    return sensors


def test_each_reader_finds_the_context_of_a_topic(broker, topic, sensors, registry, tmp_path):
    options = {"schema_registry": registry.url}
    assert headwater.scan(topic, broker, **options).to_arrow().to_pylist() == [{"amount": 7}]
    query = f'SELECT degrees, amount FROM "{sensors}", "{topic}"'
    assert headwater.sql(query, broker, **options).fetchall() == [(7, 7)]
    headwater.export(topic, broker, tmp_path, **options)
    assert headwater.scan(topic, broker, lake=tmp_path, **options).to_arrow()["amount"].to_pylist() == [7]

    rows = []
    with headwater.Consumer(broker, [sensors, topic]) as consumer:
        while len(rows) < 2:
            batch = consumer.poll_arrow(timeout=30, value_schema="amount long, degrees long", **options)
            rows += pa.table(batch).select(["amount", "degrees"]).to_pylist()
    assert sorted(rows, key=str) == [{"amount": 7, "degrees": None}, {"amount": None, "degrees": 7}]

    flags = ["--value-format", "avro", "--schema-registry", registry.url, "-b", broker.bootstrap_servers]
    assert json.loads(command("consume", topic, *flags).stdout) == {"amount": 7}


def test_a_reference_stays_in_its_context(broker, topic, registry):
    for context, field in (("", "degrees"), (":.shop:", "amount")):
        registry.register(f"{context}part", record(field) | {"name": "Part"})
    references = [{"name": "Part", "subject": "part", "version": 1}]
    send(broker, topic, registry.register(f":.shop:{topic}-value", record("part", "Part"), references=references))
    assert headwater.scan(topic, broker, schema_registry=registry.url).to_arrow().to_pylist() == [
        {"part": {"amount": 7}}
    ]


@pytest.mark.parametrize("registry", [None, "strict subjects"], indirect=True)
def test_a_record_may_name_the_schema_of_another_subject(broker, topic, registry):
    send(broker, topic, registry.register("Event", record("amount")))
    assert headwater.scan(topic, broker, schema_registry=registry.url).to_arrow().to_pylist() == [{"amount": 7}]


@pytest.mark.parametrize("registry", [None, "without subjects"], indirect=True)
def test_an_id_of_several_contexts_needs_a_subject_or_a_choice(broker, topic, registry):
    def rows(path=""):
        return headwater.scan(topic, broker, schema_registry=registry.url + path).to_arrow().to_pylist()

    registry.register("Sensor", record("degrees"))
    send(broker, topic, registry.register(":.copy:Sensor", record("degrees")))
    assert rows() == [{"degrees": 7}]
    registry.register(":.shop:Order", record("amount"))
    with pytest.raises(HeadwaterError, match=r"(?s)another schema in the context `\.shop`.*`/contexts/\.shop`"):
        rows()
    assert rows("/contexts/.shop") == [{"amount": 7}]
    assert rows("/contexts/:.:") == [{"degrees": 7}]
    registry.versions[2]["subject"] = f":.shop:{topic}-value"
    assert rows() == [{"amount": 7}]


def test_an_id_of_several_contexts_in_the_topic_of_confluents_registry(target):
    Admin(target).create_topic("_schemas", partitions=1, topic_config={"cleanup.policy": "compact"})
    with headwater.Producer(target) as producer:
        for subject, field in (("sensors-value", "degrees"), (":.shop:Order", "amount")):
            version = {"subject": subject, "version": 1}
            value = version | {"id": 1, "schema": json.dumps(record(field)), "deleted": False}
            producer.produce("_schemas", value, key=json.dumps({"keytype": "SCHEMA", **version, "magic": 1}))
    send(target, "sensors", 1)
    send(target, "orders", 1)
    assert headwater.scan("sensors", target).to_arrow().to_pylist() == [{"degrees": 7}]
    with pytest.raises(HeadwaterError, match=r"another schema in the context `\.shop`"):
        headwater.scan("orders", target).to_arrow()


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_a_copy_stops_at_an_id_of_a_context(broker, topic, sensors, registry, target):
    copies.clone(sensors, target, source=broker, schema_registry=registry.url)
    assert headwater.scan(sensors, target).to_arrow().to_pylist() == [{"degrees": 7}]
    with pytest.raises(HeadwaterError, match=f"id 1 of the subject `:.shop:{topic}-value` belongs to a context"):
        copies.clone(topic, target, source=broker, schema_registry=registry.url)


def test_a_list_has_all_subjects(registry):
    registry.versions = [{"subject": f"s{n}", "version": 1, "id": n, "schema": '"long"'} for n in range(1, 2201)]
    listed = json.loads(command("schema", "list", "--schema-registry", registry.url, "--json").stdout)
    assert len({one["subject"] for one in listed}) == len(listed) == 2200


@pytest.mark.parametrize("registry", [None, "without list", "without pages"], indirect=True)
def test_a_copy_gets_all_versions(broker, topic, registry, target):
    for field in "abc":
        id = registry.register(f"{topic}-value", record(field))
    send(broker, topic, id)
    assert copies.clone(topic, target, source=broker, schema_registry=registry.url).schemas == 3
    assert Rest(target.console().url).get(f"/subjects/{topic}-value/versions") == [1, 2, 3]


@pytest.mark.long
def test_a_mirror_leaves_the_quota_to_others(broker, topic, registry, target):
    subjects = 20
    for n in range(subjects):
        registry.register(f"other-{n}", record(f"f{n}"))
    with copies.Mirror(topic, target, source=broker, schema_registry=registry.url) as mirror:
        mirror.start()
        mirror.catch_up()
        first = len(registry.times)
        send(broker, topic, registry.register(f"{topic}-value", record("amount")))
        until(lambda: headwater.scan(topic, target, value_format="bytes").count() == 1)
        time.sleep(1)
    assert headwater.scan(topic, target).to_arrow().to_pylist() == [{"amount": 7}]
    # A new schema needs only the lists and its own subject. A slow machine may have reached the next whole read.
    later = registry.times[first:]
    rounds = (later[-1] - registry.times[first - 1]) // (subjects / 2)
    assert len(later) <= 10 + rounds * (subjects + 10)
    # The requests of one read are spread over time.
    assert subjects / (registry.times[subjects] - registry.times[0]) < QUOTA
