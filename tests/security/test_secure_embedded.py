"""`Broker(secure=True)` and `Cluster(secure=True)`."""

from __future__ import annotations

import stat
from pathlib import Path

import headwater
import pytest
from headwater._process.platforms import IS_WINDOWS
from support import server as servers

pytestmark = pytest.mark.strict_warnings


def test_the_address_needs_a_login_and_the_object_does_not() -> None:
    with headwater.Broker(secure=True) as broker:
        address = broker.bootstrap_servers
        with headwater.Admin(broker) as owner:
            owner.create_topic("t")
            owner.set_scram_credentials("alice", "secret")
        with (
            pytest.raises(headwater.errors.AuthenticationError, match="uses TLS"),
            headwater.Admin(address) as stranger,
        ):
            stranger.list_topics()
        with headwater.Admin(address, **broker.client_settings("alice", "secret")) as alice:
            assert alice.list_topics() == []
        assert servers.headwater_json("topic", "list", "-F", broker.client_config_file)[0]["name"] == "t"


def test_a_restart_keeps_the_secrets_and_a_changed_password(tmp_path: Path) -> None:
    with headwater.Broker(tmp_path, secure=True) as broker, headwater.Broker(tmp_path, secure=True) as shared:
        first = broker.client_settings()
        assert shared.client_settings() == first
        with headwater.Admin(broker) as owner:
            owner.set_scram_credentials("admin", "changed")
    with headwater.Broker(tmp_path, secure=True) as broker:
        assert broker.client_settings() == first
        with headwater.Admin(broker.bootstrap_servers, **broker.client_settings("admin", "changed")) as admin:
            assert list(admin.describe_scram_credentials()) == ["admin"]
    secrets = tmp_path / ".headwater-security"
    # Windows has access control lists instead, which the tests of headwater-env check.
    if not IS_WINDOWS:
        assert {stat.S_IMODE(path.stat().st_mode) for path in [secrets, *secrets.rglob("*")]} == {0o600, 0o700}


@pytest.mark.long
def test_a_secured_cluster_replicates() -> None:
    with headwater.Cluster(3, secure=True) as cluster:
        address = cluster.bootstrap_servers
        login = cluster.client_settings()
        with headwater.Producer(address, **login) as producer:
            producer.produce("t", "before")
            producer.flush()
            cluster.kill(cluster.leader("t"))
            producer.produce("t", "after")
        assert [record.value for record in headwater.Topic("t", address, config=login).head(2)] == [b"before", b"after"]


def test_secured_listeners_are_never_replaced() -> None:
    settings = {
        "listeners": "SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms": "PLAIN",
        "headwater.initial.users": "alice:secret",
    }
    with headwater.Broker(config=settings) as broker, headwater.Admin(broker.bootstrap_servers) as stranger:
        with pytest.raises(headwater.errors.AuthenticationError, match="requires a SASL login"):
            stranger.list_topics()
        with pytest.raises(headwater.errors.MisuseError, match="secure=True"):
            broker.client_settings("alice", "secret")
    with pytest.raises(headwater.errors.MisuseError, match="listeners"):
        headwater.Broker(listen="127.0.0.1:1", config=settings)
    with pytest.raises(headwater.errors.ConfigError, match="listeners"):
        headwater.Cluster(config=settings)
