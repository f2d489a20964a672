"""Tables with one row for each key, compared with a dict after each commit."""

from __future__ import annotations

import json
import os
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

import headwater
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
from headwater import connect, lake
from headwater.errors import CorruptRecordError, MisuseError
from headwater.lake._stores.urls import store_at
from support.lakes import Lake
from support.server import headwater as command

pytestmark = pytest.mark.filterwarnings("error::RuntimeWarning")


def send(table: Lake, *changes: tuple[int, dict[str, Any] | None]) -> None:
    with headwater.Producer(table.target) as producer:
        for key, row in changes:
            producer.produce(table.topic, row and json.dumps({"n": key, **row}), key=str(key))


def send_events(table: Lake, *events: tuple[int, str, int, int | None]) -> None:
    """Takes the partition, the operation, the database's time and the key."""
    with headwater.Producer(table.target) as producer:
        for partition, op, time, n in events:
            event = {"op": op, "before": None, "after": None if n is None else {"n": n}, "source": {"ts_ms": time}}
            producer.produce(table.topic, json.dumps(event), key=None if n is None else str(n), partition=partition)


def data_files(table: Lake) -> set[str]:
    return {path for path in store_at(table.to).paths() if "part-" in path}


@pytest.mark.long
def test_random_changes_between_days(anywhere: Lake) -> None:
    draw = random.Random(1)
    rows = {}
    days = {} if anywhere.format == "parquet" else {"partition_by": "at"}
    for step in range(4):
        changes = [
            (
                draw.randrange(40),
                draw.choice([None, *[{"v": step, "at": draw.choice([None, "2026-03-01", "2026-03-02"])}] * 3]),
            )
            for _ in range(30)
        ]
        send(anywhere, *changes)
        rows = {key: row for key, row in (rows | dict(changes)).items() if row}
        anywhere.export(**{"current_state": True, **days} if step == 0 else {})
        expected = [(key, row["v"], str(row["at"])) for key, row in sorted(rows.items())]
        found = anywhere.read().to_pylist()
        assert [(row["n"], row["v"], str(row["at_day" if days else "at"])) for row in found] == expected
        if anywhere.is_local:
            assert sorted(anywhere.polars().collect()["n"]) == sorted(rows)
    assert lake.describe_table(anywhere.to).records == len(rows)


@pytest.mark.long
def test_a_table_that_becomes_empty_stays_readable(local: Lake) -> None:
    partition_by = None if local.format == "parquet" else "__timestamp"
    for changes, expected in [([(1, {"v": 1})], [1]), ([(1, None)], []), ([(2, {"v": 1})], [2])]:
        send(local, *changes)
        local.export(current_state=True, partition_by=partition_by)
        assert local.column() == expected
        if local.format == "parquet":
            assert list(pd.read_parquet(local.to)["n"]) == expected
            assert len(data_files(local)) == 1


def test_only_files_with_changed_keys_are_replaced(directory: Lake) -> None:
    files = []
    for key in (1, 2, 2):
        send(directory, (key, {"v": 1}))
        directory.export(current_state=True)
        files.append(data_files(directory))
    assert files[0] == files[1] & files[2]
    assert len(files[2] - files[1]) == 1


@pytest.mark.long
def test_types_widen_as_in_any_export(local: Lake) -> None:
    send(local, (1, {"v": 1}), (2, {"v": 2}))
    local.export(current_state=True)
    send(local, (3, {"v": 0.5, "new": "x"}))
    local.export()
    send(local, (2, {"v": "text"}))
    with pytest.warns(Warning, match="do not fit"):
        assert local.export(bad_rows="column").bad_rows == 1
    assert (local.column("v"), local.column("new")) == ([1.0, None, 0.5], [None, None, "x"])
    send(local, (1, None))
    assert local.export().bad_rows == 0


@pytest.mark.long
def test_many_changes_take_several_commits(directory: Lake) -> None:
    send(directory, *((key, {"v": "x" * 100}) for key in range(500)))
    with (
        patch("headwater.lake._commits.current.CHANGES_BYTES_MAX", 20_000),
        patch("headwater._sources.changes.PENDING_BYTES_MIN", 1),
    ):
        done = directory.export(current_state=True, batch_size=20)
    assert (done.records, done.commits > 2, directory.column()) == (500, True, list(range(500)))


def test_a_second_exporter_loses_no_change(local: Lake) -> None:
    send(local, (1, {"v": 1}), (2, {"v": 1}))
    local.export(current_state=True)
    send(local, (1, None), (2, {"v": 2}))
    local.export(before_commit=lambda: (send(local, (2, {"v": 3})), local.exporter().catch_up()))
    assert (local.column(), local.column("v")) == ([2], [3])


def test_the_next_run_completes_a_commit_that_only_deletes(directory: Lake) -> None:
    for key in (1, 2):
        send(directory, (key, {"v": 1}))
        directory.export(current_state=True)
    send(directory, (1, None))
    killed = patch("headwater.lake._formats.parquet.publishing._replace_files", side_effect=RuntimeError)
    with killed, pytest.raises(RuntimeError):
        directory.export()
    directory.export()
    assert directory.column() == [2]


@pytest.mark.long
@pytest.mark.parametrize("format", ["iceberg", "delta"])
@pytest.mark.parametrize(("kept_seconds", "count"), [(600, 5), (0, 2)])
def test_replaced_files_are_deleted_later(
    new_lake: Callable[..., Lake], format: str, kept_seconds: int, count: int
) -> None:
    table = new_lake(format)
    with patch(f"headwater.lake._formats.{format}.transaction.KEPT_SECONDS", kept_seconds):
        for step in range(5):
            send(table, (1, {"v": step}))
            table.export(current_state=True)
    assert table.column("v") == [4]
    assert len(data_files(table)) == count if kept_seconds else len(data_files(table)) <= count
    if format == "iceberg":
        assert len(table.iceberg().inspect.manifests()) == 2
    if kept_seconds and format == "delta":
        assert pl.read_delta(table.to, version=0)["v"].to_list() == [0]


def test_delta_keeps_an_old_file_that_was_just_replaced(new_lake: Callable[..., Lake]) -> None:
    table = new_lake("delta")
    for step in range(3):
        send(table, (1, {"v": step}))
        table.export(current_state=True)
        for path in data_files(table):
            os.utime(Path(table.to) / path, (0, 0))
    assert len(data_files(table)) == 3


@pytest.mark.long
def test_a_truncation_also_removes_older_rows_that_arrive_later(local: Lake) -> None:
    send_events(local, (0, "c", 10, 1), (1, "c", 10, 2))
    local.export(current_state=True)
    send_events(local, (0, "t", 20, None), (0, "c", 30, 3))
    local.export()
    assert local.column() == [3]
    send_events(local, (1, "c", 15, 4), (1, "c", 30, 5))
    local.export()
    assert local.column() == [3, 5]


def test_the_later_of_two_partitions_has_the_row(local: Lake) -> None:
    send_events(local, (0, "c", 5, 1), (1, "c", 5, 2))
    local.export(current_state=True)
    send_events(local, (1, "u", 6, 1), (0, "u", 4, 2))
    with pytest.warns(RuntimeWarning, match="in several partitions"):
        local.export()
    assert (local.column("__partition"), local.column("__source_ts_ms")) == ([1, 1], [6, 5])


def send_key(table: Lake, key: str | bytes, value: object) -> None:
    with headwater.Producer(table.target) as producer:
        producer.produce(table.topic, None if value is None else json.dumps({"n": 1, "v": value}), key=key)


@pytest.mark.parametrize(
    "schema", ["struct<id long>", "struct<typo long>", pa.struct([("id", pa.int64())]), "float", "string"]
)
def test_chosen_types_cannot_confuse_keys(directory: Lake, schema: Any) -> None:
    for region in "ab":
        send_key(directory, json.dumps({"id": 1, "region": region}), region)
    options: dict[str, Any] = {"current_state": True, "key_format": "json"}
    with pytest.raises(MisuseError, match="different keys could become one row"):
        headwater.scan(directory.topic, directory.target, key_schema=schema, **options).to_arrow()
    message = "cannot have a `key_schema`"
    with pytest.raises(MisuseError, match=message):
        directory.export(key_schema=schema, **options)
    directory.export(**options)
    with pytest.raises(MisuseError, match=message):
        directory.export(key_schema=schema, retype=True)
    assert sorted(directory.column("v")) == ["a", "b"]


def test_an_outdated_proto_file_cannot_merge_keys(directory: Lake) -> None:
    # The keys differ only in field 2.
    send_key(directory, b"\x08\x01\x10\x01", 1)
    send_key(directory, b"\x08\x01\x10\x02", 2)
    schema = 'syntax = "proto3"; message Key { int64 id = 1; }'
    with pytest.raises(MisuseError, match=r"(?s)cannot have a `key_schema`.*leave out `key_format`"):
        directory.export(current_state=True, key_format="protobuf", key_schema=schema)
    directory.export(current_state=True)
    assert sorted(directory.column("v")) == [1, 2]


def test_a_history_with_partial_keys_has_no_current_state(directory: Lake) -> None:
    send_key(directory, '{"id": 1, "region": "a"}', 1)
    directory.export(key_format="json", key_schema="struct<id long>")
    with pytest.raises(MisuseError, match="different keys could become one row"):
        directory.scan(current_state=True)


@pytest.mark.parametrize("form", ["{}", '{{"id": {}}}'])
@pytest.mark.parametrize("id", ['"2026-01-01T00:00:00.000+00:00"', "1.50", "7"])
def test_a_key_finds_its_row_after_a_retype(directory: Lake, form: str, id: str) -> None:
    send_key(directory, form.format(id), 1)
    directory.export(current_state=True, key_format="json")
    send_key(directory, form.format('"text"'), 2)
    with pytest.raises(CorruptRecordError, match=r"(?s)does not fit.*so export to a new table"):
        directory.export()
    with pytest.warns(RuntimeWarning, match="(?s)do not fit.*so export to a new table"):
        directory.export(bad_rows="column")
    with pytest.warns(RuntimeWarning, match="(?s)still has bad rows.*bad key needs a new table"):
        directory.export(retype=True)
    assert 1 in directory.column("v")
    send_key(directory, form.format(id), None)
    directory.export()
    assert 1 not in directory.column("v")


def test_keys_that_differ_only_in_nanoseconds_are_reported(directory: Lake) -> None:
    for nanos in (1, 2):
        send_key(directory, f'{{"at": "2026-01-01T00:00:00.00000000{nanos}Z"}}', nanos)
    with pytest.warns(RuntimeWarning, match="different keys can become equal; leave out `key_format`"):
        directory.export(current_state=True, key_format="json")
    directory.export(current_state=True, overwrite=True)
    assert sorted(directory.column("v")) == [1, 2]


def test_keys_that_the_files_cannot_tell_apart_are_reported(directory: Lake) -> None:
    for key in ('{"id": "2"}', '{"id": [1]}'):
        send_key(directory, key, 1)
    with pytest.warns(RuntimeWarning) as caught:
        directory.export(current_state=True, key_format="json")
    assert any("later changes can miss their rows" in str(each.message) for each in caught)


@pytest.mark.long
def test_a_record_without_a_key_stays_bad(local: Lake) -> None:
    send(local, (1, {"v": 1}))
    with headwater.Producer(local.target) as producer:
        producer.produce(local.topic, json.dumps({"n": 2, "v": 2}))
    assert local.export(current_state=True, bad_rows="column").bad_rows == 1
    send(local, (1, {"v": 3}))
    with pytest.warns(RuntimeWarning, match="still has bad rows"):
        local.export(retype=True)
    assert (local.column("v"), local.column("__value_error")) == ([3, None], [None, "it has no key"])


@pytest.mark.long
@pytest.mark.parametrize(
    "options",
    [
        {"key_format": "json"},
        {"columns": ["n"]},
        {"value_schema": "n int"},
        {"value_format": "bytes"},
        {"value_format": "bytes", "key_format": "json"},
    ],
    ids=str,
)
def test_other_columns(directory: Lake, options: dict[str, Any]) -> None:
    for changes in [(1, {"v": 1}), (2, {"v": 1})], [(1, None), (2, {"v": 2}), (3, {"v": 1})]:
        send(directory, *changes)
        directory.export(current_state=True, **options)
    assert len(pd.read_parquet(directory.to)) == 2


@pytest.mark.long
def test_the_command_and_the_sink(directory: Lake, tmp_path: Path) -> None:
    send(directory, (1, {"v": 1}), (1, {"v": 2}))
    command("export", directory.topic, "--to", directory.to, "--current-state", "-b", directory.target)
    send(directory, (1, {"v": 3}))
    command("export", directory.topic, "--to", directory.to, "-b", directory.target)
    sink = connect.LakeSink(topic=directory.topic, to=tmp_path / "sink", current_state=True)
    connect.Runner({directory.topic: sink}, directory.target).catch_up()
    assert directory.column("v") == list(pd.read_parquet(sink.to)["v"]) == [3]


def test_options_that_make_no_sense(directory: Lake, tmp_path: Path) -> None:
    send(directory, (1, {"v": 1}))
    for options, message in [
        ({"retention": "7d", "partition_by": "__timestamp"}, "still current"),
        ({"partition_by": "__timestamp"}, "(?s)count it twice.*delta"),
        ({"start": "2026-01-01"}, "late changes"),
        ({"end": "2026-01-01"}, "cannot have an `end`"),
        ({"end": 1}, "cannot have an `end`"),
        ({"key_format": "json", "key_schema": "long"}, "cannot have a `key_schema`"),
    ]:
        with pytest.raises(MisuseError, match=message):
            directory.export(current_state=True, **options)
    directory.export(current_state=True)
    with pytest.raises(MisuseError, match="has its current state"):
        directory.scan()
    with pytest.raises(MisuseError, match="True instead of False"):
        directory.export(current_state=False)
    headwater.export(directory.topic, directory.target, tmp_path / "history")
    with pytest.raises(MisuseError, match="created without `current_state`"):
        headwater.export(directory.topic, directory.target, tmp_path / "history", current_state=True)


def test_events_after_plain_rows(directory: Lake) -> None:
    send(directory, (1, {"v": 1}))
    directory.export(current_state=True)
    send_events(directory, (0, "u", 1, 2))
    directory.export()
    assert directory.column() == [1, 2]


def test_a_late_marker_deletes_although_columns_are_chosen(local: Lake) -> None:
    send(local, (1, {"v": 1}), (2, {"v": 1}))
    local.export(current_state=True, columns=["n"])
    send(local, (1, {"__deleted": "true"}))
    local.export()
    assert local.column() == [2]


@pytest.mark.long
@pytest.mark.parametrize("options", [{}, {"envelope": "debezium"}, {"columns": ["n"]}], ids=str)
def test_events_with_numbers_as_keys_after_a_tombstone(local: Lake, options: dict[str, Any]) -> None:
    keys = [1, 2**24 + 1, 2**25 + 1]
    with headwater.Producer(local.target) as producer:
        producer.send(local.topic, None, key="none").result()
        if "columns" not in options:
            local.export(current_state=True, **options)
        for n in keys:
            event = {"op": "c", "before": None, "after": {"n": n}, "source": {}}
            producer.send(local.topic, json.dumps(event), key=n.to_bytes(8)).result()
    local.export(current_state=True, **options)
    assert local.column() == keys
