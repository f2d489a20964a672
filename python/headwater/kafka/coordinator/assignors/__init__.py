"""Strategies for assigning a group's partitions to its members.

Here they are only names for `partition_assignment_strategy`: Headwater's consumer does the assignment itself, and
custom assignors are rejected.
"""

from enum import IntEnum
from typing import Any

from headwater.kafka.errors import KafkaConfigurationError


class RebalanceProtocol(IntEnum):
    """What a member gives up before a rebalance: all partitions, or only those that move."""

    EAGER = 0
    COOPERATIVE = 1


class AbstractPartitionAssignor:
    """Base class of the strategies."""

    name: str = ""
    protocol: RebalanceProtocol = RebalanceProtocol.EAGER

    def supported_protocols(self) -> list[RebalanceProtocol]:
        """The rebalance protocols that this strategy works with."""
        return [self.protocol]


class RangePartitionAssignor(AbstractPartitionAssignor):
    """Assigns consecutive partitions of each topic to each member."""

    name = "range"


class RoundRobinPartitionAssignor(AbstractPartitionAssignor):
    """Assigns the partitions of all topics in turn."""

    name = "roundrobin"


class StickyPartitionAssignor(AbstractPartitionAssignor):
    """Balances partitions and keeps existing assignments; everything is revoked before a rebalance."""

    name = "sticky"


class CooperativeStickyAssignor(AbstractPartitionAssignor):
    """Balances partitions and keeps existing assignments; only partitions that move are revoked."""

    name = "cooperative-sticky"
    protocol = RebalanceProtocol.COOPERATIVE


_BY_NAME = {strategy.name: strategy for strategy in AbstractPartitionAssignor.__subclasses__()}


def parse_strategies(given: Any) -> list[type[AbstractPartitionAssignor]]:
    """Returns the strategies of `partition_assignment_strategy`, given as classes, instances or names.

    Raises:
        KafkaConfigurationError: there are none, one is unknown, or eager and cooperative ones are mixed.
    """
    chosen = []
    for one in given if isinstance(given, list | tuple) else [given]:
        name = one if isinstance(one, str) else getattr(one, "name", None)
        if name not in _BY_NAME:
            raise KafkaConfigurationError(
                f"partition_assignment_strategy expects any of {', '.join(_BY_NAME)} or their classes, got {one!r}"
            )
        chosen.append(_BY_NAME[name])
    if len({strategy.protocol for strategy in chosen}) != 1:
        raise KafkaConfigurationError(
            "partition_assignment_strategy expects at least one strategy and cannot mix eager and cooperative ones"
        )
    return chosen
