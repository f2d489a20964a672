"""An export that runs for a long time on its defaults."""

from __future__ import annotations

import pickle
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
import pytest
from deltalake import DeltaTable
from headwater import connect, lake, streams
from headwater._headwater import Plan
from headwater._runtime.topics import without_private_topics
from headwater.errors import CorruptRecordError, DataLossError, DataLossWarning, MisuseError, StorageError
from headwater.lake._commits.merge import SIMILAR_FILES_MIN
from headwater.lake._formats.parquet.table import ParquetDirectory
from headwater.lake._readers import tail
from headwater.lake._records.feed import Feed
from headwater.lake._workers.selection import Selection
from support.lakes import Lake
from support.waiting import until


def holders(table: Lake) -> list[str]:
    listed = headwater.Admin(table.target).describe_topic_config(table.topic)["retention.groups"].value
    return list(filter(None, (listed or "").split(",")))


def counting(monkeypatch: pytest.MonkeyPatch, owner: Any, name: str) -> list[None]:
    calls: list[None] = []
    original = getattr(owner, name)
    monkeypatch.setattr(
        owner, name, lambda *arguments, **options: calls.append(None) or original(*arguments, **options)
    )
    return calls


@pytest.mark.parametrize(
    ("format", "merge", "files"),
    [
        ("delta", None, 1),
        ("iceberg", None, 1),
        ("parquet", None, SIMILAR_FILES_MIN),
        ("delta", False, SIMILAR_FILES_MIN),
    ],
)
def test_following_merges_by_default(new_lake: Callable[..., Lake], format: str, merge: Any, files: int) -> None:
    table = new_lake(format)
    table.send(SIMILAR_FILES_MIN)
    with table.exporter(commit_records=1, merge=merge) as exporter:
        exporter.catch_up()
    assert lake.describe_table(table.to).files == files


def test_an_idle_export_does_not_load_its_table(directory: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    directory.send(2)
    lookups = counting(monkeypatch, Selection, "look_up")
    loads = counting(monkeypatch, ParquetDirectory, "refresh")
    with directory.exporter(commit_interval=0.01) as exporter:

        def is_quiet() -> bool:
            loads.clear()
            lookups.clear()
            until(lambda: len(lookups) >= 3)
            return not loads

        until(is_quiet)
        directory.send(1)
        until(lambda: exporter.progress.records == 3)


def test_an_idle_sink_does_not_load_its_table(directory: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    directory.send(2)
    sink = connect.LakeSink(topic=directory.topic, to=directory.to, commit_interval=0.01)
    with connect.Runner({directory.topic: sink}, directory.target) as runner:
        runner.catch_up()
        loads = counting(monkeypatch, ParquetDirectory, "refresh")
        runner.catch_up()
        assert not loads
        directory.send(1)
        runner.catch_up()
    directory.check_complete()


def test_a_pattern_skips_private_topics_and_keeps_mixed_values(tmp_path: Path) -> None:
    with headwater.Broker(config={"group.initial.rebalance.delay.ms": 0}) as broker:
        with headwater.Producer(broker) as producer:
            producer.produce_many("logs", ['{"level": "info"}', "started", '{"level": "warn"}', "stopped"])
            producer.produce("audit-changelog", {"shop": "a"})
        job = streams.Job("count", broker)
        job.stream("audit-changelog", "shop string").key_by("shop").agg(n=streams.count()).to("counts")
        job.catch_up()
        connect.Runner({"p": connect.LakeSink(topic="counts", to=tmp_path / "sink")}, broker).catch_up()
        done = headwater.export("*", broker, tmp_path / "lake")
        assert list(done.topics) == ["audit-changelog", "counts", "logs"]
        values = headwater.scan("logs", broker, lake=tmp_path / "lake").to_arrow()["value"].to_pylist()
        assert sorted(values) == ["started", "stopped", '{"level": "info"}', '{"level": "warn"}']
        # For one table, the user can choose.
        with pytest.raises(MisuseError, match="cannot tell the format"):
            headwater.export("logs", broker, tmp_path / "logs")


def test_private_topics() -> None:
    of_job = ["a-b-task-assignment", "a-b-changelog", "a-b-definition", "a-b-repartition-1"]
    others = ["a-changelog", "a-b", "a-b-counts"]
    assert without_private_topics([*of_job, "_connect-p.status", "headwater-copies", *others]) == others


@pytest.mark.strict_warnings
@pytest.mark.parametrize("on_data_loss", ["fail", "deleted"])
@pytest.mark.parametrize("step", ["resume", "read_next"])
def test_a_query_that_the_export_and_the_retention_overtake(
    directory: Lake, step: str, on_data_loss: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    directory.send(2)
    directory.export()
    directory.send(4)

    def overtaken(*arguments: Any, **options: Any) -> Any:
        monkeypatch.undo()
        directory.export()
        headwater.Admin(directory.target).delete_records(directory.topic)
        return getattr(Feed, step)(*arguments, **options)

    monkeypatch.setattr(Feed, step, overtaken)
    assert directory.scan(on_data_loss=on_data_loss)["n"].to_pylist() == list(range(6))


def overtake(table: Lake, values: Any = 2, **options: Any) -> None:
    """Exports and deletes all records, also some that a running scan must not return."""
    table.send(values)
    table.export(**options)
    headwater.Admin(table.target).delete_records(table.topic)


def pinned_scan(table: Lake, **options: Any) -> headwater.Scan:
    """Returns a scan of 2 exported records and 6 others. As a pickle, it has none of them in memory."""
    table.send(2)
    table.export()
    table.send(6)
    return pickle.loads(pickle.dumps(headwater.scan(table.topic, table.target, lake=table.to, **options)))


@pytest.mark.strict_warnings
@pytest.mark.parametrize("on_data_loss", ["fail", "deleted"])
def test_an_overtaken_scan_continues_in_the_table(local: Lake, on_data_loss: str) -> None:
    scan = pinned_scan(local, on_data_loss=on_data_loss)
    overtake(local, [{"new": 1}], merge=local.format != "parquet")
    assert sorted(pa.table(scan)["n"].to_pylist()) == list(range(8))
    assert scan.count() == 8


def test_an_overtaken_scan_only_reports_real_losses(directory: Lake) -> None:
    scan = pinned_scan(directory, on_data_loss="deleted")
    directory.export(end=2)
    headwater.Admin(directory.target).delete_records({(directory.topic, 0): 3, (directory.topic, 1): 2})
    with pytest.warns(DataLossWarning) as caught:
        assert sorted(pa.table(scan)["n"].to_pylist()) == [0, 1, 2, 3, 5, 6, 7]
    assert [str(each.message) for each in caught] == [
        f"{directory.topic}-0: offset 2 was deleted, the partition starts at 3"
    ]


def test_an_overtaken_scan_reports_what_the_export_has_skipped(directory: Lake) -> None:
    scan = pinned_scan(directory, on_data_loss="deleted")
    headwater.Admin(directory.target).delete_records({(directory.topic, 0): 2})
    with pytest.warns(DataLossWarning):
        overtake(directory, on_data_loss="deleted")
    with pytest.warns(DataLossWarning, match="has skipped deleted records"):
        assert sorted(pa.table(scan)["n"].to_pylist()) == [0, 1, 3, 4, 5, 6, 7]


@pytest.mark.strict_warnings
@pytest.mark.parametrize("on_data_loss", ["fail", "deleted"])
def test_a_scan_that_is_overtaken_during_inference_has_all_fields(
    directory: Lake, on_data_loss: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    directory.send(2)
    directory.export()
    directory.send([{"new": 1}] * 2)
    pin_next_records = Feed.pin_next_records

    def overtaken(*arguments: Any) -> Any:
        monkeypatch.undo()
        records = pin_next_records(*arguments)
        overtake(directory, 0)
        return records

    monkeypatch.setattr(Feed, "pin_next_records", overtaken)
    assert directory.scan(on_data_loss=on_data_loss)["new"].to_pylist() == [None, None, 1, 1]


@pytest.mark.strict_warnings
@pytest.mark.filterwarnings("ignore:.*file stream")
@pytest.mark.parametrize("on_data_loss", ["fail", "deleted"])
def test_an_overtaken_scan_repeats_no_row(directory: Lake, on_data_loss: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def two_rows_and_the_rest(plan: Plan) -> Iterator[Any]:
        monkeypatch.undo()
        yield from tail._batches(plan.narrow({0: (0, 3)}))
        # The table takes over the records up to 5, and the topic keeps the others.
        directory.export(end=3, merge=True)
        headwater.Admin(directory.target).delete_records({(directory.topic, 0): 3, (directory.topic, 1): 3})
        yield from tail._batches(plan.narrow({1: (1, 4)}))

    scan = pinned_scan(directory, columns=["n"], on_data_loss=on_data_loss)
    monkeypatch.setattr(tail, "_batches", two_rows_and_the_rest)
    assert sorted(pa.table(scan)["n"].to_pylist()) == list(range(8))


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_an_overtaken_scan_takes_no_other_rows_from_the_table(new_lake: Callable[..., Lake]) -> None:
    widened = new_lake()
    scan = pinned_scan(widened, start=1)
    overtake(widened, [{"n": 0.5}])
    with pytest.raises(StorageError, match="moved from the topic to its table"):
        scan.to_arrow()

    skipped = new_lake()
    scan = pinned_scan(skipped)
    headwater.Admin(skipped.target).delete_records({(skipped.topic, 0): 2})
    with pytest.raises(DataLossError):
        scan.to_arrow()
    overtake(skipped, on_data_loss="deleted")
    with pytest.raises(StorageError, match="moved from the topic to its table"):
        scan.to_arrow()


def test_a_query_still_reports_a_real_loss(directory: Lake) -> None:
    directory.send(2)
    directory.export()
    directory.send(2)
    headwater.Admin(directory.target).delete_records(directory.topic)
    with pytest.raises(DataLossError):
        directory.scan()


def test_the_table_of_another_topic_holds_nothing(new_lake: Callable[..., Lake]) -> None:
    orders = new_lake()
    payments = new_lake()
    payments.send(1)
    payments.export()
    with pytest.raises(MisuseError, match="follows the topic"):
        headwater.export(orders.topic, orders.target, payments.to, hold_retention=True)
    Path(payments.to).rename(orders.to)
    with pytest.raises(MisuseError, match="follows the topic"):
        headwater.export([orders.topic], orders.target, Path(orders.to).parent, hold_retention=True)
    assert holders(orders) == []


def test_a_table_of_some_partitions_holds_nothing(directory: Lake) -> None:
    directory.send(2)
    directory.export(partitions=[0])
    with pytest.raises(MisuseError, match=r"created with `partitions`.*forever"):
        directory.export(hold_retention=True)
    assert holders(directory) == []


def test_a_table_that_stops_keeps_its_hold(directory: Lake) -> None:
    directory.send([{"v": "text"}])
    with pytest.raises(CorruptRecordError):
        directory.export(value_schema="v long", hold_retention=True, group="g")
    assert holders(directory) == ["g"]


@pytest.mark.parametrize("group", [None, "named"])
def test_a_table_holds_with_one_group(directory: Lake, group: str | None) -> None:
    def export_as_one_of_many(**options: Any) -> None:
        headwater.export([directory.topic], directory.target, Path(directory.to).parent, value_format="json", **options)

    directory.send(2)
    export_as_one_of_many()
    export_as_one_of_many(hold_retention=True, group=group)
    (held,) = holders(directory)
    directory.send(2)
    directory.export(hold_retention=True, retype=True)
    assert holders(directory) == [held]
    assert headwater.Admin(directory.target).lag(held).total == 0


def test_an_iceberg_directory_keeps_its_recent_history(
    new_lake: Callable[..., Lake], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("headwater.lake._formats.iceberg.in_directory.SNAPSHOTS_MAX", 2)
    table = new_lake("iceberg")
    table.send(4)
    table.export(commit_records=1, merge=True)
    assert len(table.iceberg().snapshots()) == 5
    assert len(list(Path(table.to).rglob("*.parquet"))) == 5

    # Once they expire, the merged files go too.
    monkeypatch.setattr("headwater.lake._formats.iceberg.in_directory.KEPT_SECONDS", -60)
    table.send(1)
    table.export()
    assert len(table.iceberg().snapshots()) == 2
    assert len(list(Path(table.to).rglob("*.parquet"))) == 2
    assert len(list(Path(table.to).rglob("snap-*.avro"))) == 2
    table.check_complete()


def test_a_merge_in_delta_deletes_the_files_of_expired_versions(new_lake: Callable[..., Lake]) -> None:
    def files_after_merge() -> int:
        table.send(2)
        table.export(commit_records=1, merge=True)
        return len(list(Path(table.to).rglob("part-*.parquet")))

    table = new_lake("delta")
    assert (files_after_merge(), files_after_merge()) == (3, 6)
    DeltaTable(table.to).alter.set_table_properties({"delta.deletedFileRetentionDuration": "interval 0 seconds"})
    assert files_after_merge() == 4
    table.check_complete()


def test_the_lag_grows_between_commits_until_one_is_full(directory: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headwater.lake._workers.worker.LOOKUP_SECONDS_MAX", 0.05)
    directory.send(1)
    with directory.exporter(commit_interval="1h", commit_records=2) as exporter:
        exporter.catch_up()
        directory.send(1)
        until(lambda: exporter.progress.lag == 1)
        directory.send(1)
        until(lambda: exporter.progress.records == 3)
