"""The limits of hosted Kafka services, to which our own topics and producers yield."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

DAY_MS = 86_400_000
#: The errors with which services reject the settings of a topic.
REJECTED_SETTINGS = ("INVALID_CONFIG", "POLICY_VIOLATION")
#: Event Hubs closes the connection of a request over 1,046,528 bytes, which a producer would send again and again.
EVENT_HUBS_REQUEST_BYTES_MAX = 1_000_000

# Each step adds to the earlier ones: a range for a setting, or None to leave it to the cluster. No step changes how
# long the last record of a key stays, and readers notice if compaction has removed a record that they need.
_STEPS: tuple[Mapping[str, range | None], ...] = (
    # The smallest clusters of Confluent Cloud.
    {
        "segment.bytes": range(50 << 20, (1 << 30) + 1),
        "delete.retention.ms": range(701 * DAY_MS + 1),
        "max.message.bytes": range((8 << 20) + 1),
    },
    # The Express brokers of Amazon MSK.
    {"segment.bytes": None},
    # Azure Event Hubs.
    {"min.compaction.lag.ms": range(2 * DAY_MS + 1)},
    # MSK Serverless.
    {"min.compaction.lag.ms": None, "delete.retention.ms": None},
    # The tier of Event Hubs decides the size of records.
    {"max.message.bytes": None},
)


def topic_configs(config: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    """Yields our settings of a topic, and then others that fit ever stricter services."""
    last = dict(config)
    yield last
    for step in _STEPS:
        fitted = dict(last)
        for name in step.keys() & last.keys():
            if allowed := step[name]:
                fitted[name] = min(max(last[name], allowed[0]), allowed[-1])
            else:
                del fitted[name]
        if fitted != last:
            last = fitted
            yield last


def is_event_hubs(cluster: object) -> bool:
    """Returns whether an address is that of a namespace, such as `shop.servicebus.windows.net`, in any Azure cloud."""
    return isinstance(cluster, str | list | tuple) and ".servicebus." in str(cluster).lower()
