"""All readers agree about where they continue and what they have lost. `support/checkpoints.py` has the situations."""

from __future__ import annotations

import shutil
import time
import traceback
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import headwater
import pytest
from headwater._sources.source import TopicSource
from headwater.errors import DataLossError, DataLossWarning
from headwater.lake._records.feed import Feed
from support.apache_kafka import Kafka
from support.checkpoints import COMPACTED, SITUATIONS, World, export, job, on_headwater, scan, sink, spark, write_keys


@pytest.mark.long
@pytest.mark.parametrize("situation", SITUATIONS)
@pytest.mark.parametrize(
    "readers", [[scan, export, sink, job], pytest.param([spark], marks=pytest.mark.external)], ids=["python", "spark"]
)
def test_on_headwater(situation: Any, readers: Any, tmp_path: Path) -> None:
    with on_headwater(tmp_path, readers) as world:
        situation(world)


@pytest.mark.long
def test_records_that_are_too_new_show_a_rollback_of_the_whole_directory(tmp_path: Path) -> None:
    """The leader epochs repeat, and the key of the last record comes again."""

    def warnings_of_all() -> list[str]:
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            headwater.export(world.topic, world.cluster, tmp_path / "delta", format="delta")
        of_backup = headwater.copies.backup(world.cluster, tmp_path / "backup", topics=world.topic).warnings
        return [text for text in (*(str(each.message) for each in caught), *of_backup) if "rolled back" in text]

    with on_headwater(tmp_path, []) as world:
        world.create(COMPACTED)
        write_keys(world, 0, "a")
        assert not warnings_of_all()
        write_keys(world, 1, "ab", kept=2)
        assert not warnings_of_all()
        with world.stopped(world) as data:
            shutil.copytree(data, tmp_path / "copy")
        write_keys(world, 3, "cd")
        assert not warnings_of_all()
        with world.stopped(world) as data:
            shutil.rmtree(data)
            shutil.copytree(tmp_path / "copy", data)
        time.sleep(0.2)
        write_keys(world, 5, "edde", kept=5)
        assert ["records before it are newer" in text for text in warnings_of_all()] == [True, True]
        assert not warnings_of_all()


def test_a_reader_says_when_it_assumes_compaction(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    def assumptions() -> tuple[int, int]:
        headwater.export(world.topic, world.cluster, tmp_path / "table")
        backup = headwater.copies.backup(world.cluster, tmp_path / "backup", topics=world.topic)
        text = "assuming that compaction has removed it"
        return capsys.readouterr().err.count(text), "".join(backup.warnings).count(text)

    with on_headwater(tmp_path, []) as world:
        world.create(COMPACTED)
        write_keys(world, 0, "a")
        assert assumptions() == (0, 0)
        write_keys(world, 1, "ab", kept=2)
        assert assumptions() == (1, 1)
        write_keys(world, 3, "c")
        assert assumptions() == (0, 0)


@pytest.fixture(scope="module")
def kafka(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kafka]:
    kafka = Kafka(tmp_path_factory.mktemp("kafka"), 1)
    kafka.env["KAFKA_SETTINGS"] = "log.cleaner.backoff.ms=100\nlog.index.size.max.bytes=4096"
    yield kafka
    kafka.run("stop")


@pytest.mark.slow
@pytest.mark.external
@pytest.mark.timeout(300)
@pytest.mark.parametrize("situation", SITUATIONS)
def test_on_apache_kafka(situation: Any, kafka: Kafka, tmp_path: Path) -> None:
    @contextmanager
    def stopped(_: World) -> Iterator[Path]:
        kafka.kill(1)
        yield kafka.data
        kafka.start()

    topic = f"numbers{SITUATIONS.index(situation)}"
    world = World(kafka.start(), topic, tmp_path, stopped, [scan, export, sink, job, spark])
    with world.exits:
        situation(world)


@pytest.fixture
def filled(broker: Any, topic: str) -> str:
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, [f'{{"n": {n}}}' for n in range(50)], partition=0)
    return topic


def expire_before(owner: Any, step: str, broker: Any, topic: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Deletes the first 33 records just before a step of a reader."""
    original = getattr(owner, step)

    def late(*arguments: Any, **options: Any) -> Any:
        headwater.Admin(broker).delete_records({(topic, 0): 33})
        return original(*arguments, **options)

    monkeypatch.setattr(owner, step, late)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::headwater.errors.DataLossWarning")
@pytest.mark.parametrize("step", ["look", "narrow"])
def test_a_query_without_a_start_gets_its_answer(target: Any, filled: str, step: str, monkeypatch: Any) -> None:
    expire_before(TopicSource, step, target, filled, monkeypatch)
    found = headwater.sql(f'SELECT n FROM "{filled}" LIMIT 10', target).fetchall()
    # Records that have been fetched before their deletion are not fetched again.
    assert found in [[(n,) for n in range(first, first + 10)] for first in (0, 33)]


@pytest.mark.filterwarnings("ignore::headwater.errors.DataLossWarning")
def test_records_that_expire_before_their_format_is_recognized(target: Any, filled: str, monkeypatch: Any) -> None:
    pin = TopicSource.pin

    def pin_and_expire(source: TopicSource) -> list[int]:
        partitions = pin(source)
        headwater.Admin(target).delete_records({(filled, 0): 33})
        return partitions

    monkeypatch.setattr(TopicSource, "pin", pin_and_expire)
    assert headwater.sql(f'SELECT n FROM "{filled}" LIMIT 2', target).fetchall() == [(33,), (34,)]


def test_records_that_expire_during_a_scan_are_reported(target: Any, filled: str) -> None:
    choices = [{"start": 0}, {}, {"start": 0, "on_data_loss": "deleted"}]
    strict, *others = scans = [headwater.scan(filled, target, **options) for options in choices]
    assert [each.count() for each in scans] == [50] * 3
    headwater.Admin(target).delete_records({(filled, 0): 33})
    message = f"{filled}-0: offsets 0 to 32 were deleted"
    with pytest.raises(DataLossError, match=f'{message}.*\nhint: `on_data_loss="deleted"`'):
        strict.count()
    for each in others:
        with pytest.warns(DataLossWarning, match=message):
            assert each.count() == 17


@pytest.mark.parametrize("step", ["resume", "pin_next_records"])
def test_a_first_export_takes_what_is_left(
    broker: Any, filled: str, step: str, tmp_path: Path, monkeypatch: Any
) -> None:
    expire_before(Feed, step, broker, filled, monkeypatch)
    with pytest.warns(DataLossWarning, match="offsets 0 to 32 were deleted"):
        assert headwater.export(filled, broker, tmp_path).records == 17


def test_a_page_that_runs_twice_gets_the_hint_to_overwrite(tmp_path: Path) -> None:
    def page(**options: Any) -> int:
        with headwater.Broker() as broker, headwater.Producer(broker) as producer:
            producer.send("flights", "{}").result()
            return headwater.export("flights", broker, tmp_path, **options).records

    page()
    with pytest.raises(DataLossError) as caught:
        page()
    message, hint = "".join(caught.value._render_traceback_()).splitlines()
    assert message.startswith("DataLossError: topic flights was recreated")
    assert hint.endswith("to delete the old rows instead, export this topic with `overwrite=True`")
    assert caught.value.kinds == {"recreated"}
    assert not any("transfer.py" in frame.filename for frame in traceback.extract_tb(caught.tb))
    assert page(overwrite=True) == 1


def test_a_scan_continues_in_an_embedded_copy_and_in_its_backup(broker: Any, filled: str, tmp_path: Path) -> None:
    start = headwater.scan(filled, broker, end=48).end_offsets.text
    with headwater.Broker() as copy:
        headwater.copies.clone(filled, copy, source=broker)
        headwater.copies.backup(copy, tmp_path)
        assert [headwater.scan(filled, place, start=start).count() for place in (copy, tmp_path)] == [2, 2]
