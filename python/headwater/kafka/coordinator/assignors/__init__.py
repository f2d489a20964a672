"""Strategies for assigning a group's partitions to its members.

Here they are only names for `partition_assignment_strategy`: Headwater's consumer does the assignment itself, and
custom assignors are rejected.
"""

from enum import IntEnum
from typing import Any

from headwater.kafka.errors import KafkaConfigurationError

RebalanceProtocol = IntEnum("RebalanceProtocol", {"EAGER": 0, "COOPERATIVE": 1})
"""What a member gives up before a rebalance: all partitions, or only those that move."""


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


_STRATEGIES = AbstractPartitionAssignor.__subclasses__()


def parse_strategies(given: Any) -> list[type[AbstractPartitionAssignor]]:
    """Returns the strategies of `partition_assignment_strategy`, given as classes, instances or names."""
    names = [getattr(one, "name", one) for one in (given if isinstance(given, list | tuple) else [given])]
    chosen = [strategy for name in names for strategy in _STRATEGIES if strategy.name == name]
    if len(chosen) != len(names) or len({strategy.protocol for strategy in chosen}) != 1:
        raise KafkaConfigurationError(
            "partition_assignment_strategy expects some of range, roundrobin and sticky, or only cooperative-sticky, "
            f"as names or classes; got {given!r}"
        )
    return chosen
