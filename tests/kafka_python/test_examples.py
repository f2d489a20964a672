"""`headwater.kafka` against kafka-python: each example returns with ours what it returns with the original."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import headwater
import headwater.kafka
import pytest
from headwater._process.platforms import IS_LINUX
from support import TESTS, kafka_python_examples
from support.kafka_python_examples import recording

pytestmark = pytest.mark.strict_warnings

EXAMPLES = kafka_python_examples.load()
RECORDED = recording.read()
ATTEMPTS_MAX = 3


@pytest.fixture(scope="module")
def over_tcp() -> Iterator[headwater.Broker]:
    with headwater.Broker(config=kafka_python_examples.BROKER_CONFIG) as broker:
        yield broker


@pytest.fixture(scope="module")
def in_memory() -> Iterator[headwater.Broker]:
    with headwater.Broker(listen=None, config=kafka_python_examples.BROKER_CONFIG) as broker:
        yield broker


@pytest.mark.parametrize("target", ["tcp", "memory"])
@pytest.mark.parametrize("name", EXAMPLES)
def test_an_example_matches_kafka_python(
    name: str, target: str, over_tcp: headwater.Broker, in_memory: headwater.Broker
) -> None:
    assert name in RECORDED, f"{recording.PATH.name} lacks this example; run `make record EXAMPLES={name}`"
    if name == "defaults" and not IS_LINUX:
        pytest.skip("they depend on the system, and were recorded on Linux")
    at = over_tcp.bootstrap_servers if target == "tcp" else in_memory
    assert kafka_python_examples.plain(EXAMPLES[name](headwater.kafka, at)) == RECORDED[name], (
        f"if the example or the broker's answer has changed, run `make record EXAMPLES={name}`"
    )


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_kafka_python_returns_what_is_recorded(tmp_path: Path) -> None:
    live = tmp_path / "live.txt"
    differing = list(EXAMPLES)
    # kafka-python has races, so an example that differs runs again.
    for _ in range(ATTEMPTS_MAX):
        subprocess.run(
            [sys.executable, "-m", "support.kafka_python_examples", "--to", live, *differing], cwd=TESTS, check=False
        )
        results = recording.read(live)
        differing = [name for name in differing if name not in results or results[name] != RECORDED.get(name)]
        if not differing:
            break
    assert results == RECORDED
