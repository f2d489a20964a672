"""The permissions and the shares of subjects, and records in `_schemas` that the registry has not written."""

from __future__ import annotations

import json
import ssl

import headwater
import pyarrow as pa
import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from headwater import connect, streams
from kafka.record.default_records import DefaultRecordBatchBuilder
from support.pipelines import SqliteFile
from support.rest import Rest
from support.secured_server import produce_request
from support.server import QUICK_GROUPS
from support.wire import Connection, errors

PASSWORD = "long-secret"
INT = {"schema": '"int"'}


@pytest.fixture(scope="module")
def broker():
    with headwater.Broker(secure=True, config=QUICK_GROUPS) as broker:
        yield broker


def allow(broker, user, operation, topic):
    with headwater.Admin(broker) as admin:
        admin.create_acls([headwater.types.Acl(user, operation, "topic", topic)])


def new_user(broker, user, operation, topic):
    with headwater.Admin(broker) as admin:
        admin.set_scram_credentials(user, PASSWORD)
    allow(broker, user, operation, topic)
    return Rest(broker.schema_registry_url, auth=(user, PASSWORD), verify=broker.client_settings()["ssl_cafile"])


def register(rest, subject, **fields):
    schema = json.dumps({"type": "enum", "name": "E", "symbols": ["A"], "doc": subject})
    return rest.call("POST", f"/subjects/{subject}/versions", {"schema": schema, **fields})


def test_clients_need_only_the_acls_of_their_topic(broker):
    with headwater.Admin(broker) as admin:
        admin.create_topic("orders")
    writer = new_user(broker, "writer", "write", "orders")
    reader = new_user(broker, "reader", "read", "orders")
    with headwater.Producer(broker.bootstrap_servers, **broker.client_settings("writer", PASSWORD)) as producer:
        producer.send_arrow("orders", pa.table({"n": [1]}), value_format="avro")
    login = broker.client_settings("reader", PASSWORD)
    rows = headwater.scan("orders", broker.bootstrap_servers, config=login, value_format="avro")
    assert pa.table(rows)["n"].to_pylist() == [1]

    def confluent(rest):
        login = {"basic.auth.user.info": ":".join(rest.options["auth"]), "ssl.ca.location": rest.options["verify"]}
        return SchemaRegistryClient({"url": rest.url, **login})

    context = SerializationContext("orders", MessageField.KEY)
    with confluent(writer) as writing, confluent(reader) as reading:
        assert AvroDeserializer(reading)(AvroSerializer(writing, '"long"')(7, context), context) == 7
    assert "Write on the topic `orders`" in reader.fails(403, "POST", "/subjects/orders/versions", INT)["message"]


def test_jobs_and_pipelines_need_no_access_to_the_topic_of_schemas(broker, tmp_path):
    with headwater.Admin(broker) as admin, headwater.Producer(broker) as producer:
        producer.send_arrow("team-in", pa.table({"n": [1]}), value_format="avro")
        admin.set_scram_credentials("team", PASSWORD)
        admin.create_acls(
            headwater.types.Acl("team", "all", kind, "*") for kind in ("topic", "group", "transactional_id")
        )
        admin.create_acls([headwater.types.Acl("team", "all", "topic", "_schemas", permission="deny")])
    address = broker.bootstrap_servers
    login = broker.client_settings("team", PASSWORD)
    sql = SqliteFile(tmp_path / "db")
    job = streams.Job("team", address, config=login)
    job.stream("team-in", "n long", value_format="avro").to("team-out", value_format="avro")
    job.catch_up()
    sink = connect.SqlSink(url=sql.url, topic="team-out", table="t", value_format="avro")
    connect.Runner({"team": sink}, address, config=login).catch_up()
    assert sql("select n from t") == [(1,)]


def test_the_subjects_of_others_stay_hidden_and_unchanged(broker):
    secret = register(new_user(broker, "owner", "write", "secret"), "secret-value")
    user = new_user(broker, "mallory", "write", "mine")
    register(user, "mine-value")
    assert user.get("/subjects") == [one["subject"] for one in user.get("/schemas")] == ["mine-value"]
    for path in (f"ids/{secret['id']}", f"ids/{secret['id']}/subjects", f"guids/{secret['guid']}"):
        assert "secret" not in user.fails(403, "GET", f"/schemas/{path}")["message"]
    own_calls = [
        ("POST", "/subjects/mine-value/versions?force=true", INT),
        ("DELETE", "/subjects/mine-value"),
        ("PUT", "/config/mine", {"alias": "secret-value"}),
        ("PUT", "/mode/mine-key", {"mode": "IMPORT"}),
    ]
    for call in own_calls:
        user.fails(403, *call)
    allow(broker, "mallory", "all", "mine")
    for call in own_calls:
        user.call(*call)
    reference = {"schema": '["E"]', "references": [{"name": "E", "subject": "secret-value", "version": 1}]}
    for call in [
        *(("GET", f"/subjects/{name}/versions/1") for name in ("secret-value", ":.:secret-value", "missing", "mine")),
        ("POST", "/compatibility/subjects/secret-value/versions?verbose=true", INT),
        ("POST", "/subjects/secret-value/versions", INT),
        ("POST", "/subjects/mine-value/versions", reference),
        ("POST", "/subjects/mine-key/versions", INT | {"id": 2**31 - 1}),
        ("PUT", "/mode", {"mode": "READONLY"}),
        ("PUT", "/config/:.:", {"compatibility": "NONE"}),
    ]:
        user.fails(403, *call)


def test_an_exception_from_all_topics_applies_to_subjects(broker):
    user = new_user(broker, "broad", "write", "*")
    with headwater.Admin(broker) as admin:
        admin.create_acls([headwater.types.Acl("broad", "all", "topic", "payroll", permission="deny")])
    register(user, "allowed-value")
    user.fails(403, "POST", "/subjects/payroll-value/versions", INT)
    user.fails(403, "GET", "/subjects/payroll-value/versions")


def test_a_record_with_a_forbidden_schema_does_not_hide_the_next_ones(broker):
    writer = new_user(broker, "mixer", "write", "*")
    ids = [register(writer, subject)["id"] for subject in ("forbidden-value", "mixed-value")]
    with headwater.Producer(broker) as producer:
        for number in ids:
            producer.produce("mixed", number.to_bytes(5, "big") + bytes(1), partition=0)
    first, second = new_user(broker, "viewer", "read", "mixed").records("mixed", decode="true")
    assert "permission" in first["decoded"]["error"]
    assert second["decoded"]["value"] == '"A"'


@pytest.mark.long
def test_a_user_fills_only_its_own_share(broker):
    greedy = new_user(broker, "greedy", "write", "*")
    modest = new_user(broker, "modest", "write", "modest")
    # 20 kB of text, which needs more than a megabyte of memory.
    heavy = {"metadata": {"properties": {"p": [{"a": 0}] * 2000}}}
    responses = [greedy.send("POST", f"/subjects/big{number}/versions", INT | heavy) for number in range(13)]
    assert (responses[0].ok, "share of the registry" in responses[-1].text) == (True, True)
    register(modest, "modest", **heavy)
    allow(broker, "greedy", "delete", "big0")
    for query in ("", "?permanent=true"):
        greedy.call("DELETE", f"/subjects/big0{query}")
    register(greedy, "again", **heavy)


def forge(connection, epoch, key=b"junk", value=b"junk"):
    builder = DefaultRecordBatchBuilder(2, 0, False, int.from_bytes(b"_schemas", "big"), epoch, 0, batch_size=1 << 20)
    builder.append(0, timestamp=None, key=key, value=value, headers=[])
    return errors(connection.call("Produce", 9, **produce_request("_schemas", bytes(builder.build()))))


def test_write_on_the_topic_does_not_bypass_the_registry(broker):
    user = new_user(broker, "forger", "write", "_schemas")
    register(user, "before")
    with Connection(broker.bootstrap_servers, tls=ssl.create_default_context(cafile=user.options["verify"])) as direct:
        assert errors(direct.authenticate("PLAIN", f"\0forger\0{PASSWORD}".encode())) == []
        assert forge(direct, 1) == ["TOPIC_AUTHORIZATION_FAILED"]
    register(user, "after")


def findings(rest):
    return {
        one["kind"]: one["remedy"] for one in rest.get("doctor", observe=0)["findings"] if "registry" in one["kind"]
    }


def test_forged_records_do_not_stop_the_registry(tmp_path):
    key = json.dumps({"keytype": "SCHEMA", "subject": "x", "version": 1, "magic": 1}).encode()
    with headwater.Broker(tmp_path, config=QUICK_GROUPS) as broker, Connection(broker.bootstrap_servers) as direct:
        rest = Rest(broker.schema_registry_url)
        ids = [register(rest, "first")["id"]]
        with headwater.Producer(broker, transactional_id="open") as producer:
            producer.init_transactions()
            producer.begin_transaction()
            producer.produce("_schemas", json.dumps(INT | {"subject": "x", "version": 1, "id": 1}), key=key)
            producer.flush()
            ids.append(register(rest, "during")["id"])
            producer.abort_transaction()
        for epoch, *record in [(1,), (2, key, b'{"id": 2147483647}'), (32767, b'{"keytype": "NOOP"}', b"[]")]:
            assert forge(direct, epoch, *record) == []
            ids.append(register(rest, f"after{epoch}")["id"])
        assert ("x" in rest.get("/subjects"), findings(rest)) == (False, {})
    with headwater.Broker(tmp_path) as broker:
        assert len({*ids, register(Rest(broker.schema_registry_url), "last")["id"]}) == 6


def test_doctor_reports_a_registry_that_cannot_work():
    with headwater.Broker() as broker, headwater.Admin(broker) as admin:
        rest = Rest(broker.schema_registry_url)
        register(rest, "first")
        rest.produce("_schemas", {"key": {"keytype": "NOOP", "magic": 0}, "value": None})
        assert "--force" in findings(rest)["registry_foreign"]
        for partitions, remedy in [(1, "cleanup.policy"), (2, "create it again")]:
            admin.delete_topics("_schemas")
            admin.create_topic("_schemas", partitions=partitions)
            assert remedy in findings(rest)["registry_broken"]
