"""`KafkaAdminClient`: the table of admin calls.

Each call consists of two functions. Its handler takes kafka-python's arguments and calls Headwater's admin client. The
second function converts the result to kafka-python's form, which is the one that the handler's docstring describes.
"""

from typing import Any

from headwater.kafka.admin import configs, groups, results, topics
from headwater.kafka.admin.calls import call, unavailable
from headwater.kafka.client import COMMON, Client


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

    describe_cluster = call(topics.describe_cluster, results.as_dict)
    list_topics = call(topics.list_topics, results.unchanged)
    create_topics = call(topics.create_topics, results.created_topics)
    wait_for_topics = call(topics.wait_for_topics, results.unchanged)
    describe_topics = call(topics.describe_topics, results.described_topics)
    delete_topics = call(topics.delete_topics, results.changed_topics)
    create_partitions = call(topics.create_partitions, results.created_partitions)
    delete_records = call(topics.delete_records, results.unchanged)
    list_partition_offsets = call(topics.list_partition_offsets, results.unchanged)

    describe_configs = call(configs.describe_configs, results.by_resource)
    alter_configs = call(configs.alter_configs, results.by_resource)
    reset_configs = call(configs.reset_configs, results.by_resource)

    list_groups = call(groups.list_groups, lambda found: [results.as_dict(group) for group in found])
    describe_groups = call(groups.describe_groups, results.described_groups)
    delete_groups = call(groups.delete_groups, results.error_names)
    remove_group_members = call(groups.remove_group_members, results.error_classes)
    list_group_offsets = call(groups.list_group_offsets, results.unchanged)
    alter_group_offsets = call(groups.alter_group_offsets, results.error_classes)
    reset_group_offsets = call(groups.reset_group_offsets, results.unchanged)
    delete_group_offsets = call(groups.delete_group_offsets, results.error_classes)

    # The names of kafka-python 2.
    list_consumer_groups = call(
        groups.list_groups, lambda found: [one[:2] for one in found], "Returns pairs of group and protocol type."
    )
    describe_consumer_groups = call(
        groups.describe_groups, lambda found: [*results.described_groups(found).values()], "Returns a list of groups."
    )
    delete_consumer_groups = call(
        groups.delete_groups, lambda done: [*results.error_names(done).items()], "Returns pairs of group and outcome."
    )
    list_consumer_group_offsets = call(groups.list_consumer_group_offsets, results.unchanged)


# These calls raise `NotInHeadwaterError`. They are added at run time, so that type checkers reject them.
for _name in (
    "describe_acls", "create_acls", "delete_acls", "describe_user_scram_credentials", "alter_user_scram_credentials",
    "list_transactions", "describe_transactions", "abort_transaction", "find_hanging_transactions",
    "describe_producers", "elect_leaders", "alter_partition_reassignments", "list_partition_reassignments",
    "alter_replica_log_dirs", "describe_log_dirs", "describe_metadata_quorum", "describe_features", "update_features",
    "get_broker_version_data", "api_versions", "describe_topic_partitions", "list_config_resources",
):  # fmt: skip
    setattr(KafkaAdminClient, _name, unavailable(_name))
