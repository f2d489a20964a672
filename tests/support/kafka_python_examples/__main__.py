"""Runs the examples with kafka-python and saves their results.

Usage: `python -m support.kafka_python_examples [--to FILE] [EXAMPLE...]`.

Tests run this as a separate process: kafka-python leaves sockets and threads behind, which they would report as leaks.
"""

from __future__ import annotations

import argparse
import ast
import functools
import os
import sys
import traceback
import warnings
from pathlib import Path
from typing import Any

import headwater
import kafka
from kafka.coordinator.consumer import ConsumerCoordinator

from support import kafka_python_examples
from support.kafka_python_examples import recording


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


def main() -> int:
    """Runs the examples in order, and returns the exit code."""
    examples = kafka_python_examples.load()
    parser = argparse.ArgumentParser(prog="python -m support.kafka_python_examples")
    parser.add_argument("names", nargs="*", metavar="EXAMPLE", help="default: all")
    parser.add_argument("--to", type=Path, default=recording.PATH, help="the file to update")
    arguments = parser.parse_args()
    warnings.simplefilter("ignore")
    init = then_load_metadata(kafka.KafkaConsumer.__init__)
    kafka.KafkaConsumer.__init__ = functools.partialmethod(init, metadata_max_age_ms=500)
    kafka.KafkaConsumer.subscribe = then_load_metadata(kafka.KafkaConsumer.subscribe)
    ConsumerCoordinator.need_rejoin = until_joined(ConsumerCoordinator.need_rejoin)
    results = {name: result for name, result in recording.read(arguments.to).items() if name in examples}
    has_failed = False
    with headwater.Broker(config=kafka_python_examples.BROKER_CONFIG) as broker:
        for name in arguments.names or examples:
            try:
                result = kafka_python_examples.plain(examples[name](kafka, broker.bootstrap_servers))
                assert ast.literal_eval(recording.literal(result)) == result
                results[name] = result
            except Exception:
                has_failed = True
                print(f"error: cannot record `{name}`: {traceback.format_exc()}", file=sys.stderr, flush=True)
    recording.write(results, arguments.to)
    return int(has_failed)


# A normal exit would wait for the threads of clients that failed in their constructor.
os._exit(main())
