"""Listeners for rebalances."""

import asyncio
import concurrent.futures
import inspect
import logging
from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import Any

from headwater.kafka.errors import KafkaError
from headwater.kafka.structs import TopicPartition

log = logging.getLogger(__name__)


class ConsumerRebalanceListener(ABC):
    """Called when the assignment changes, inside `poll` and on the thread that polls."""

    @abstractmethod
    def on_partitions_revoked(self, revoked: set[TopicPartition]) -> Any:
        """Called before partitions are given up: the last chance to commit. Also called when the consumer is closed."""

    @abstractmethod
    def on_partitions_assigned(self, assigned: set[TopicPartition]) -> Any:
        """Called after partitions were assigned, before their first records are returned."""

    def on_partitions_lost(self, lost: set[TopicPartition]) -> Any:
        """Called when partitions already belong to other members; calls `on_partitions_revoked` by default."""
        return self.on_partitions_revoked(lost)


class AsyncConsumerRebalanceListener(ConsumerRebalanceListener):
    """A rebalance listener whose methods are coroutines. They run to completion inside `poll`."""


class ListenerCalls:
    """Calls a listener, if there is one, in kafka-python's order.

    With an eager strategy, each assignment follows a revocation, even if no partitions were assigned before.
    """

    def __init__(self, listener: Any = None, is_eager: bool = False) -> None:
        self._listener = listener
        self._is_eager = is_eager
        self._has_revoked = False
        self._failure: Exception | None = None

    def assigned(self, partitions: Iterable[TopicPartition]) -> None:
        """The `on_assign` callback of Headwater's consumer."""
        if self._is_eager and not self._has_revoked:
            self.revoked([])
        self._has_revoked = False
        self._notify("on_partitions_assigned", partitions)

    def revoked(self, partitions: Iterable[TopicPartition]) -> None:
        """The `on_revoke` callback of Headwater's consumer."""
        self._has_revoked = True
        self._notify("on_partitions_revoked", partitions)

    def lost(self, partitions: Iterable[TopicPartition]) -> None:
        """The `on_lost` callback of Headwater's consumer."""
        self._has_revoked = True
        self._notify("on_partitions_lost", partitions)

    def raise_failure(self) -> None:
        """Raises a `KafkaError` if the listener has failed since the last call."""
        failure, self._failure = self._failure, None
        if failure is not None:
            raise KafkaError("the rebalance listener failed") from failure

    def _notify(self, method: str, partitions: Iterable[TopicPartition]) -> None:
        try:
            result = None if self._listener is None else getattr(self._listener, method)(set(partitions))
            if inspect.iscoroutine(result):
                _run(result)
        except Exception as error:
            # Raised after the poll: an exception in here would discard the remaining events of the same poll.
            log.exception("%s of the rebalance listener failed", method)
            self._failure = error


def _run(coroutine: Any) -> None:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        asyncio.run(coroutine)
        return
    # In a notebook, this thread already runs an event loop, and a second one cannot run inside it.
    with concurrent.futures.ThreadPoolExecutor(1, thread_name_prefix="headwater-listener") as executor:
        executor.submit(asyncio.run, coroutine).result()
