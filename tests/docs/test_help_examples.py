"""Runs the examples in the help of the public API, each with the `broker` that the help of the package describes."""

from __future__ import annotations

import doctest
import inspect
from pathlib import Path

import headwater
import pytest
from support.public_api import public_names
from support.server import QUICK_GROUPS

MOST_USED = """
    Broker Producer Producer.produce Producer.send Producer.produce_many Producer.send_arrow Producer.transaction
    Consumer Consumer.poll Consumer.poll_arrow Consumer.commit ShareConsumer
    Admin Admin.create_topic Admin.lag Admin.list_offsets
    Topic Topic.to_pandas scan Scan.to_arrow Scan.to_pandas Scan.to_polars sql infer_schema export replay
    copies.backup copies.restore copies.clone copies.cloned_broker
    streams.Job connect.Runner testing.fresh_topic testing.wait_for_records
"""
FIRST_LINES = 8

HELP = {"headwater": headwater.__doc__} | {name: inspect.getdoc(thing) for name, thing in public_names()}
# `headwater.aio` and subclasses share the help of other calls.
EXAMPLES = {text: name for name, text in reversed(HELP.items()) if text and ">>>" in text}


@pytest.mark.parametrize("name", MOST_USED.split())
def test_the_help_of_a_common_call_starts_with_an_example(name: str) -> None:
    assert any(line.lstrip().startswith(">>>") for line in HELP[f"headwater.{name}"].splitlines()[:FIRST_LINES])


@pytest.mark.parametrize("name", sorted(EXAMPLES.values()))
def test_an_example_prints_what_it_shows(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    orders = [line.strip() for line in headwater.__doc__.splitlines() if line.startswith('    {"id"')]
    internal = {f"{topic}.num.partitions": 1 for topic in ("offsets.topic", "transaction.state.log")}
    with headwater.Broker(config={**QUICK_GROUPS, **internal, "headwater.flush": "none"}) as broker:
        with headwater.Producer(broker) as producer:
            producer.produce_many("orders", orders)
        test = doctest.DocTestParser().get_doctest(
            HELP[name], {"headwater": headwater, "broker": broker}, name, None, 0
        )
        report: list[str] = []
        doctest.DocTestRunner(verbose=False, optionflags=doctest.NORMALIZE_WHITESPACE).run(test, out=report.append)
    assert not report, "".join(report)
