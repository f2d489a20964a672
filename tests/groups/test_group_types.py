"""The admin client, the commands, REST and metrics on each type of group. The slow tests run on Apache Kafka."""

from __future__ import annotations

import asyncio
import json
import re
from dataclasses import astuple

import headwater as hw
import headwater.aio
import pytest
from support.abuse import join
from support.apache_kafka import Kafka
from support.java import java_process
from support.members import Member
from support.programs import PROGRAMS
from support.rest import Rest, console
from support.secured_server import SERVERS
from support.server import headwater as command
from support.server import headwater_json, shared_server
from support.waiting import until
from support.wire import Connection

SETTINGS = {
    "offsets.topic.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    # The members send no heartbeats while they are examined.
    **{f"group.{kind}.session.timeout.ms": 600_000 for kind in ("consumer", "consumer.max", "share", "share.max")},
}


@pytest.fixture(scope="module", params=SERVERS)
def address(request, tmp_path_factory):
    if request.param == "headwater":
        with shared_server(tmp_path_factory.mktemp("server"), SETTINGS) as server:
            yield server.bootstrap
        return
    kafka = Kafka(tmp_path_factory.mktemp("kafka"), 1)
    kafka.env["KAFKA_SETTINGS"] = "\n".join(f"{name}={value}" for name, value in SETTINGS.items())
    try:
        yield kafka.start()
    finally:
        kafka.run("stop")


@pytest.fixture(scope="module")
def rest(address):
    with console("-b", address) as (url, token):
        yield Rest(url, headers={"Headwater-Token": token} if token else {})


@pytest.fixture
def admin(address):
    with hw.Admin(address) as admin:
        yield admin


@pytest.fixture
def connection(address):
    with Connection(address) as connection:
        yield connection


@pytest.fixture
def name(address, admin, fresh):
    """The name of a group and of its topic. Partition 0 has ten records, of which the third is old, and 1 is empty."""
    name = fresh("types")
    admin.create_topic(name, partitions=2, topic_config={"retention.ms": -1})
    with hw.Producer(address) as producer:
        for offset in range(10):
            producer.produce(name, "word", partition=0, timestamp=1000 if offset == 2 else None)
    return name


@pytest.fixture
def worker(admin, connection, name):
    """A member of a share group that has accepted all records except 2, 8 and 9."""
    configure(admin, name, "share.auto.offset.reset", "earliest")
    member = Member(connection, "share", name, name).join()
    member.accept([0, 1, 3, 4, 5, 6, 7])
    until(lambda: admin.lag(name).total == 3, lambda: admin.lag(name))
    return member


def configure(admin, group, setting, value):
    admin.alter_group_config(group, {setting: value})
    until(lambda: admin.describe_group_config(group)[setting].value == value)


def assert_shown(address, admin, rest, group, kind, *, lag):
    """Checks a group with one member in each interface."""

    async def describe():
        async with hw.aio.Admin(address) as asynchronous:
            return await asynchronous.describe_group(group)

    for described in admin.describe_group(group), asyncio.run(describe()):
        [member] = described.members
        assert (described.group_type, described.state, member.member_type) == (kind, "Stable", kind)
        assert member.epoch == described.epoch > 0
        assert {(group, 0), (group, 1)} <= set(member.assignment)
    for shown in (
        headwater_json("group", "describe", group, "-b", address),
        next(row for row in headwater_json("group", "list", "-b", address) if row["group"] == group),
        rest.get(f"groups/{group}"),
        next(row for row in rest.get("groups")["groups"] if row["id"] == group),
    ):
        assert (shown["type"], shown["state"], shown["lag"], shown["lag_exact"]) == (kind, "Stable", lag, True)
    metrics = rest.send("GET", "/metrics").text.splitlines()
    assert f'kafka_consumergroup_info{{consumergroup="{group}",type="{kind}"}} 1' in metrics
    assert f'kafka_consumergroup_members{{consumergroup="{group}"}} 1' in metrics
    assert any(
        line.startswith(f'kafka_consumergroup_lag_sum{{consumergroup="{group}",topic="{group}"}}') for line in metrics
    )


def findings(address, group, observe="0"):
    report = json.loads(command("doctor", "--json", "--observe", observe, "-b", address, check=False).stdout)
    return {one["kind"]: one["remedy"] for one in report["findings"] if f"group {group} " in one["problem"]}


@pytest.mark.long
def test_a_consumer_group(address, admin, rest, connection, name):
    admin.alter_group_offsets(name, {(name, 0): 4})
    assert admin.describe_group(name).group_type == "classic"
    member = Member(connection, "consumer", name, name).join()
    assert_shown(address, admin, rest, name, "consumer", lag=6)
    assert admin.lag(name)[0].member == member.ids["member_id"]
    assert b"has members" in command("group", "reset", name, "--to", "0", "-y", "-b", address, check=False).stderr
    member.leave()
    command("group", "reset", name, "--to", "earliest", "-y", "-b", address)
    assert admin.lag(name).total == 10
    command("group", "delete", name, "-b", address)
    rest.fails(404, "GET", f"groups/{name}")


@pytest.mark.slow
def test_a_member_that_does_not_give_up_its_partitions(address, admin, connection, name):
    first = Member(connection, "consumer", name, name).join()
    second = Member(connection, "consumer", name, name)
    until(lambda: second.heartbeat() or second.epoch > first.epoch)
    members = admin.describe_group(name).members
    assert sorted((len(one.assignment), len(one.target_assignment)) for one in members) == [(0, 1), (2, 1)]
    assert set(findings(address, name, observe="1")) == {"long_rebalance", "no_commits"}
    first.leave()
    second.leave()


@pytest.mark.usefixtures("worker")
def test_the_lag_of_a_share_group_counts_unfinished_records(address, admin, rest, name):
    assert_shown(address, admin, rest, name, "share", lag=3)
    assert astuple(admin.lag(name)[0]) == (name, 0, 2, 10, 3, None)
    assert admin.list_group_offsets(name, [(name, 0)])[name, 0].offset == 2
    assert rest.get(f"groups/{name}")["lag_seconds"] > 1e9
    text = command("group", "describe", name, "-b", address).stdout.decode()
    assert re.search(rf"START +END +LAG +MEMBERS\n{name} +0 +2 +10 +3 +1\n", text), text


def test_the_offsets_of_a_share_group_change_once_it_is_empty(address, admin, worker, name):
    with pytest.raises(hw.errors.BrokerError, match="NON_EMPTY_GROUP"):
        admin.alter_group_offsets(name, {(name, 0): 0})
    worker.leave()
    command("group", "reset", name, "--to", "0:5", "-y", "-b", address)
    assert astuple(admin.lag(name)[0]) == (name, 0, 5, 10, 5, None)
    admin.alter_group_offsets(name, {(name, 1): 0})
    with pytest.raises(hw.errors.BrokerError, match="whole topics"):
        admin.delete_group_offsets(name, [(name, 0)])
    admin.delete_group_offsets(name, [(name, 0), (name, 1)])
    assert admin.list_group_offsets(name) == {}
    admin.delete_groups(name)
    with pytest.raises(hw.errors.BrokerError, match="GROUP_ID_NOT_FOUND"):
        admin.describe_group(name)


@pytest.mark.long
@pytest.mark.usefixtures("worker")
def test_the_doctor_finds_dead_letters_that_cannot_be_written(address, admin, name):
    def follow_the_remedy():
        until(lambda: "dead_letters" in findings(address, name))
        [remedy] = re.findall("`headwater (.*?)`", findings(address, name)["dead_letters"])
        command(*remedy.split(), "-b", address)
        until(lambda: not findings(address, name))

    configure(admin, name, "errors.deadletterqueue.topic.name", f"dlq.{name}")
    follow_the_remedy()
    admin.alter_topic_config(f"dlq.{name}", {"errors.deadletterqueue.group.enable": "false"})
    follow_the_remedy()


def test_group_settings(address, admin, rest, connection, fresh):
    def changed():
        configs = rest.get(f"groups/{group}/configs")["configs"]
        return {one["name"]: one["value"] for one in configs if one["source"] == "group"}

    group = fresh("settings")
    limit = "share.delivery.count.limit"
    command("config", "alter", "--group", group, "-c", f"{limit}=3", "-b", address)
    until(lambda: changed() == {limit: "3"})
    rows = headwater_json("config", "describe", "--group", group, "-b", address)
    assert (limit, "3", "group") in [(row["name"], row["value"], row["source"]) for row in rows]
    assert astuple(admin.describe_group_config(group)[limit].synonyms[-1]) == (f"group.{limit}", "5", "DEFAULT_CONFIG")
    assert group in str(connection.call("ListConfigResources", 1, resource_types=[32]))
    rest.call("PATCH", f"groups/{group}/configs", {limit: None, "share.auto.offset.reset": "by_duration:PT1H"})
    until(lambda: changed() == {"share.auto.offset.reset": "by_duration:PT1H"})


@pytest.mark.parametrize(
    "setting",
    [
        "share.delivery.count.limit=11",
        "consumer.session.timeout.ms=600001",
        "share.record.lock.duration.ms=999",
        "share.auto.offset.reset=none",
        "share.auto.offset.reset=by_duration:-PT1H",
        "share.isolation.level=committed",
        "errors.deadletterqueue.topic.name=__consumer_offsets",
        "retention.ms=1",
    ],
)
def test_invalid_group_settings(admin, setting):
    with pytest.raises(hw.HeadwaterError, match="INVALID_CONFIG"):
        admin.alter_group_config("invalid", dict([setting.split("=")]))


def test_group_settings_follow_the_bounds_of_the_broker(tmp_path):
    timeout = "share.session.timeout.ms"
    with hw.Broker(tmp_path, config={"group.share.min.session.timeout.ms": 1}) as broker, hw.Admin(broker) as admin:
        with pytest.raises(hw.HeadwaterError, match="must be less than"):
            admin.alter_group_config("g", {timeout: 5000})
        admin.alter_group_config("g", {timeout: 6000})
    with hw.Broker(tmp_path) as broker, hw.Admin(broker) as admin:
        assert astuple(admin.describe_group_config("g")[timeout])[:2] == ("45000", "DYNAMIC_GROUP_CONFIG")


def test_group_settings_count_against_the_budget():
    def fill():
        for number in range(50):
            admin.alter_group_config(f"{number:030000}", {"share.delivery.count.limit": 3})

    with hw.Broker(config={"headwater.memory.bytes": 64 << 20}) as broker, hw.Admin(broker) as admin:
        with pytest.raises(hw.errors.BrokerError, match="POLICY_VIOLATION"):
            fill()
        admin.alter_group_config("0" * 30000, {"share.delivery.count.limit": None})


def test_a_client_that_expects_another_node_must_bootstrap_again(admin, connection):
    cluster = admin.describe_cluster()
    software = {"client_software_name": "wire", "client_software_version": "1"}
    for cluster_id, node_id, expected in [
        (cluster.cluster_id, 1, "NONE"),
        (cluster.cluster_id, 7, "REBOOTSTRAP_REQUIRED"),
        ("other", 1, "REBOOTSTRAP_REQUIRED"),
        (cluster.cluster_id, -1, "INVALID_REQUEST"),
        (None, 1, "INVALID_REQUEST"),
    ]:
        response = connection.call("ApiVersions", 5, cluster_id=cluster_id, node_id=node_id, **software)
        assert response["error_code"] == expected, (cluster_id, node_id)


def test_the_documented_differences_of_heartbeats(admin, connection, name):
    def heartbeat(member, **changes):
        return connection.call("ConsumerGroupHeartbeat", 1, **member.request() | changes)

    is_kafka = "streams.version" in admin.describe_features()
    owner = Member(connection, "consumer", name, name).join()
    waiting = Member(connection, "consumer", name, name)
    joins = [heartbeat(waiting, instance_id="static") for _ in range(2)]
    assert joins[0]["heartbeat_interval_ms"] == (5000 if is_kafka else 200)
    assert joins[1]["error_code"] == ("UNRELEASED_INSTANCE_ID" if is_kafka else "NONE")
    for member in (owner, waiting):
        assert heartbeat(member, member_epoch=-1)["error_code"] == "NONE"
    connection.call_until_ok("JoinGroup", 3, **join(name))
    assert heartbeat(owner)["error_code"] == ("GROUP_ID_NOT_FOUND" if is_kafka else "UNKNOWN_MEMBER_ID")


@pytest.mark.slow
def test_a_streams_group_is_described_on_kafka_and_fails_visibly_here(address, admin, rest, name, tmp_path):
    def has_committed():
        return name in [one.group for one in admin.list_groups()] and len(admin.list_group_offsets(name)) > 1

    program = [str(PROGRAMS / "WordCount.java"), address, name, f"{name}-counts", name, str(tmp_path)]
    with java_process(tmp_path / "log", "-Dgroup.protocol=streams", *program) as application:
        if "streams.version" not in admin.describe_features():
            until(lambda: "UnsupportedVersionException" in application.log.read_text(), application.log.read_text)
            assert "STREAMS group protocol" in application.log.read_text()
            return
        application.until(has_committed)
        assert_shown(address, admin, rest, name, "streams", lag=pytest.approx(0, abs=2))
