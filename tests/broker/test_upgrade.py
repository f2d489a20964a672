"""A cluster of commit 16499488 has metadata level 3, until its operator raises it."""

from __future__ import annotations

from pathlib import Path

import headwater
import pytest
from support import frozen
from support import server as servers

pytestmark = pytest.mark.strict_warnings

FEATURE = "headwater.metadata.version"


def test_retention_groups_name_the_upgrade_and_work_after_it(tmp_path: Path) -> None:
    with frozen.unpack(frozen.FOLDER / "16499488.tar.gz", tmp_path) as broker, headwater.Admin(broker) as admin:
        changes = [
            lambda: admin.create_topic("new", topic_config={"retention.groups": "lake"}),
            lambda: admin.alter_topic_config("orders", {"retention.groups": "lake"}),
            lambda: admin.alter_broker_config({"log.retention.groups": "lake"}),
        ]
        for change in changes:
            with pytest.raises(headwater.HeadwaterError, match="headwater cluster upgrade"):
                change()
        servers.headwater("cluster", "upgrade", "--dry-run", "-b", broker.bootstrap_servers)
        features = admin.describe_features()
        assert [features[name].level for name in (FEATURE, "group.version", "share.version")] == [3, 1, 2]
        servers.headwater("cluster", "upgrade", "-b", broker.bootstrap_servers)
        for change in changes:
            change()
    with headwater.Broker(tmp_path / "data", config=frozen.CONFIG) as broker, headwater.Admin(broker) as admin:
        assert admin.describe_features()[FEATURE].level == 5
