"""Readers and copies work with servers that build their batches for each fetch, or report a wrong stable offset."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
import pytest
from headwater import copies
from support import proxies
from support.checkpoints import JSON, SETTINGS, World, export, job, roll_back, scan, sink, spark

SERVERS = {
    "rebuilt": (proxies.one_batch, 1),
    "wider": (proxies.one_wider_batch, 8),
    "low": (proxies.low_stable_offset, 1),
}


@pytest.fixture(params=SERVERS)
def world(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[World]:
    with proxies.FetchProxy(*SERVERS[request.param]) as proxy, ExitStack() as running:

        def start() -> None:
            broker = headwater.Broker(tmp_path / "data", config=SETTINGS | proxy.broker_settings)
            proxy.target = running.enter_context(broker).bootstrap_servers

        @contextmanager
        def stopped(_: World) -> Iterator[Path]:
            running.close()
            yield tmp_path / "data"
            start()

        start()
        world = World(proxy.address, "numbers", tmp_path, stopped, [])
        with world.exits:
            yield world


def numbers(source: Any, **options: Any) -> list[int]:
    return sorted(pa.table(headwater.scan("numbers", source, **JSON, **options))["n"].to_pylist())


@pytest.mark.long
@pytest.mark.parametrize(
    "readers", [[scan, export, sink, job], pytest.param([spark], marks=pytest.mark.external)], ids=["python", "spark"]
)
def test_readers_continue_and_only_report_a_real_rollback(world: World, readers: Any) -> None:
    world.readers = readers
    roll_back(world)
    world.write(range(20, 25))
    world.expect([*range(12), 22, 23, 24], "truncated", "replaced when the log was rolled back")
    # A read that begins at the last record.
    world.write([25])
    world.expect([*range(12), 22, 23, 24, 25])


def test_a_table_is_followed_by_its_topic(world: World) -> None:
    world.create()
    world.write(range(10))
    export(world, "fail")
    world.write(range(10, 20))
    assert numbers(world.cluster, lake=world.folder / "table") == list(range(20))


@pytest.mark.long
@pytest.mark.parametrize("world", ["rebuilt", "wider"], indirect=True)
def test_copies_continue_and_only_stop_at_a_real_rollback(world: World) -> None:
    target = world.another_cluster()

    def backup(world: World, _: str) -> list[int]:
        copies.backup(world.cluster, world.folder / "backup", topics=world.topic)
        return numbers(world.folder / "backup")

    def mirror(world: World, _: str) -> list[int]:
        copies.Mirror(world.topic, target, source=world.cluster).catch_up()
        return numbers(target)

    world.readers = [backup, mirror]
    roll_back(world)
    assert not copies.check_backup(world.folder / "backup", full=True).problems
    world.write(range(20, 25))
    for copy in world.readers:
        with pytest.raises(headwater.HeadwaterError, match="was rolled back"):
            copy(world, "fail")
