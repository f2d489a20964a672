"""Runs the examples with kafka-python, in a separate process: `python -m mirror HOST:PORT`.

kafka-python leaves sockets and threads behind, which other tests would report as leaks. Each result is written to
standard output as soon as it is available: a pickled pair of the example's name and its outcome, which is
`("value", …)` or `("error", traceback)`.
"""

from __future__ import annotations

import functools
import os
import pickle
import sys
import traceback
import warnings
from typing import Any

import kafka
from kafka.coordinator.consumer import ConsumerCoordinator

import mirror


def then_load_metadata(original: Any) -> Any:
    """Wraps a method of kafka-python's consumer that subscribes, so that it loads the metadata before it joins a group.

    If the metadata arrives after the join, the consumer commits and rebalances a second time.
    """

    @functools.wraps(original)
    def method(self: Any, *args: Any, **kwargs: Any) -> None:
        original(self, *args, **kwargs)
        if self.config["group_id"] is not None and self.subscription() is not None:
            self.topics()

    return method


def until_joined(original: Any) -> Any:
    """Wraps `need_rejoin` of kafka-python's coordinator, so that it completes each rebalance that it starts.

    If new metadata causes a rebalance and `poll` times out during it, the original never applies the assignment.
    """
    return lambda self: self.rejoining or original(self)


def main(bootstrap: str) -> None:
    """Runs all examples in order."""
    warnings.simplefilter("ignore")
    init = then_load_metadata(kafka.KafkaConsumer.__init__)
    kafka.KafkaConsumer.__init__ = functools.partialmethod(init, metadata_max_age_ms=500)
    kafka.KafkaConsumer.subscribe = then_load_metadata(kafka.KafkaConsumer.subscribe)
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
