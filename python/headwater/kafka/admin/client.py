"""`KafkaAdminClient`: the table of admin calls.

Each call is described once, by its handler: a function that takes kafka-python's arguments, calls Headwater's admin
client, and returns kafka-python's form of the result. Its row in the table makes the handler a method.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, NoReturn

from headwater.kafka.admin import acls, configs, features, groups, topics, users
from headwater.kafka.client import COMMON, Client, Ignored, not_in_headwater

_INSTEAD = {"describe_topic_partitions": "use describe_topics", "list_config_resources": "use list_topics"}


class KafkaAdminClient(Client):
    """Administers a cluster.

    Takes kafka-python's arguments by name, see `DEFAULT_CONFIG`; `bootstrap_servers` may also be a `headwater.Broker`.

    Calls with `raise_errors` raise the first error after attempting every item; with `raise_errors=False`, errors
    are only part of the result. With `validate_only`, brokers only check a change. Calls are limited by
    `request_timeout_ms`. Arguments of the type `Ignored` have no effect.
    """

    DEFAULT_CONFIG = COMMON.copy()

    def __init__(self, **configs: Any) -> None:
        self._configure(configs)
        self._connect()

    describe_cluster = topics.describe_cluster
    list_topics = topics.list_topics
    create_topics = topics.create_topics
    wait_for_topics = topics.wait_for_topics
    describe_topics = topics.describe_topics
    delete_topics = topics.delete_topics
    create_partitions = topics.create_partitions
    delete_records = topics.delete_records
    list_partition_offsets = topics.list_partition_offsets

    describe_configs = configs.describe_configs
    alter_configs = configs.alter_configs
    reset_configs = configs.reset_configs

    list_groups = groups.list_groups
    describe_groups = groups.describe_groups
    delete_groups = groups.delete_groups
    remove_group_members = groups.remove_group_members
    list_group_offsets = groups.list_group_offsets
    alter_group_offsets = groups.alter_group_offsets
    reset_group_offsets = groups.reset_group_offsets
    delete_group_offsets = groups.delete_group_offsets

    describe_acls = acls.describe_acls
    create_acls = acls.create_acls
    delete_acls = acls.delete_acls
    describe_user_scram_credentials = users.describe_user_scram_credentials
    alter_user_scram_credentials = users.alter_user_scram_credentials
    describe_features = features.describe_features
    update_features = features.update_features

    # The names of kafka-python 2.
    list_consumer_group_offsets = groups.list_consumer_group_offsets

    def list_consumer_groups(
        self, broker_ids: Sequence[int] | None = None, states_filter: Any = None, types_filter: Any = None
    ) -> list[tuple[str, str]]:
        """Returns pairs of group and protocol type."""
        found = groups.list_groups(self, broker_ids, states_filter, types_filter)
        return [(group["group_id"], group["protocol_type"]) for group in found]

    def describe_consumer_groups(
        self,
        group_ids: Iterable[str],
        group_coordinator_id: Ignored = None,
        include_authorized_operations: Ignored = False,
    ) -> list[dict[str, Any]]:
        """Returns a list of groups."""
        return list(groups.describe_groups(self, group_ids).values())

    def delete_consumer_groups(
        self, group_ids: Iterable[str], group_coordinator_id: Ignored = None
    ) -> list[tuple[str, str]]:
        """Returns pairs of group and outcome."""
        return list(groups.delete_groups(self, group_ids).items())


def _unavailable(name: str) -> Callable[..., NoReturn]:
    return lambda *args, **kwargs: not_in_headwater(name, _INSTEAD.get(name, ""))


# These calls raise `NotInHeadwaterError`. They are added at run time, so that type checkers reject them.
for _name in (
    "list_transactions", "describe_transactions", "abort_transaction", "find_hanging_transactions",
    "describe_producers", "elect_leaders", "alter_partition_reassignments", "list_partition_reassignments",
    "alter_replica_log_dirs", "describe_log_dirs", "describe_metadata_quorum",
    "get_broker_version_data", "api_versions", "describe_topic_partitions", "list_config_resources",
):  # fmt: skip
    setattr(KafkaAdminClient, _name, _unavailable(_name))
