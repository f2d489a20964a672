"""Clones, mirrors and promotions from Python and the command line. The simulation of the copier covers faults."""

from __future__ import annotations

import json
import shutil
import signal
import subprocess
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import headwater
import pytest
from headwater import Admin, Broker, copies
from headwater.types import Acl
from support.server import HEADWATER
from support.server import headwater as command
from support.waiting import until

pytestmark = pytest.mark.strict_warnings

SMALL = {"offsets.topic.num.partitions": 1, "group.initial.rebalance.delay.ms": 0}


@pytest.fixture
def source() -> Iterator[Broker]:
    with Broker(config=SMALL) as broker:
        write(broker, 10)
        yield broker


@pytest.fixture
def target() -> Iterator[Broker]:
    with Broker(config=SMALL) as broker:
        yield broker


def write(broker: Broker, count: int, topic: str = "orders", **fields: Any) -> None:
    """Writes one batch."""
    with headwater.Producer(broker, linger_ms=10_000, compression_type="zstd") as producer:
        for number in range(count):
            producer.produce(topic, f"value {number}", key=str(number), headers={"a": None}, partition=0, **fields)


def read(broker: Broker, topic: str = "orders") -> list[tuple[Any, ...]]:
    records = headwater.Topic(topic, broker).head(1000)
    return [(one.offset, one.timestamp, one.key, one.value, one.headers) for one in records]


def consume(broker: Broker, topic: str = "orders") -> int:
    with headwater.Consumer(broker, [topic], group_id="billing", auto_offset_reset="earliest") as consumer:
        return consumer.poll(timeout=60, max_records=1)[0].offset


def setting(broker: Broker, name: str, topic: str = "orders") -> str | None:
    return Admin(broker).describe_topic_config(topic)[name].value


def test_a_clone_is_exact_and_writable_and_leaves_the_source_alone(source: Broker, target: Broker) -> None:
    Admin(source).alter_topic_config("orders", {"message.timestamp.type": "LogAppendTime"})
    write(source, 5)
    done = headwater.copies.clone("orders", target, source=source)
    assert (done.state, done.records, done.lag, done.warnings) == ("stopped", 15, 0, ())
    assert read(target) == read(source)
    assert setting(target, "message.timestamp.type") == "LogAppendTime"
    write(target, 10)
    assert (len(read(source)), len(read(target))) == (15, 25)
    assert list(Admin(source).list_topics()) == ["orders"]
    assert "already a writable copy" in headwater.copies.clone("orders", target, source=source).warnings[0]
    assert "orders" in done._repr_html_()


def test_a_start_inside_a_batch_under_another_name_in_the_same_cluster(source: Broker) -> None:
    Admin(source).alter_group_offsets("early", {("orders", 0): 2})
    for _ in range(2):
        done = headwater.copies.clone("*", source, source=source, prefix="test.", start=-3, groups="*", read_only=True)
    assert [one.topic for one in done.topics] == ["test.orders"]
    assert read(source, "test.orders") == read(source)[7:]
    assert "skips them" in done.warnings[0]


def test_one_line_gives_a_broker_with_the_records_of_one_day(source: Broker, target: Broker) -> None:
    day = datetime.now(UTC) - timedelta(days=9)
    Admin(source).create_topic("old", topic_config={"retention.ms": -1})
    for days in (-1, 0, 1):
        write(source, 2, "old", timestamp=day + timedelta(days=days, hours=1))
    with headwater.copies.cloned_broker("old", source=source, start=day, end=day + timedelta(days=1)) as broker:
        assert read(broker, "old") == read(source, "old")[2:4]
    limits = {"retention.ms": 86_400_000, "retention.bytes": 1}
    warnings = headwater.copies.clone("old", target, source=source, topic_config=limits).warnings
    assert "will delete copied records of old-0" in warnings[0]
    assert '`topic_config={"retention.bytes": -1}`' in warnings[1]


def test_a_mirror_copies_changed_settings_and_keeps_chosen_ones(source: Broker, target: Broker) -> None:
    Admin(source).alter_topic_config("orders", {"min.insync.replicas": 2, "segment.ms": 60_000})
    first = headwater.copies.Mirror("orders", target, source=source, topic_config={"retention.ms": -1}).catch_up()
    assert "fewer replicas" in first.warnings[0]
    Admin(target).alter_topic_config("orders", {"segment.ms": 70_000})
    with headwater.copies.Mirror("orders", target, source=source) as mirror:
        Admin(source).alter_topic_config(
            "orders", {"retention.ms": 10**9, "cleanup.policy": "compact", "delete.retention.ms": 10**6}
        )
        assert mirror.catch_up().state == "running"
        names = ("retention.ms", "cleanup.policy", "segment.ms")
        assert [setting(target, name) for name in names] == ["-1", "compact", "70000"]
        with pytest.raises(headwater.errors.BrokerError, match="a clone would end"):
            headwater.copies.clone("orders", target, source=source)
    assert mirror.progress.topics[0].state == "mirroring"


def test_consumers_move_to_the_mirror_and_back(source: Broker, target: Broker) -> None:
    assert consume(source) == 0
    for offset, (old, new) in enumerate([(source, target), (target, source)], 1):
        with headwater.copies.Mirror("orders", new, source=old, groups="bill*") as mirror:
            mirror.catch_up()
            assert copies.promote("orders", new, source=old).groups == ("billing",)
        assert consume(new) == offset
    assert copies.mirror_status("*", target)["orders"].state == "read_only"
    assert copies.unlock("orders", target) == ["orders"]
    write(target, 1)


@pytest.mark.parametrize("moves_first", [False, True])
def test_a_group_repeats_nothing_on_the_way_back(source: Broker, target: Broker, moves_first: bool) -> None:
    consume(source)
    headwater.copies.Mirror("*", target, source=source, groups="*").catch_up()
    copies.promote("*", target, source=source)
    write(target, 5, "new")
    consume(target, "new")
    headwater.copies.Mirror("*", source, source=target, groups="*").catch_up()
    broker, topic = (source, "orders") if moves_first else (target, "new")
    assert consume(broker, topic) == 1
    copies.promote("*", source, source=target)
    assert consume(source, topic) == 2


def test_a_promotion_keeps_the_commits_of_a_consumer_that_is_no_member(source: Broker, target: Broker) -> None:
    consume(source)
    headwater.copies.Mirror("orders", target, source=source, groups="*").catch_up()
    with headwater.Consumer(target, group_id="billing") as consumer:
        consumer.assign([("orders", 0)])
        assert consumer.poll(timeout=60, max_records=1)[0].offset == 1
    assert "has been used in the target" in str(copies.promote("orders", target, source=source).warnings)
    assert consume(target) == 2


def test_a_promotion_keeps_a_group_at_the_chosen_start(source: Broker, target: Broker) -> None:
    consume(source)
    headwater.copies.Mirror("orders", target, source=source, groups="*", start=4).catch_up()
    assert "higher offsets" not in str(copies.promote("orders", target, source=source).warnings)
    assert [one.offset for one in Admin(target).list_group_offsets("billing").values() if one] == [4]


def test_a_partial_switch_is_reported_and_not_reversed(source: Broker, target: Broker) -> None:
    headwater.copies.Mirror("*", target, source=source, start=4).catch_up()
    write(source, 1, "late")
    assert "`late` has no mirror" in copies.promote("*", target, source=source).warnings[0]
    with pytest.raises(headwater.errors.BrokerError, match="orders-0 before offset 4 were never copied"):
        headwater.copies.Mirror("*", source, source=target).catch_up()


def test_a_group_that_had_members_in_the_target_is_left_alone(source: Broker, target: Broker) -> None:
    mirror = headwater.copies.Mirror("orders", target, source=source, groups="billing")
    assert "found no offsets" in mirror.catch_up().warnings[0]
    with headwater.Consumer(target, ["orders"], group_id="billing", auto_offset_reset="earliest") as consumer:
        consumer.poll(timeout=60, max_records=1)
    Admin(source).alter_group_offsets("billing", {("orders", 0): 9})
    assert "has been used in the target" in mirror.catch_up().warnings[0]
    assert [one.offset for one in Admin(target).list_group_offsets("billing").values() if one] == [1]


def test_a_queue_continues_in_the_target_and_is_not_rewound(source: Broker, target: Broker) -> None:
    def work(broker: Broker) -> int:
        with headwater.ShareConsumer(broker, "orders", group="packers") as worker:
            [record] = worker.poll(timeout=60)
            worker.accept(record)
            return record.offset

    assert work(source) == 0
    mirror = headwater.copies.Mirror("orders", target, source=source, groups="*")
    assert "`packers` gets all records after its start offsets" in mirror.catch_up().warnings[0]
    assert work(target) == 1
    assert "`packers` has higher offsets" in str(copies.promote("orders", target, source=source).warnings)
    assert work(target) == 2


@pytest.mark.long
def test_a_truncated_source_stays_stopped_until_it_is_copied_again(target: Broker, tmp_path: Path) -> None:
    with Broker(tmp_path / "new") as source:
        write(source, 3)
    shutil.copytree(tmp_path / "new", tmp_path / "old")
    with Broker(tmp_path / "new") as source:
        write(source, 3)
        headwater.copies.Mirror("orders", target, source=source).catch_up()
    with Broker(tmp_path / "old") as source:
        for _ in range(2):
            with pytest.raises(
                headwater.errors.OffsetError, match=r"orders-0: the source was truncated.* offsets 3 to 5"
            ):
                headwater.copies.Mirror("orders", target, source=source, on_data_loss="warn").catch_up()
            write(source, 3)
        shown = command("mirror", "status", "-b", str(target.bootstrap_servers), check=False)
        assert (shown.returncode, b"`--recopy`" in shown.stdout) == (3, True)
        headwater.copies.Mirror("orders", target, source=source, recopy=True).catch_up()
        assert read(target) == read(source)


def test_permission_to_read_is_enough_and_no_credentials_are_stored(tmp_path: Path) -> None:
    with Broker(secure=True, config=SMALL) as source, Broker(tmp_path) as target:
        write(source, 3)
        Admin(source).set_scram_credentials("reader", "hunter2-secret")
        Admin(source).create_acls(Acl("reader", "read", "topic", "orders"))
        login = source.client_settings("reader", "hunter2-secret")
        address = str(source.bootstrap_servers)
        done = headwater.copies.clone("orders", target, source=address, source_config=login, groups="billing")
        assert (read(target), setting(target, "retention.ms")) == (read(source), "-1")
        for denied in ("DescribeConfigs", "Describe on the group"):
            assert denied in str(done.warnings)
        with pytest.raises(headwater.errors.AuthorizationError, match="source"):
            headwater.copies.clone("secret", target, source=address, source_config=login)
    assert not any(b"hunter2" in file.read_bytes() for file in tmp_path.rglob("*") if file.is_file())


def test_mistakes_are_explained(source: Broker, target: Broker) -> None:
    mistakes: dict[str, dict[str, Any]] = {
        "no topic `order`": {"topics": "order"},
        "internal topics": {"topics": "_schemas"},
        "no topic is selected": {"topics": ".*"},
        "not selected": {"rename": {"other": "new"}},
        "bytes per second": {"throttle": "fast"},
        "`groups` expects a name": {"groups": True},
        "INVALID_CONFIG": {"topic_config": {"retention": 1}},
        "before the start 11": {"start": 11, "prefix": "late."},
        "(?s)exists.*`prefix` or `rename`": {"cluster": source},
    }
    for message, arguments in mistakes.items():
        with pytest.raises(headwater.HeadwaterError, match=message):
            headwater.copies.clone(**{"topics": "orders", "cluster": target, "source": source, **arguments})
    headwater.copies.Mirror("orders", target, source=source).catch_up()
    with pytest.raises(headwater.errors.MisuseError, match="either `source` or `force=True`"):
        copies.promote("orders", target)
    with pytest.raises(headwater.errors.BrokerError, match="check the address of the source"):
        copies.promote("orders", target, source=target)
    with pytest.raises(headwater.errors.MisuseError, match="no mirror `orders`"):
        copies.promote("orders", source, force=True)


def test_ctrl_c_ends_a_clone_and_the_same_command_continues(source: Broker, target: Broker) -> None:
    write(source, 5)
    arguments = ["clone", "orders", "--source", str(source.bootstrap_servers), "-b", str(target.bootstrap_servers)]
    with subprocess.Popen([*HEADWATER, *arguments, "--throttle", "1"]) as process:
        try:
            until(lambda: [one.lag for one in copies.mirror_status("*", target).values()] == [5])
        finally:
            process.send_signal(signal.SIGINT)
    assert process.returncode == 130
    done = json.loads(command(*arguments, "--json").stdout)
    assert (done["records"], done["warnings"], done["topics"][0]["state"]) == (5, [], "promoted")
    assert read(target) == read(source)


@pytest.mark.parametrize("prefixes", [("", ""), ("east.", "west.")])
def test_sites_that_mirror_each_other_make_no_copies_of_copies(
    source: Broker, target: Broker, prefixes: tuple[str, str]
) -> None:
    write(target, 1, "returns")
    for _ in range(2):
        headwater.copies.Mirror("*", target, source=source, prefix=prefixes[0]).catch_up()
        done = headwater.copies.Mirror("*", source, source=target, prefix=prefixes[1]).catch_up()
    assert sorted(Admin(source).list_topics()) == ["_schemas", "orders", f"{prefixes[1]}returns"]
    assert "in a circle" in done.warnings[0]


def test_a_planned_promotion_names_the_topics_that_have_no_mirror(source: Broker, target: Broker) -> None:
    headwater.copies.Mirror("orders*", target, source=source).catch_up()
    for topic in ("orders-new", "unrelated"):
        write(source, 1, topic)
    (warning,) = copies.promote("orders*", target, source=source).warnings
    assert "`orders-new` has no mirror" in warning


@pytest.mark.long
def test_a_mirror_waits_for_permission_and_copies_the_other_topics(target: Broker) -> None:
    with Broker(secure=True, config=SMALL) as source, Admin(source) as admin:
        write(source, 3)
        admin.set_scram_credentials("reader", "hunter2-secret")
        admin.create_acls(Acl("reader", "read", "topic", "orders"))
        admin.create_acls(Acl("reader", "describe", "topic", "secret"))
        login = source.client_settings("reader", "hunter2-secret")
        address = str(source.bootstrap_servers)
        with headwater.copies.Mirror("*", target, source=address, source_config=login) as mirror:
            mirror.catch_up()
            write(source, 2, "secret")
            until(lambda: "denies reading `secret`" in str(mirror.progress.blocked_by))
            write(source, 1)
            until(lambda: read(target) == read(source))
            with pytest.raises(headwater.errors.AuthorizationError):
                headwater.copies.clone("secret", target, source=address, source_config=login, prefix="once.")
            admin.create_acls(Acl("reader", "read", "topic", "secret"))
            mirror.catch_up()
            assert (read(target, "secret"), mirror.progress.blocked_by) == (read(source, "secret"), None)
