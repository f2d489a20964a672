"""Producers and consumers that a program forgets to flush or close."""

from __future__ import annotations

import gc
import os
import subprocess
import sys
import textwrap
import weakref
from pathlib import Path

import headwater
import pytest

pytestmark = pytest.mark.strict_warnings


@pytest.mark.long
@pytest.mark.parametrize(
    "code",
    {
        "the broker stops first": """
            with headwater.Broker(data) as broker:
                producer = headwater.Producer(broker)
                producer.produce_many("t", ["v"] * 100)
        """,
        "the script ends": """
            broker = headwater.Broker(data)
            producer = headwater.Producer(broker.bootstrap_servers)
            producer.produce_many("t", ["v"] * 100)
        """,
        "the objects are never dropped": """
            def work():
                broker = headwater.Broker(data)
                producer = headwater.Producer(broker, linger_ms=60_000)
                producer.produce_many("t", ["v"] * 100)
                cycle = [broker, producer]
                cycle.append(cycle)
            import gc
            gc.disable()
            work()
        """,
        "an exception ends the function": """
            def work():
                broker = headwater.Broker(data)
                producer = headwater.Producer(broker)
                producer.produce_many("t", ["v"] * 100)
                raise ValueError
            try:
                work()
            except ValueError:
                pass
        """,
    }.items(),
    ids=lambda case: case[0],
)
def test_records_are_delivered_without_close(tmp_path: Path, code: tuple[str, str]) -> None:
    script = "import sys, headwater\ndata = sys.argv[1]\n" + textwrap.dedent(code[1])
    command = [sys.executable, "-c", script, str(tmp_path)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    with headwater.Broker(tmp_path) as broker:
        assert broker.topics["t"].count() == 100


def test_lost_records_cause_a_warning(broker: headwater.Broker) -> None:
    headwater.Admin(broker).create_topic("only-small", topic_config={"max.message.bytes": 1_000})
    producer = headwater.Producer(broker)
    producer.produce("only-small", os.urandom(5_000))
    with pytest.warns(RuntimeWarning, match="(?s)not closed, and some of its records were not delivered.*flush"):
        del producer


class Application:
    """Owns a consumer that refers back to it."""

    consumer: headwater.Consumer

    def callback(self, argument: object) -> object:
        return argument


@pytest.mark.parametrize("name", ["key_deserializer", "value_deserializer", "on_assign", "on_revoke", "on_lost"])
def test_a_consumer_in_a_reference_cycle_is_collected(broker: headwater.Broker, topic: str, name: str) -> None:
    application = Application()
    if name.startswith("on_"):
        application.consumer = headwater.Consumer(broker)
        application.consumer.subscribe(topic, **{name: application.callback})
    else:
        application.consumer = headwater.Consumer(broker, topic, **{name: application.callback})
    reference = weakref.ref(application)
    del application
    gc.collect()
    assert reference() is None


def test_a_consumer_whose_callback_is_its_own_method_is_collected(broker: headwater.Broker, topic: str) -> None:
    def count() -> int:
        gc.collect()
        return sum(isinstance(one, headwater.Consumer) for one in gc.get_objects())

    before = count()
    consumer = headwater.Consumer(broker)
    consumer.subscribe(topic, on_assign=consumer.seek_to_beginning)
    assert count() == before + 1
    del consumer
    assert count() == before
