"""Examples that run twice, once with kafka-python and once with `headwater.kafka`, and must return the same.

An example is a function whose arguments are the module (`kafka` or `headwater.kafka`) and an address. `plain` converts
the results to comparable values. The names of an example's topics and groups begin with the name of the example.

`make test` compares `headwater.kafka` with a recording of kafka-python's results. After you add or change an example,
run `make record EXAMPLES=NAME`. `make test-slow` checks that kafka-python still returns what is recorded.
"""

from __future__ import annotations

import importlib
import time
from collections.abc import Callable
from types import ModuleType
from typing import Any

from support.server import QUICK_GROUPS

Example = Callable[[Any, Any], Any]
EXAMPLES: dict[str, Example] = {}

DEADLINE_SECONDS = 60
# Examples send records with timestamps in 1970.
BROKER_CONFIG = {**QUICK_GROUPS, "log.retention.ms": "-1"}


def example(function: Example) -> Example:
    """Registers an example."""
    assert function.__name__ not in EXAMPLES
    EXAMPLES[function.__name__] = function
    return function


def sub(kafka: ModuleType, name: str) -> Any:
    """Returns a submodule of the module under test."""
    return importlib.import_module(f"{kafka.__name__}.{name}")


def plain(value: Any) -> Any:
    """Replaces types in a value with their names, so that the values of both modules can be compared."""
    if isinstance(value, tuple) and hasattr(value, "_fields"):
        return (type(value).__name__, *((name, plain(part)) for name, part in zip(value._fields, value, strict=True)))
    if isinstance(value, BaseException):
        return (type(value).__name__, getattr(value, "errno", None), getattr(value, "retriable", None))
    if isinstance(value, type):
        return value.__name__
    if isinstance(value, dict):
        return {plain(key): plain(part) for key, part in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return type(value)(plain(part) for part in value)
    return value


def outcome(call: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    """Returns the result of a call, or the exception that it raises."""
    try:
        return call(*args, **kwargs)
    except Exception as error:
        return error


def create(kafka: Any, at: Any, topic: str, partitions: int = 1, **configs: str) -> str:
    """Creates a topic and returns its name."""
    configs = {name.replace("_", "."): value for name, value in configs.items()}
    with kafka.KafkaAdminClient(bootstrap_servers=at) as admin:
        options = {"num_partitions": partitions, "replication_factor": 1, "configs": configs}
        admin.create_topics({topic: options}, wait_for_metadata=True)
    return topic


def fill(  # noqa: PLR0917
    kafka: Any, at: Any, topic: str, count: int, partition: int = 0, start: int = 0
) -> None:
    """Produces the records `0`, `1`, … with the timestamps 1000, 1001, … ms."""
    with kafka.KafkaProducer(bootstrap_servers=at) as producer:
        for number in range(start, start + count):
            producer.send(topic, f"{number}".encode(), partition=partition, timestamp_ms=1000 + number)


def until(condition: Callable[[], Any], step: Callable[[], Any]) -> None:
    """Repeats a step until the condition is true. The step must wait itself."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out after {DEADLINE_SECONDS} s"
        step()


def poll(consumer: Any, count: int) -> list[Any]:
    """Returns at least `count` records, read with `poll`."""
    records: list[Any] = []

    def step() -> None:
        for partition_records in consumer.poll(timeout_ms=200).values():
            records.extend(partition_records)

    until(lambda: len(records) >= count, step)
    return records


def take(consumer: Any, count: int) -> list[Any]:
    """Returns `count` records, read by iteration. Continues when the timeout of the consumer ends an iteration."""
    records: list[Any] = []

    def step() -> None:
        for record in consumer:
            records.append(record)
            if len(records) == count:
                return

    until(lambda: len(records) == count, step)
    return records


def load() -> dict[str, Example]:
    """Imports all examples and returns them by name."""
    for name in ("course", "producing", "consuming", "commits", "groups", "transactions", "admin", "names", "surface"):
        importlib.import_module(f"{__name__}.{name}")
    return EXAMPLES
