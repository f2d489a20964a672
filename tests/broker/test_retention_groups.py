"""`retention.groups` as users and operators see it. The simulated cluster in Rust tests when records are deleted."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.request import urlopen

import headwater as hw
import pytest
from support.browser import launch, open_console
from support.rest import Rest
from support.server import Server, headwater, headwater_json
from support.waiting import SECONDS_MAX, until

DAY_MS = 86_400_000
SETTING = "retention.groups"
DEFAULT = "log.retention.groups"


def groups_of(admin: hw.Admin, topic: str) -> str | None:
    return admin.describe_topic_config(topic)[SETTING].value


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    """Has a topic `orders` with an expired record, which waits for the group `lake`."""
    with Server(tmp_path, "log.retention.check.interval.ms=100") as server, hw.Admin(server.bootstrap) as admin:
        admin.create_topic("orders", partitions=1, topic_config={SETTING: "lake", "retention.ms": 7 * DAY_MS})
        admin.alter_group_offsets("lake", {("orders", 0): 0})
        warning = "may delete them as soon as the groups in `retention.groups` have read them"
        with pytest.warns(match=warning), hw.Producer(server.bootstrap) as producer:
            producer.produce("orders", "old", timestamp=int(time.time() * 1000) - 30 * DAY_MS)
        size = Rest(server.http_url).get("topics/orders")["partitions"][0]["bytes"]
        until(lambda: holds(server) == [{"group": "lake", "bytes": size}])
        yield server


def holds(server: Server) -> list[dict[str, object]]:
    return Rest(server.http_url).get("topics/orders")["retention_holds"]


def findings(server: Server) -> dict[str, str]:
    report = json.loads(headwater("doctor", "--json", "--observe", "0", "-b", server.bootstrap, check=False).stdout)
    return {one["kind"]: f"{one['problem']}; {one['remedy']}" for one in report["findings"]}


def test_operators_see_which_group_holds_how_much_and_release_it(server: Server) -> None:
    [hold] = holds(server)
    summary = f"group `lake` holds {hold['bytes']} bytes of expired records"
    described = headwater("topic", "describe", "orders", "-b", server.bootstrap).stdout.decode()
    assert f"{summary}; to release them" in described
    assert headwater_json("topic", "describe", "orders", "-b", server.bootstrap)[0]["retention_holds"] == [hold]
    found = findings(server)
    assert found["retention_held"].startswith(f"{summary} in orders; to release them")
    assert "behind_retention" not in found
    with urlopen(f"{server.http_url}/metrics", timeout=SECONDS_MAX) as response:
        metric = f'headwater_retention_held_bytes{{topic="orders",partition="0",group="lake"}} {hold["bytes"]}\n'
        assert metric in response.read().decode()

    headwater("config", "alter", "--topic", "orders", "-c", f"{SETTING}=", "-b", server.bootstrap)
    with hw.Admin(server.bootstrap) as admin:
        until(lambda: list(admin.list_offsets([("orders", 0)], at="earliest").values()) == [1])
    until(lambda: holds(server) == [])
    assert "retention_held" not in findings(server)


def test_a_consumer_releases_what_it_has_read(server: Server) -> None:
    with hw.Consumer(server.bootstrap, "orders", group="lake") as consumer:
        assert next(iter(consumer)).value == b"old"
        consumer.commit()
    until(lambda: Rest(server.http_url).get("topics/orders")["partitions"][0]["bytes"] == 0)


@pytest.mark.external
@pytest.mark.slow
def test_the_console_names_the_group(server: Server) -> None:
    with launch() as chromium, open_console(chromium, server.http_url) as console:
        console.go("topics/orders")
        console.shows(f"Group lake holds {holds(server)[0]['bytes']} B of expired records")
        console.check_accessibility()


def test_the_default_skips_internal_topics_and_is_the_start_of_append_and_subtract() -> None:
    with hw.Broker() as broker, hw.Admin(broker) as admin:
        admin.alter_broker_config({DEFAULT: "backup"})
        for topic in ("orders", "clicks", "_connect-shop.position"):
            admin.create_topic(topic)
        assert groups_of(admin, "orders") == "backup"
        assert groups_of(admin, "_connect-shop.position") == ""
        admin.alter_topic_config("orders", append={SETTING: "lake"})
        assert groups_of(admin, "orders") == "backup,lake"
        admin.alter_topic_config("clicks", subtract={SETTING: "backup"})
        assert groups_of(admin, "clicks") == ""

        with pytest.raises(hw.HeadwaterError, match="can only be set for all brokers"):
            admin.alter_broker_config({DEFAULT: "lake"}, node=1)
        for value in (",".join(map(str, range(33))), "g" * 256):
            with pytest.raises(hw.HeadwaterError, match="up to 32 group ids"):
                admin.alter_topic_config("orders", {SETTING: value})


def test_clones_and_restores_leave_the_setting_out(tmp_path: Path) -> None:
    def left_out(warnings: tuple[str, ...]) -> set[str]:
        return set(re.findall(r"`(\S+)` is not copied", " ".join(warnings)))

    with hw.Broker() as source, hw.Broker() as target, hw.Admin(source) as admin, hw.Admin(target) as target_admin:
        admin.alter_broker_config({DEFAULT: "backup"})
        admin.create_topic("orders", topic_config={SETTING: "lake"})
        hw.copies.backup(source, tmp_path, progress=False)

        restored = hw.copies.restore(tmp_path, target, progress=False)
        assert left_out(restored.warnings) == {f"{SETTING}=lake", f"{DEFAULT}=backup"}
        cloned = hw.copies.clone("orders", target, source=source, prefix="clone.", progress=False)
        assert left_out(cloned.warnings) == {f"{SETTING}=lake"}
        assert groups_of(target_admin, "orders") == groups_of(target_admin, "clone.orders") == ""

        own = {SETTING: "mine"}
        cloned = hw.copies.clone("orders", target, source=source, prefix="own.", topic_config=own, progress=False)
        assert left_out(cloned.warnings) == set()
        assert groups_of(target_admin, "own.orders") == "mine"
