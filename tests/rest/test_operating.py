"""Lag and resets in all interfaces, and the options of `headwater console`."""

from __future__ import annotations

import re
import shutil

import headwater
import pytest
import yaml
from support.rest import Rest, console
from support.server import QUICK_GROUPS, headwater_json
from support.server import headwater as command
from support.waiting import until


@pytest.fixture(scope="module")
def broker():
    with headwater.Broker(config=QUICK_GROUPS) as broker:
        yield broker


@pytest.fixture
def rest(broker):
    return Rest(broker.console().url)


def group(broker, *arguments, code=0):
    done = command("group", *arguments, "-b", broker.bootstrap_servers, check=False)
    assert done.returncode == code, done.stderr
    return " ".join((done.stdout + done.stderr).decode().split())


@pytest.mark.long
def test_all_interfaces_report_a_partly_known_lag(rest, broker):
    def check(total, exact, uncommitted):
        lag = admin.lag("slow")
        text = rest.send("GET", "/metrics").text
        assert (lag.total, lag.exact) == (total, exact)
        for answer in (
            rest.get("groups/slow"),
            headwater_json("group", "describe", "slow", "-b", broker.bootstrap_servers),
        ):
            assert (answer["lag"], answer["lag_exact"]) == (total, exact)
        gauges = dict(re.findall(r'kafka_consumergroup_(\w+){consumergroup="slow",topic=.*} (\d+)', text))
        assert [int(gauges[name]) for name in ("lag_sum", "lag_exact", "uncommitted_partitions")] == [
            total,
            exact,
            uncommitted,
        ]

    topic = rest.topic(7)
    rest.produce(topic, *({"value": "x", "partition": n % 6} for n in range(60)))
    with headwater.Admin(broker) as admin:
        with headwater.Consumer(broker, topic, group="slow", enable_auto_commit=False) as consumer:
            until(lambda: consumer.poll(timeout=0.1) is not None and bool(consumer.assignment()), "no assignment")
            check(0, False, 6)
            consumer.commit({(topic, 0): 3})
            check(7, False, 5)
            assert "consumer at least 7" in group(broker, "list")
            found = {one["kind"]: one["problem"] for one in rest.get("doctor", observe="10ms")["findings"]}
            assert "its lag is at least 7" in found["no_commits"]
            assert "has members" in group(broker, "reset", "slow", "--to", "latest", "--yes", code=1)
        check(7, False, 0)
        admin.alter_group_offsets("slow", {(topic, partition): 9 for partition in range(6)})
        check(6, True, 0)


def test_the_command_resets_what_it_previews(rest, broker):
    def committed():
        return {(one["topic"], one["partition"]): one["offset"] for one in rest.get("groups/g/offsets")["offsets"]}

    topic = rest.topic(2)
    other = rest.topic()
    rest.produce(topic, *({"value": "x", "partition": n % 2} for n in range(10)))
    assert "--topic" in group(broker, "reset", "g", "--to", "earliest", code=1)
    assert "first commit" in group(broker, "reset", "g", "--topic", topic, "--topic", other, "--to", "-1", "--yes")
    assert f"{topic} 0 4 0 5 repeats 4" in group(broker, "reset", "g", "--to", "earliest", "--dry-run")
    assert "--yes" in group(broker, "reset", "g", "--to", "latest", code=1)
    assert "several topics" in group(broker, "reset", "g", "--to", "0", "--yes", code=2)
    assert "no offset 9" in group(broker, "reset", "g", "--topic", topic, "--to", "0:9", "--yes", code=1)
    assert committed() == {(topic, 0): 4, (topic, 1): 4, (other, 0): 0}
    preview = rest.call("POST", "groups/g/reset", {"topic": topic, "to": "1:2", "preview": True})
    assert (
        headwater_json("group", "reset", "g", "--topic", topic, "--to", "1:2", "-y", "-b", broker.bootstrap_servers)
        == preview
    )
    assert committed() == {(topic, 0): 4, (topic, 1): 2, (other, 0): 0}


def test_a_read_only_server_rejects_every_change(rest, broker):
    topic = rest.topic()
    accepted = set()
    reset = {"topic": topic, "to": "earliest"}
    with console("-b", broker.bootstrap_servers, "--read-only", "--http-prefix", "kafka/") as (url, _):
        assert url.endswith("/kafka")
        reader = Rest(url)
        for path, calls in yaml.safe_load(reader.send("GET", "/openapi.yaml").text)["paths"].items():
            for method in calls.keys() - {"get", "parameters"}:
                if "READ_ONLY" not in reader.send(method, re.sub("{.*?}", topic, path) + "/", reset).text:
                    accepted.add(f"{method} {path}")
        assert reader.call("POST", "groups/viewer/reset", reset | {"preview": True})["offsets"]
        Rest(url.removesuffix("/kafka")).fails(403, "DELETE", f"topics/{topic}")
    assert accepted == {
        "post /api/v1/topics/{topic}/search",
        "post /api/v1/session",
        "delete /api/v1/session",
        "post /subjects/{subject}",
        "post /compatibility/subjects/{subject}/versions",
        "post /compatibility/subjects/{subject}/versions/{version}",
    }


def test_another_schema_registry(rest, broker):
    topic = rest.topic()
    schema = {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; message M { string a = 1; }'}
    with headwater.Broker(listen=None) as other:
        link = other.console()
        registry = link.url.replace("//", f"//user:{link.token}@")
        with console("-b", broker.bootstrap_servers, "--schema-registry", registry) as (url, token):
            Rest(url).fails(401, "GET", "/subjects")
            both = Rest(url, headers={"Headwater-Token": token})
            both.call("POST", f"/subjects/{topic}-value/versions", schema)
            both.call("POST", f"topics/{topic}/records", {"value_format": "auto", "records": [{"value": {"a": "b"}}]})
            assert both.records(topic, decode="true")[0]["decoded"]["value"] == '{"a":"b"}'
            assert "message M" in both.send("GET", "/schemas/ids/1/schema").text
    assert rest.get("/subjects") == []


def test_disk_space(rest):
    rest.produce(rest.topic(), "x")
    [disk] = rest.get("nodes/1/disks")["disks"]
    assert disk["total_bytes"] == shutil.disk_usage(disk["path"]).total > disk["free_bytes"]
    assert disk["replica_bytes"] > 0
    rest.fails(404, "GET", "nodes/9/disks")
