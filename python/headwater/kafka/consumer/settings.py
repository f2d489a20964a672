"""The arguments of `KafkaConsumer`, and their translation for Headwater's consumer."""

from typing import Any

from headwater.kafka.client import COMMON
from headwater.kafka.coordinator import assignors
from headwater.kafka.errors import KafkaConfigurationError
from headwater.kafka.structs import IsolationLevel, parse_enum

# Settings that Headwater's consumer has under the same name.
PASSED_ON: dict[str, Any] = {
    "allow_auto_create_topics": True,
    "auto_commit_interval_ms": 5000,
    "check_crcs": True,
    "client_rack": "",
    "exclude_internal_topics": True,
    "fetch_max_bytes": 52428800,
    "fetch_max_wait_ms": 500,
    "fetch_min_bytes": 1,
    "group_instance_id": None,
    "heartbeat_interval_ms": 3000,
    "max_partition_fetch_bytes": 1024 * 1024,
    "max_poll_interval_ms": 300000,
    "max_poll_records": 500,
    "session_timeout_ms": 45000,
}

DEFAULT_CONFIG: dict[str, Any] = {
    **COMMON,
    **PASSED_ON,
    "group_id": None,
    "key_deserializer": None,
    "value_deserializer": None,
    "enable_incremental_fetch_sessions": True,
    "auto_offset_reset": "latest",
    "enable_auto_commit": True,
    "default_offset_commit_callback": lambda offsets, response: True,
    "isolation_level": "read_uncommitted",
    "partition_assignment_strategy": (assignors.RangePartitionAssignor, assignors.RoundRobinPartitionAssignor),
    "consumer_timeout_ms": float("inf"),
    "ssl_ciphers": None,
    "metrics_enabled": True,
    "metric_group_prefix": "consumer",
}
"""All arguments with their defaults. `enable_incremental_fetch_sessions` has no effect, see also `COMMON`."""

_RESETS = {"earliest": "earliest", "smallest": "earliest", "latest": "latest", "largest": "latest"}


def translate(config: dict[str, Any]) -> tuple[dict[str, Any], bool]:
    """Returns the settings that Headwater's consumer names differently, and whether a rebalance revokes everything.

    Also replaces a deprecated value of `auto_offset_reset` in `config` with its current equivalent.
    """
    wait, request, idle = config["fetch_max_wait_ms"], config["request_timeout_ms"], config["connections_max_idle_ms"]
    if not wait < request < idle:
        order = "fetch_max_wait_ms < request_timeout_ms < connections_max_idle_ms"
        raise KafkaConfigurationError(f"expected {order}, got {wait}, {request}, {idle}")
    config["auto_offset_reset"] = _RESETS.get(config["auto_offset_reset"], config["auto_offset_reset"])
    try:
        isolation = parse_enum(IsolationLevel, config["isolation_level"])
    except ValueError as error:
        raise KafkaConfigurationError(str(error)) from error
    strategies = assignors.parse_strategies(config["partition_assignment_strategy"])
    settings = {
        # As in kafka-python, any other value means that there is no default position.
        "auto_offset_reset": _RESETS.get(config["auto_offset_reset"], "none"),
        "default_api_timeout_ms": config["request_timeout_ms"],
        "enable_auto_commit": bool(config["enable_auto_commit"]) and config["group_id"] is not None,
        "group": config["group_id"],
        # Overrides a `client.properties` file in the environment.
        "group_id": None,
        "isolation_level": isolation.name.lower(),
        "partition_assignment_strategy": [strategy.name for strategy in strategies],
    }
    return settings, strategies[0].protocol is assignors.RebalanceProtocol.EAGER
