"""The console's pages for groups with the consumer protocol and for share groups."""

from __future__ import annotations

import headwater
import pytest
from playwright.sync_api import expect
from support.browser import launch, open_console
from support.members import Member
from support.server import QUICK_GROUPS, Server
from support.waiting import until
from support.wire import Connection


@pytest.fixture(scope="module")
def chromium():
    with launch() as browser:
        yield browser


def test_consumer_and_share_groups(chromium, tmp_path):
    settings = QUICK_GROUPS | {f"group.{kind}.session.timeout.ms": 600_000 for kind in ("consumer", "share")}
    with (
        Server(tmp_path, *(f"{name}={value}" for name, value in settings.items())) as server,
        headwater.Admin(server.bootstrap) as admin,
        Connection(server.bootstrap) as connection,
        open_console(chromium, server.http_url) as console,
    ):
        admin.create_topic("jobs", partitions=2)
        with headwater.Producer(server.bootstrap) as producer:
            for _ in range(5):
                producer.produce("jobs", "job", partition=0)
        admin.alter_group_config("workers", {"share.auto.offset.reset": "earliest"})
        worker = Member(connection, "share", "workers", "jobs").join()
        worker.accept([0, 2, 3])
        Member(connection, "consumer", "readers", "jobs").join()
        Member(connection, "consumer", "readers", "jobs").heartbeat()

        console.go("groups")
        expect(console.column(3)).to_have_text(["consumer", "share"])
        console.go("groups/readers/members")
        console.shows("Reconciling")
        expect(console.column(6)).to_contain_text(["jobs", "jobs"])
        console.go("groups/workers")
        console.shows("Finished before")
        expect(console.figure("Lag in records")).to_have_text("2")
        with headwater.ShareConsumer(server.bootstrap, "jobs", group="workers") as queue:
            queue.reject(queue.poll())
        console.shows("The group has given up 1 record: 1 dropped.")
        console.check_accessibility()

        worker.leave()
        for button in ("Reset offsets", "Preview", "Apply"):
            console.click(button)
        expect(console.figure("Lag in records")).to_have_text("5")

        console.go("groups/workers/settings")
        console.submit("Edit share.delivery.count.limit", {"Value": "3"}, "Save")
        until(lambda: admin.describe_group_config("workers")["share.delivery.count.limit"].value == "3")
        expect(console.top).not_to_contain_text("consumer.session.timeout.ms")
