"""A data directory of the version before users, ACLs and quotas.

It has the topic `flights` with three records, of which the group `readers` has consumed two.
"""

from __future__ import annotations

import tarfile
from pathlib import Path

import headwater
import pytest
import server as servers

FEATURE = "headwater.metadata.version"
KEEP_OFFSETS = {"offsets.retention.minutes": 2**31 - 1}


@pytest.fixture
def old_data(tmp_path: Path) -> Path:
    with tarfile.open(Path(__file__).parent / "data" / "metadata-level-1.tar.gz") as archive:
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
        assert admin.describe_features()[FEATURE].level == 3
        assert list(admin.describe_scram_credentials()) == ["alice"]


def test_securing_it_does_not_lock_the_administrator_out(old_data: Path) -> None:
    with headwater.Broker(old_data, secure=True) as broker:
        flights = headwater.Topic("flights", broker.bootstrap_servers, config=broker.client_settings())
        assert len(flights.head(5)) == 3
