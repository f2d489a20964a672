"""Runs the examples with kafka-python, in a separate process: `python -m mirror HOST:PORT`.

kafka-python leaves sockets and threads behind, which other tests would report as leaks. Each result is written to
standard output as soon as it is available: a pickled pair of the example's name and its outcome, which is
`("value", …)` or `("error", traceback)`.
"""

from __future__ import annotations

import os
import pickle
import sys
import traceback
import warnings
from typing import Any

import kafka
from kafka.coordinator.consumer import ConsumerCoordinator

import mirror


def with_metadata_first(original: Any) -> Any:
    """Wraps the constructor of kafka-python's consumer, which subscribes only after it has the topics' metadata.

    If the consumer joins a group before it knows the partitions, it sometimes assigns none and does not rebalance.
    """

    def init(self: Any, *topics: str, **configs: Any) -> None:
        original(self, **{"metadata_max_age_ms": 500, **configs})
        for topic in topics:
            self.partitions_for_topic(topic)
        if topics:
            self.subscribe(topics)

    return init


def until_joined(original: Any) -> Any:
    """Wraps `need_rejoin` of kafka-python's coordinator, so that it completes each rebalance that it starts.

    If new metadata causes a rebalance and `poll` times out during it, the original never applies the assignment.
    """
    return lambda self: self.rejoining or original(self)


def main(bootstrap: str) -> None:
    """Runs all examples in order."""
    warnings.simplefilter("ignore")
    kafka.KafkaConsumer.__init__ = with_metadata_first(kafka.KafkaConsumer.__init__)
    ConsumerCoordinator.need_rejoin = until_joined(ConsumerCoordinator.need_rejoin)
    for name, run in mirror.load().items():
        try:
            outcome: tuple[str, Any] = ("value", mirror.plain(run(kafka, bootstrap)))
            message = pickle.dumps((name, outcome))
        except BaseException:
            message = pickle.dumps((name, ("error", traceback.format_exc())))
        sys.stdout.buffer.write(message)
        sys.stdout.buffer.flush()


main(sys.argv[1])
# A normal exit would wait for the threads of clients that failed in their constructor.
os._exit(0)
