"""`aio.Admin`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from headwater._clients.types import ClusterLike
from headwater._headwater import Admin as Native
from headwater.aio._client import Client, awaited


class Admin(Client):
    """[`headwater.Admin`][headwater.Admin] for asyncio. A cancelled change may still take effect."""

    def __init__(self, cluster: ClusterLike, *, config: Mapping[str, Any] | None = None, **settings: Any) -> None:
        self._native = Native(cluster, config=config, **settings)
        self._native._use_asyncio()

    create_topic = awaited(Native.create_topic)
    delete_topics = awaited(Native.delete_topics)
    list_topics = awaited(Native.list_topics)
    describe_topic = awaited(Native.describe_topic)
    create_partitions = awaited(Native.create_partitions)
    delete_records = awaited(Native.delete_records)
    describe_topic_config = awaited(Native.describe_topic_config)
    describe_broker_config = awaited(Native.describe_broker_config)
    describe_group_config = awaited(Native.describe_group_config)
    alter_topic_config = awaited(Native.alter_topic_config)
    alter_broker_config = awaited(Native.alter_broker_config)
    redrive = awaited(Native.redrive)
    alter_group_config = awaited(Native.alter_group_config)
    describe_cluster = awaited(Native.describe_cluster)
    list_groups = awaited(Native.list_groups)
    lag = awaited(Native.lag)
    describe_group = awaited(Native.describe_group)
    delete_groups = awaited(Native.delete_groups)
    remove_group_members = awaited(Native.remove_group_members)
    list_group_offsets = awaited(Native.list_group_offsets)
    alter_group_offsets = awaited(Native.alter_group_offsets)
    delete_group_offsets = awaited(Native.delete_group_offsets)
    list_offsets = awaited(Native.list_offsets)
    create_acls = awaited(Native.create_acls)
    describe_acls = awaited(Native.describe_acls)
    delete_acls = awaited(Native.delete_acls)
    describe_scram_credentials = awaited(Native.describe_scram_credentials)
    set_scram_credentials = awaited(Native.set_scram_credentials)
    delete_scram_credentials = awaited(Native.delete_scram_credentials)
    describe_client_quotas = awaited(Native.describe_client_quotas)
    alter_client_quotas = awaited(Native.alter_client_quotas)
    describe_features = awaited(Native.describe_features)
    update_features = awaited(Native.update_features)
    close = awaited(Native.close)
