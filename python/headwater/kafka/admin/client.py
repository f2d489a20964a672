"""`KafkaAdminClient`, based on `headwater.Admin`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NoReturn

from headwater._headwater import __version__
from headwater.kafka.admin.configs import ConfigAdmin
from headwater.kafka.admin.groups import GroupAdmin
from headwater.kafka.admin.topics import TopicAdmin
from headwater.kafka.client import COMMON, bootstrap_target, not_in_headwater


def _unavailable(name: str, instead: str = "") -> Callable[..., NoReturn]:
    def call(*arguments: Any, **named: Any) -> NoReturn:
        """Not available: raises `NotInHeadwaterError`."""
        not_in_headwater(name, instead)

    return call


class KafkaAdminClient(TopicAdmin, ConfigAdmin, GroupAdmin):
    """Administers a cluster.

    Takes kafka-python's arguments by name, see `DEFAULT_CONFIG`; `bootstrap_servers` may also be a `headwater.Broker`.

    Calls with `raise_errors` raise the first error after attempting every item; with `raise_errors=False`, errors
    are only part of the result. With `validate_only`, brokers only check a change. Calls are limited by
    `request_timeout_ms`; the `timeout_ms` of calls that change something has no effect.
    """

    DEFAULT_CONFIG: dict[str, Any] = {**COMMON, "client_id": f"headwater-kafka-{__version__}"}  # noqa: RUF012

    def __init__(self, **configs: Any) -> None:
        self._configure(configs)
        self._connect(bootstrap_target(self.config["bootstrap_servers"]))

    def describe_cluster(self) -> dict[str, Any]:
        """Returns `cluster_id`, `controller_id`, and `brokers` with `broker_id`, `host`, `port` and `rack`."""
        cluster = self._call(self._admin.describe_cluster)
        brokers = [
            {"broker_id": node.id, "host": node.host, "port": node.port, "rack": node.rack} for node in cluster.nodes
        ]
        return {"cluster_id": cluster.cluster_id, "controller_id": cluster.controller_id, "brokers": brokers}

    abort_transaction = _unavailable("abort_transaction")
    alter_partition_reassignments = _unavailable("alter_partition_reassignments")
    alter_replica_log_dirs = _unavailable("alter_replica_log_dirs")
    alter_user_scram_credentials = _unavailable("alter_user_scram_credentials")
    api_versions = _unavailable("api_versions")
    create_acls = _unavailable("create_acls")
    delete_acls = _unavailable("delete_acls")
    describe_acls = _unavailable("describe_acls")
    describe_features = _unavailable("describe_features")
    describe_log_dirs = _unavailable("describe_log_dirs")
    describe_metadata_quorum = _unavailable("describe_metadata_quorum")
    describe_producers = _unavailable("describe_producers")
    describe_topic_partitions = _unavailable("describe_topic_partitions", "use describe_topics")
    describe_transactions = _unavailable("describe_transactions")
    describe_user_scram_credentials = _unavailable("describe_user_scram_credentials")
    elect_leaders = _unavailable("elect_leaders")
    find_hanging_transactions = _unavailable("find_hanging_transactions")
    get_broker_version_data = _unavailable("get_broker_version_data")
    list_config_resources = _unavailable("list_config_resources", "use list_topics and describe_cluster")
    list_partition_reassignments = _unavailable("list_partition_reassignments")
    list_transactions = _unavailable("list_transactions")
    update_features = _unavailable("update_features")
