"""Data directories of earlier versions: before users (metadata level 1), and before the groups of Kafka 4 (level 2).

Each has the topic `flights` with three records, of which the group `readers` has consumed two.
"""

from __future__ import annotations

import tarfile
from pathlib import Path

import confluent_kafka
import headwater
import pytest
from support import server as servers
from support.members import Member
from support.waiting import until
from support.wire import Connection

pytestmark = pytest.mark.strict_warnings

FEATURE = "headwater.metadata.version"
SOFTWARE = {"client_software_name": "wire", "client_software_version": "1"}
KEEP_OFFSETS = {"offsets.retention.minutes": 2**31 - 1}


@pytest.fixture
def old_data(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    level = getattr(request, "param", 1)
    with tarfile.open(Path(__file__).parent / "data" / f"metadata-level-{level}.tar.gz") as archive:
        for member in filter(tarfile.TarInfo.isfile, archive):
            (tmp_path / member.name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / member.name).write_bytes(archive.extractfile(member).read())
    return tmp_path / "data"


def test_it_opens_and_gets_users_only_after_the_upgrade(old_data: Path) -> None:
    with headwater.Broker(old_data, config=KEEP_OFFSETS) as broker, headwater.Admin(broker) as admin:
        assert [record.value for record in broker.topics["flights"].head(5)] == [b"one", b"two", b"three"]
        with headwater.Consumer(broker, "flights", group="readers") as consumer:
            assert next(iter(consumer)).value == b"three"
        with pytest.raises(headwater.HeadwaterError, match="headwater cluster upgrade"):
            admin.set_scram_credentials("alice", "secret")
        servers.headwater("cluster", "upgrade", "--dry-run", "-b", broker.bootstrap_servers)
        assert admin.describe_features()[FEATURE].level == 1
        servers.headwater("cluster", "upgrade", "-b", broker.bootstrap_servers)
        admin.set_scram_credentials("alice", "secret")
    with headwater.Broker(old_data) as broker, headwater.Admin(broker) as admin:
        assert admin.describe_features()[FEATURE].level == 5
        assert list(admin.describe_scram_credentials()) == ["alice"]


def test_securing_it_does_not_lock_the_administrator_out(old_data: Path) -> None:
    with headwater.Broker(old_data, secure=True) as broker:
        flights = headwater.Topic("flights", broker.bootstrap_servers, config=broker.client_settings())
        assert len(flights.head(5)) == 3


@pytest.mark.parametrize("old_data", [2], indirect=True)
def test_new_groups_name_the_upgrade_and_work_after_it(old_data: Path) -> None:
    def first_message() -> confluent_kafka.Message:
        settings = {"bootstrap.servers": server.bootstrap, "group.id": "readers", "group.protocol": "consumer"}
        with confluent_kafka.Consumer(settings) as consumer:
            consumer.subscribe(["flights"])
            return consumer.poll(90)

    settings = [f"{name}={value}" for name, value in KEEP_OFFSETS.items()]
    with (
        servers.Server(old_data, *settings) as server,
        servers.Server(old_data.with_name("second"), join=server.bootstrap),
        headwater.Admin(server.bootstrap) as admin,
        Connection(server.bootstrap) as connection,
    ):
        members = [Member(connection, kind, kind, "flights") for kind in ("consumer", "share")]
        for member in members:
            response = connection.call(f"{member.kind.title()}GroupHeartbeat", 1, **member.request())
            assert response["error_code"] == "UNSUPPORTED_VERSION"
            assert "headwater cluster upgrade" in response["error_message"]
        assert "headwater cluster upgrade" in str(first_message().error())
        until(lambda: "headwater cluster upgrade" in "".join(server.log), "no warning")
        with pytest.raises(headwater.HeadwaterError, match="headwater cluster upgrade"):
            admin.alter_group_config("share", {"share.auto.offset.reset": "earliest"})
        assert not admin.describe_features()["share.version"].level
        assert admin.lag("readers").total == 1
        assert admin.list_group_offsets("missing") == {}

        servers.headwater("cluster", "upgrade", "-b", server.bootstrap)
        until(lambda: "share.version" in str(connection.call("ApiVersions", 3, **SOFTWARE)["finalized_features"]))
        assert first_message().value() == b"three"
        for member in members:
            member.join()
            assert admin.describe_group(member.kind).group_type == member.kind


@pytest.mark.parametrize("old_data", [2], indirect=True)
def test_a_clone_names_the_upgrade_and_works_after_it(old_data: Path) -> None:
    with headwater.Broker(old_data) as broker:
        with pytest.raises(headwater.HeadwaterError, match="headwater cluster upgrade"):
            headwater.copies.clone("flights", broker, source=broker, prefix="new.")
        servers.headwater("cluster", "upgrade", "-b", broker.bootstrap_servers)
        assert headwater.copies.clone("flights", broker, source=broker, prefix="new.").records == 3


@pytest.mark.parametrize("old_data", [2], indirect=True)
def test_retention_groups_name_the_upgrade_and_work_after_it(old_data: Path) -> None:
    with headwater.Broker(old_data) as broker, headwater.Admin(broker) as admin:
        changes = [
            lambda: admin.create_topic("new", topic_config={"retention.groups": "lake"}),
            lambda: admin.alter_topic_config("flights", {"retention.groups": "lake"}),
            lambda: admin.alter_broker_config({"log.retention.groups": "lake"}),
        ]
        for change in changes:
            with pytest.raises(headwater.HeadwaterError, match="headwater cluster upgrade"):
                change()
        servers.headwater("cluster", "upgrade", "-b", broker.bootstrap_servers)
        for change in changes:
            change()
