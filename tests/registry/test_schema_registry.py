"""The schema registry: its API, its topic, permissions, failures, the command line and the console."""

from __future__ import annotations

import json
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import headwater
import pyarrow as pa
import pytest
import requests
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from playwright.sync_api import expect
from support.browser import launch, open_console
from support.cluster import Cluster
from support.rest import Rest, console
from support.server import free_port
from support.server import headwater as command
from support.waiting import until

COMPACTED = {"cleanup.policy": "compact"}


@pytest.fixture
def broker():
    with headwater.Broker() as broker:
        yield broker


@pytest.fixture
def rest(broker):
    return Rest(broker.schema_registry_url)


def record(*names):
    fields = [{"name": name, "type": "int", "default": 0} for name in names]
    return json.dumps({"type": "record", "name": "Order", "fields": fields})


def register(rest, subject, *names, **more):
    return rest.call("POST", f"/subjects/{subject}/versions", {"schema": record(*names), **more})["id"]


def code(rest, method, path, body=None):
    return rest.send(method, path, body).json()["error_code"]


def test_confluent_client(rest):
    with SchemaRegistryClient({"url": rest.url}) as writer, SchemaRegistryClient({"url": rest.url}) as reader:
        order = writer.register_schema_full_response("a/b c", Schema(record("a"), "AVRO"))
        optional = Schema('["null","Order"]', "AVRO", [SchemaReference("Order", "a/b c", 1)])
        assert writer.register_schema("optional", optional) == writer.register_schema("same", optional) == 2
        assert reader.get_subjects() == ["a/b c", "optional", "same"]
        assert json.loads(reader.get_schema_by_guid(order.guid).schema_str) == json.loads(record("a"))
        assert reader.lookup_schema("same", optional).version == 1
        assert reader.get_referenced_by("a/b c", 1) == [2]
    assert code(rest, "DELETE", "/subjects/a%2Fb%20c") == 42206


def test_a_broker_without_a_port_has_a_password():
    with headwater.Broker(listen=None) as broker, SchemaRegistryClient({"url": broker.schema_registry_url}) as client:
        assert client.get_subjects() == []
        Rest(broker.console().url).fails(401, "GET", "/subjects", auth=("token", "wrong"))


def test_deletion(rest):
    assert [register(rest, "s", name) for name in "aab"] == [1, 1, 2]
    assert code(rest, "DELETE", "/subjects/s/versions/2?permanent=true") == 40407
    assert rest.call("DELETE", "/subjects/s/versions/latest") == 2
    assert code(rest, "GET", "/subjects/s/versions/2") == 40402
    assert code(rest, "DELETE", "/subjects/s?permanent=true") == 40405
    assert rest.call("DELETE", "/subjects/s") == [1]
    assert (rest.get("/subjects"), rest.get("/subjects", deleted=True)) == ([], ["s"])
    assert rest.get("/schemas/ids/2/schema") == json.loads(record("b"))
    assert rest.call("DELETE", "/subjects/s?permanent=true") == [1, 2]
    assert code(rest, "GET", "/schemas/ids/2") == 40403
    assert register(rest, "s", "c") == 3
    assert rest.records("_schemas")[0]["key"] == '{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}'


@pytest.mark.parametrize(
    ("status", "body", "reason"),
    [
        (409, {"schema": '"int"'}, "TYPE_MISMATCH"),
        (422, {"schema": '"Money"'}, "unknown type `Money`"),
        (422, {"schemaType": "XML", "schema": "<a/>"}, "unknown schema type"),
        (422, {}, "Empty schema"),
    ],
)
def test_a_rejection_has_a_status_and_a_reason(rest, status, body, reason):
    if status == 409:
        register(rest, "s", "a")
    assert reason in rest.fails(status, "POST", "/subjects/s/versions", body)["message"]


def test_only_the_default_context_exists(rest):
    register(rest, ":.:s", "a")
    assert rest.get("/subjects") == ["s"]
    for status, path in [(422, "/subjects/:.eu:s/versions"), (404, "/contexts/.eu/subjects/s/versions")]:
        assert "contexts are not supported" in rest.fails(status, "POST", path, {"schema": '"int"'})["message"]


def test_accepted_media_types(rest):
    rest.fails(406, "GET", "/subjects", headers={"Accept": "text/*"})
    assert rest.call("GET", "/subjects", headers={"Accept": "text/html, */*;q=0.8"}) == []


def test_a_client_tries_each_url(rest):
    register(rest, "orders", "a")
    down = f"http://127.0.0.1:{free_port()}"
    assert b"orders" in command("schema", "list", "--schema-registry", f"{down},{rest.url}").stdout
    assert b"cannot reach" in command("schema", "list", "--schema-registry", down, check=False).stderr


@pytest.mark.slow
def test_the_url_of_a_cluster_outlives_a_node():
    with headwater.Cluster() as cluster, SchemaRegistryClient({"url": cluster.schema_registry_url}) as client:
        assert client.register_schema("s", Schema(record("a"), "AVRO")) == 1
        cluster.kill(cluster.leader("_schemas"))
        assert client.register_schema("s", Schema(record("b"), "AVRO")) == 2
        assert client.get_versions("s") == [1, 2]


def test_the_topic_of_another_registry_is_read_only(rest):
    rest.call("POST", "topics", {"name": "_schemas", "configs": COMPACTED})
    key = {"keytype": "SCHEMA", "subject": "s", "version": 1, "magic": 1}
    value = {"subject": "s", "version": 1, "id": 9, "schema": record("a"), "deleted": False}
    rest.produce("_schemas", {"key": "damaged", "value": "x"}, {"key": key, "value": value})
    assert register(rest, "s", "a") == 9
    assert "another schema registry" in rest.fails(422, "DELETE", "/subjects/s")["message"]
    rest.call("PUT", "/mode?force=true", {"mode": "READWRITE"})
    assert register(rest, "s", "b") == 10
    rest.call("DELETE", "topics/_schemas")
    rest.call("POST", "topics", {"name": "_schemas"})
    assert rest.get("/subjects") == []
    assert "cleanup.policy" in rest.fails(422, "PUT", "/mode", {"mode": "IMPORT"})["message"]


def test_acls_of_the_topic_decide():
    with headwater.Broker(secure=True) as broker:
        settings = broker.client_settings()
        url = broker.schema_registry_url
        logins = [("admin", settings["sasl_plain_password"]), ("alice", "long-secret")]
        admin, alice = (Rest(url, auth=login, verify=settings["ssl_cafile"]) for login in logins)
        admin.call("PUT", "users/alice", {"password": "long-secret"})
        register(admin, "orders", "a")
        acl = {"principal": "User:alice", "resource_type": "topic", "resource_name": "_schemas"}
        for operation in ("describe", "read"):
            alice.fails(403, "GET", "/schemas/ids/1")
            admin.call("POST", "acls", {**acl, "operation": operation})
        assert register(alice, "orders", "a") == 1
        alice.fails(403, "DELETE", "/subjects/orders")
        trust = f"--schema-registry-config=ssl.ca.location={settings['ssl_cafile']}"
        # As in the file of a pipeline, where the dots create nested tables.
        registry = tomllib.loads(f"url = '{url}'\nssl.ca.location = '{settings['ssl_cafile']}'")
        with headwater.Producer(broker) as producer:
            with pytest.raises(headwater.HeadwaterError, match="needs a valid login"):
                producer.send_arrow("t", pa.table({"n": [1]}), value_format="avro", schema_registry=registry)
            registry["basic_auth_user_info"] = ":".join(logins[0])
            assert producer.send_arrow("t", pa.table({"n": [1]}), value_format="avro", schema_registry=registry) == 1
        url = url.replace("://", "://alice:long-secret@")
        assert b"orders" in command("schema", "list", "--schema-registry", url, trust).stdout


@pytest.mark.long
def test_concurrent_writers_a_killed_leader_and_compaction(tmp_path):
    with Cluster(tmp_path, "log.cleaner.backoff.ms=100") as cluster, ThreadPoolExecutor(6) as pool:
        nodes = [Rest(node.http_url) for node in cluster.nodes]
        ids = {}
        eager = {"segment.ms": "100", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "0"}
        nodes[0].call("POST", "topics", {"name": "_schemas", "configs": COMPACTED | eager})
        cluster.until_in_sync()
        leader = cluster.leader("_schemas", 0)

        def write(number):
            if number == 30:
                leader.kill()
            for attempt in range(9):
                with suppress(requests.RequestException, AssertionError):
                    ids[f"f{number}"] = register(nodes[(number + attempt) % 3], "s", f"f{number}")
                    return

        list(pool.map(write, range(60)))
        assert sorted(ids.values()) == list(range(1, 61))
        survivor = Rest(cluster.leader("_schemas", 0, other_than=leader).http_url)
        assert register(survivor, "gone", "gone") == 61
        for query in ("", "?permanent=true"):
            survivor.call("DELETE", f"/subjects/gone{query}")

        def is_compacted():
            survivor.call("PUT", "/config", {"compatibility": "FULL"})
            return "gone" not in str(survivor.values("_schemas"))

        until(is_compacted, "compaction")
        cluster.start()
        for node in cluster.nodes:
            stored = Rest(node.http_url).get("/schemas")
            assert {json.loads(one["schema"])["fields"][0]["name"]: one["id"] for one in stored} == ids
            assert [one["version"] for one in stored] == list(range(1, 61))
        assert register(Rest(leader.http_url), "s", "last") == 62


@pytest.mark.slow
def test_concurrent_writers_after_their_producer_id_has_expired():
    with headwater.Broker(config={"log.retention.check.interval.ms": 50}) as broker, ExitStack() as stack:
        consoles = [stack.enter_context(console("-b", broker.bootstrap_servers)) for _ in range(3)]
        writers = [Rest(url, auth=("token", token)) for url, token in consoles]
        admin = AdminClient({"bootstrap.servers": broker.bootstrap_servers})
        ids = []
        for first in (0, 9, 18):
            # The long time is back before the race, so that the id cannot expire in the middle of a write.
            for millis in ("1", "86400000"):
                entry = ConfigEntry("producer.id.expiration.ms", millis, incremental_operation=AlterConfigOpType.SET)
                resource = ConfigResource("broker", str(*admin.list_topics().brokers), incremental_configs=[entry])
                admin.incremental_alter_configs([resource])[resource].result()
                time.sleep(0.5)
            with ThreadPoolExecutor(3) as pool:
                ids += pool.map(lambda n: register(writers[n % 3], "s", f"f{n}"), range(first, first + 9))
        assert sorted(ids) == writers[0].get("/subjects/s/versions") == list(range(1, 28))


def test_command_line(broker, tmp_path):
    def run(*arguments, status=0):
        done = command("schema", *map(str, arguments), "-b", broker.bootstrap_servers, check=False)
        assert done.returncode == status, done.stderr
        return done.stdout.decode()

    file = tmp_path / "order.avsc"
    file.write_text(record("price"))
    assert run("register", "s", file) == "id 1\n"
    assert json.loads(run("get", "--id", 1)) == json.loads(record("price"))
    file.write_text(record("price").replace("int", "long"))
    assert run("check", "s", file) == "compatible\n"
    assert "no version to compare" in run("check", "misspelled", file)
    run("compatibility", "s", "--set", "full")
    assert "`price`" in run("check", "s", file, status=1)
    file.write_text('["Order"]')
    run("register", "t", file, "--reference", "Order=s")
    run("delete", "t")
    assert [one["subject"] for one in json.loads(run("list", "--json"))] == ["s"]
    # An unset shell variable must not change the whole registry.
    run("compatibility", "", "--set", "none", status=2)
    run("mode", "", "--set", "readonly", status=2)
    run("mode", ":.:", "--set", "readonly", status=2)
    run("delete", "s", "--version", "", status=2)
    assert run("mode") == "mode: READWRITE\n"


@pytest.mark.external
def test_the_console_shows_differences(broker):
    with launch() as browser, open_console(browser, broker.console() + "#/schemas") as console:
        console.submit("Register schema", {"Subject": "s", "Schema": record("old", "kept")}, "Register")
        console.submit("New version", {"Schema": record("kept", "new")}, "Register")
        expect(console.page.locator("del")).to_contain_text('"old"')
        expect(console.page.locator("ins")).to_contain_text('"new"')
        console.submit("Set compatibility", {"Level": "FULL"}, "Save")
        expect(console.figure("Compatibility")).to_have_text("FULL")
        console.check_accessibility()
