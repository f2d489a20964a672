"""What a partitioner can ask about the cluster."""

import math
import time
from collections.abc import Callable


class ClusterMetadata:
    """The topics that a producer has sent to. All partitions count as available: the producer waits for leaders."""

    def __init__(self, fetch: Callable[[str], list[int]], age_seconds_max: float) -> None:
        self._fetch = fetch
        self._age_seconds_max = age_seconds_max
        self._known: dict[str, tuple[frozenset[int], float]] = {}

    def refresh(self, topic: str) -> frozenset[int]:
        """Returns the partitions of a topic; fetches them if they are unknown or too old."""
        partitions, outdated_at = self._known.get(topic) or (frozenset(), -math.inf)
        if time.monotonic() >= outdated_at:
            partitions = frozenset(self._fetch(topic))
            self._known[topic] = (partitions, time.monotonic() + self._age_seconds_max)
        return partitions

    def topics(self, exclude_internal_topics: bool = True) -> set[str]:
        """The topics known so far."""
        return {topic for topic in self._known if not (exclude_internal_topics and topic.startswith("__"))}

    def partitions_for_topic(self, topic: str) -> set[int] | None:
        """All partitions; None if the topic is unknown."""
        known = self._known.get(topic)
        return None if known is None else set(known[0])

    available_partitions_for_topic = partitions_for_topic
