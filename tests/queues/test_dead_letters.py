"""The defaults of a new queue, and how an operator sees and repairs what it has given up."""

from __future__ import annotations

import json
import time
from urllib.request import urlopen

import headwater as hw
import pytest
from support.members import Member
from support.server import QUICK_GROUPS, Server
from support.server import headwater as command
from support.waiting import until
from support.wire import Connection

pytestmark = pytest.mark.filterwarnings("error::RuntimeWarning")

BACKOFF = "headwater.retry.backoff.ms"
TOPIC = "errors.deadletterqueue.topic.name"


def add(cluster, *values):
    with hw.Producer(cluster) as producer:
        producer.produce_many("tasks", values, partition=0)


def test_records_that_were_given_up_are_reported_until_they_are_sent_back(tmp_path):
    with Server(tmp_path, "offsets.topic.num.partitions=1") as server, hw.Admin(server.bootstrap) as admin:

        def run(*arguments):
            return command(*arguments, "-b", server.bootstrap, check=False).stdout.decode()

        def get(path):
            with urlopen(server.http_url + path) as response:
                return response.read().decode()

        add(server.bootstrap, "bad")
        admin.alter_group_config("careless", {TOPIC: ""})
        for group in ("careless", "workers"):
            with hw.ShareConsumer(server.bootstrap, "tasks", group=group) as queue:
                assert queue.reject(queue.poll())
        until(lambda: admin.lag("workers").given_up == hw.types.GivenUpCounts(dead_letters=1, dropped=0, removed=0))
        assert "given up: 1 in the dead-letter topic\n" in run("group", "describe", "workers")
        assert json.loads(get("/api/v1/groups/careless"))["given_up"]["dropped"] == 1
        assert 'given_up_records{consumergroup="workers",outcome="dead_letter"} 1' in get("/metrics")
        assert "headwater group redrive workers" in run("doctor", "--observe", "0s", "--json")

        assert run("group", "redrive", "workers") == "sent 1 record back to group workers\n"
        assert run("consume", "tasks", "--share-group", "workers", "-n", "1") == "bad\n"
        assert run("consume", "tasks") == "bad\n"
        report = run("doctor", "--observe", "0s", "--json")
        assert "workers" not in report
        assert "careless has given up 1 record: 1 dropped" in report
        with pytest.raises(hw.errors.MisuseError, match="has no dead-letter topic"):
            admin.redrive("careless")
        run("config", "alter", "--topic", "dlq.workers", "-c", "cleanup.policy=compact")
        assert "dlq.workers is compacted" in run("doctor", "--observe", "0s", "--json")


def test_only_the_first_member_of_a_group_sets_its_defaults():
    config = {**QUICK_GROUPS, "errors.deadletterqueue.topic.name.prefix": "dead-"}
    with hw.Broker(config=config) as broker, hw.Admin(broker) as admin:

        def configs_after_a_poll(group):
            with hw.ShareConsumer(broker, "tasks", group=group) as queue:
                queue.accept(queue.poll())
            return [admin.describe_group_config(group)[name].value for name in (BACKOFF, TOPIC)]

        add(broker, "a", "b")
        assert configs_after_a_poll("mail/eu") == ["1000", "dead-mail-eu"]
        admin.alter_group_config("foreign", {"share.auto.offset.reset": "earliest"})
        with Connection(broker.bootstrap_servers) as connection:
            Member(connection, "share", "foreign", "tasks").join().leave()
        assert configs_after_a_poll("foreign") == ["0", ""]

        with hw.Broker(config=QUICK_GROUPS) as target, hw.Admin(target) as target_admin:
            hw.copies.clone("tasks", target, source=broker, groups="mail/eu")
            with hw.ShareConsumer(target, "tasks", group="mail/eu") as queue:
                queue.reject(queue.poll())
            until(lambda: target_admin.lag("mail/eu").given_up.dead_letters == 1)


@pytest.mark.parametrize("has_copy", ["true", "false"])
def test_a_letter_does_not_bring_back_another_record_at_its_offset(has_copy):
    with hw.Broker(config=QUICK_GROUPS) as broker, hw.Admin(broker) as admin:
        admin.alter_group_config("workers", {"errors.deadletterqueue.copy.record.enable": has_copy})
        add(broker, "old")
        with hw.ShareConsumer(broker, "tasks", group="workers") as queue:
            queue.reject(queue.poll())
        until(lambda: admin.lag("workers").total == 0)
        admin.delete_topics("tasks")
        add(broker, "new")
        with hw.ShareConsumer(broker, "tasks", group="workers") as queue:
            queue.accept(queue.poll())
        assert admin.redrive("workers") == hw.types.RedriveResult(records=0, missing=1, remaining=0)


@pytest.mark.parametrize(
    ("operations", "reason"),
    [(["read"], "may not change the configs"), (["read", "alter-configs"], "cannot create topic dlq.workers")],
)
def test_a_worker_without_permissions_warns_once_and_still_backs_off(operations, reason):
    with hw.Broker(secure=True, config=QUICK_GROUPS) as broker, hw.Admin(broker) as admin:
        add(broker, "a")
        admin.set_scram_credentials("ann", "secret")
        admin.create_acls([hw.types.Acl("ann", "read", "topic", "tasks")])
        admin.create_acls([hw.types.Acl("ann", operation, "group", "workers") for operation in operations])
        admin.alter_group_config("workers", {"share.auto.offset.reset": "earliest"})
        settings = {**broker.client_settings("ann", "secret"), "auto_offset_reset": "latest"}
        with hw.ShareConsumer(broker.bootstrap_servers, "tasks", group="workers", **settings) as queue:
            with pytest.warns(RuntimeWarning, match=reason):
                records = queue.poll()
            began = time.monotonic()
            assert queue.release(records)
            assert queue.poll()[0].delivery_count == 2
            assert time.monotonic() - began > 0.9


def test_the_permissions_of_the_guide_are_enough_for_an_existing_dead_letter_topic():
    with hw.Broker(secure=True, config=QUICK_GROUPS) as broker, hw.Admin(broker) as admin:
        add(broker, "a")
        admin.create_topic("dlq.workers", topic_config={"errors.deadletterqueue.group.enable": "true"})
        admin.set_scram_credentials("ann", "secret")
        admin.create_acls(
            [hw.types.Acl("ann", "read", "topic", "tasks"), hw.types.Acl("ann", "create", "topic", "dlq.workers")]
        )
        admin.create_acls([hw.types.Acl("ann", what, "group", "workers") for what in ("read", "alter-configs")])
        settings = broker.client_settings("ann", "secret")
        with hw.ShareConsumer(broker.bootstrap_servers, "tasks", group="workers", **settings) as queue:
            queue.reject(queue.poll())
        until(lambda: admin.lag("workers").given_up.dead_letters == 1)


def test_a_redrive_needs_the_permission_to_read_in_the_group():
    with hw.Broker(secure=True, config=QUICK_GROUPS) as broker, hw.Admin(broker) as admin:
        add(broker, "a")
        with hw.ShareConsumer(broker, "tasks", group="workers") as queue:
            queue.reject(queue.poll())
        until(lambda: admin.lag("workers").total == 0)
        admin.set_scram_credentials("ann", "secret")
        admin.create_acls([hw.types.Acl("ann", "read", "topic", name) for name in ("tasks", "dlq.workers")])
        admin.create_acls([hw.types.Acl("ann", what, "group", "workers") for what in ("describe", "describe-configs")])
        with hw.Admin(broker.bootstrap_servers, **broker.client_settings("ann", "secret")) as ann:
            with pytest.raises(hw.errors.AuthorizationError, match="tasks-0 in group workers"):
                ann.redrive("workers")
            admin.create_acls([hw.types.Acl("ann", "read", "group", "workers")])
            assert ann.redrive("workers").records == 1
