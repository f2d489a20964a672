"""What a table holds: continued runs, columns that change, days, merged files, and the union with the log."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, date, datetime
from decimal import Decimal
from importlib.metadata import version
from pathlib import Path
from typing import Any

import deltalake
import duckdb
import headwater
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest
from headwater import lake
from headwater.errors import CorruptRecordError, MisuseError
from support.lakes import Lake


@pytest.mark.long
def test_runs_continue_widen_and_merge(anywhere: Lake) -> None:
    assert lake.describe_table(anywhere.to) is None
    assert anywhere.export().records == 0
    anywhere.send([{"amount": 20}] * 5)
    progress = anywhere.export(commit_records=3)
    assert (progress.records, progress.commits) == (5, 2)
    assert anywhere.export().commits == 0
    anywhere.send([{"amount": 19.99}])
    assert anywhere.scan()["amount"].to_pylist() == [20] * 5 + [19.99]
    # The table knows its format and its options.
    done = headwater.export(anywhere.topic, anywhere.target, anywhere.to)
    assert (done.records, done.lag, done.end_offsets) == (1, 0, {0: 3, 1: 3})
    # A directory also has the empty file of the first run.
    assert lake.merge(anywhere.to) == 3 + (anywhere.format == "parquet")
    table = lake.describe_table(anywhere.to)
    assert (table.topic, table.format) == (anywhere.topic, anywhere.format)
    assert (table.end_offsets, table.records, table.files) == ({0: 3, 1: 3}, 6, 1)
    assert anywhere.column("amount") == [20] * 5 + [19.99]


@pytest.mark.long
def test_fields_appear_and_types_widen(local: Lake) -> None:
    first = {"later": None, "empty": {}, "user": {"id": 1}, "items": [{"price": 1}], "big": 2**62 + 1, "round": 2**62}
    second = {"user": {"id": 2, "name": "Ada"}, "items": [{"price": 2, "unit": "kg"}], "first name": "x"}
    third = {"later": 7, "empty": {"a": True}, "items": [{"price": 0.5}, None], "big": 0.25, "round": 0.5}
    for value in (first, second, third):
        local.send([value])
        before = local.scan() if local.sent > 1 else None
        local.export()
        assert before in (None, local.scan())
        assert local.polars().collect().height == local.sent
    expected = {
        "later": [None, None, 7],
        "empty": [{"a": None}, None, {"a": True}],
        "user": [{"id": 1, "name": None}, {"id": 2, "name": "Ada"}, None],
        "items": [[{"price": 1, "unit": None}], [{"price": 2, "unit": "kg"}], [{"price": 0.5, "unit": None}, None]],
        "big": [2**62 + 1, None, Decimal("0.25")],
        "round": [2**62, None, 0.5],
        "first name": [None, "x", None],
    }
    for rows in (local.read(), local.scan(), local.polars().sort("n").collect().to_arrow()):
        assert rows.select(list(expected)).to_pydict() == expected


@pytest.mark.filterwarnings("ignore:the stored values of")
def test_durations_of_any_unit_become_microseconds(local: Lake) -> None:
    for unit in ("ms", "ns"):
        local.send([{"wait": "PT1.5S"}])
        with pytest.warns(RuntimeWarning, match="`wait` becomes a number of microseconds"):
            local.export(value_schema=f"wait duration[{unit}], ...")
    assert local.column("wait") == [1_500_000] * 2


@pytest.mark.filterwarnings("error::RuntimeWarning", "ignore:.*becomes a number of microseconds")
@pytest.mark.parametrize("retype", [False, True])
@pytest.mark.parametrize(
    ("value", "old", "new"),
    [
        (1500, "duration[ms]", "duration[s]"),
        ([1500], "array<timestamp[ms]>", "array<timestamp[s]>"),
        (1772323200, "timestamp", "timestamp[us, tz=UTC]"),
        ({"a": "2026-03-01 10:00"}, "struct<a timestamp[us, tz=Europe/Berlin]>", "struct<a timestamp>"),
    ],
)
def test_another_unit_or_zone_is_reported_once(
    directory: Lake, value: object, old: str, new: str, retype: bool
) -> None:
    directory.send([{"at": value}])
    directory.export(value_schema=f"at {old}, ...")
    first = directory.column("at")
    directory.send([{"at": value}])
    with pytest.warns(RuntimeWarning, match="the stored values of `at.*` were read as (duration|timestamp)"):
        directory.export(value_schema=f"at {new}, ...", retype=retype)
    directory.send([{"at": value}])
    directory.export()
    stored = directory.column("at")
    assert first[0] == stored[0] != stored[1] == stored[2]


def test_options_that_are_not_stored_are_reported(directory: Lake, caplog: pytest.LogCaptureFixture) -> None:
    directory.send([{"x": 1}])
    directory.export()
    directory.export(value_schema="x double, ...")
    assert "repeat them in each export" in caplog.text
    caplog.clear()
    directory.send([{"x": 2}])
    directory.export(value_schema="x double, ...")
    directory.export(value_schema="x double, ...")
    directory.export()
    assert "repeat them" not in caplog.text


@pytest.mark.filterwarnings("ignore:values that are not valid JSON")
def test_values_that_do_not_fit_a_partial_schema_are_counted(directory: Lake) -> None:
    directory.send([{"name": "text"}] * 20)
    with headwater.Producer(directory.target) as producer:
        producer.produce(directory.topic, "not JSON")
    with pytest.raises(CorruptRecordError, match="expected long"):
        directory.export(value_schema="name long, ...")
    assert directory.export(value_schema="name long, ...", bad_rows="column").bad_rows == 21


def test_an_overwrite_without_records_does_not_call_the_table_missing(
    directory: Lake, caplog: pytest.LogCaptureFixture
) -> None:
    directory.send([{"v": 1}])
    directory.export()
    with pytest.raises(MisuseError, match="cannot replace"):
        directory.export(overwrite=True, start="latest", columns=["v"])
    assert "does not exist" not in caplog.text


def test_a_following_export_reports_once_what_is_not_stored(directory: Lake, caplog: pytest.LogCaptureFixture) -> None:
    def follow(warning: str, **options: Any) -> None:
        with directory.exporter(**options) as exporter:
            exporter.catch_up()
            assert warning in caplog.text
            exporter.catch_up()
            directory.send([{"x": 1}])
            exporter.catch_up()
        assert caplog.text.count(warning) == 1

    follow("the table does not exist yet", columns=["n", "x"])
    follow("repeat them in each export", value_schema="x double, ...")
    caplog.clear()
    directory.export(value_schema="x double, ...")
    assert "repeat them" not in caplog.text


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
@pytest.mark.parametrize("new", ["struct<a duration[s]>", "map<string, duration[s]>", "variant"])
def test_a_table_remembers_the_unit_of_a_field_that_was_left_out(directory: Lake, new: str) -> None:
    for schema in ("n long, waits struct<a duration[ms]>", "n long"):
        directory.send([{"waits": {"a": 2000}}])
        directory.export(value_schema=schema)
    with pytest.warns(RuntimeWarning, match=r"`waits.a` were read as duration\[ms\]"):
        directory.export(value_schema=f"n long, waits {new}", retype=True)


@pytest.mark.filterwarnings("ignore:.*becomes a number of microseconds", "ignore:the stored values of")
@pytest.mark.parametrize("kind", ["{}", "array<{}>", "struct<a {}>", "map<string, {}>"])
def test_numbers_and_durations_never_share_a_column(local: Lake, kind: str) -> None:
    def nested(value: object) -> object:
        return value if kind == "{}" else [value] if kind.startswith("array") else {"a": value}

    def export(type: str, **options: Any) -> None:
        local.export(value_schema=f"wait {kind.format(type)}, ...", **options)

    def stored() -> list[object]:
        return [dict(value) if kind.startswith("map") else value for value in local.scan()["wait"].to_pylist()]

    local.send([{"wait": nested(1500)}])
    export("long")
    local.send([{"wait": nested(2500)}])
    with pytest.raises(MisuseError, match=r"(?s)cannot change from long to duration.*retype=True"):
        export("duration[ms]")
    export("duration[ms]", retype=True)
    assert stored() == [nested(1_500_000), nested(2_500_000)]

    local.send([{"wait": nested(3)}])
    with pytest.raises(MisuseError, match="cannot change from duration to long"):
        export("long")
    with pytest.raises(MisuseError, match=r"PT1\.5S"):
        export("long", retype=True)
    export("duration[s]", retype=True)
    assert stored() == [nested(1_500_000), nested(2_500_000), nested(3_000_000)]
    export("string", retype=True)
    assert stored() == [nested("PT1.5S"), nested("PT2.5S"), nested("PT3S")]


@pytest.mark.filterwarnings("ignore:.*becomes a number of microseconds", "ignore:the stored values of")
def test_durations_keep_their_length_in_another_container(local: Lake) -> None:
    local.send([{"waits": {"a": 1500}}])
    local.export(value_schema="waits struct<a duration[ms]>, ...")
    local.export(value_schema="waits map<string, duration[ms]>, ...", retype=True)
    assert local.scan()["waits"].to_pylist() == [[("a", 1_500_000)]]
    with pytest.raises(MisuseError, match=r"PT1\.5S"):
        local.export(value_schema="waits struct<a long>, ...", retype=True)
    local.export(value_schema="waits struct<a string>, ...", retype=True)
    assert local.column("waits") == [{"a": "PT1.5S"}]


@pytest.mark.parametrize(
    ("value", "kind"),
    [(1500, "duration[ns]"), (2**63 - 1, "duration[ms]"), (1500, "timestamp[ns]"), ([1500], "array<duration[ns]>")],
)
def test_retyping_refuses_times_that_microseconds_would_change(local: Lake, value: object, kind: str) -> None:
    local.send([{"wait": value}])
    local.export()
    with pytest.raises(MisuseError, match="does not hold all stored values in the microseconds of a table"):
        local.export(value_schema=f"wait {kind}, ...", retype=True)
    assert local.column("wait") == [value]


def test_types_that_not_every_format_has(local: Lake) -> None:
    schema = "n tinyint, at timestamp[ns], price decimal(9,2), tags map<string, smallint>, on date"
    local.send([{"at": "2026-03-01T10:00:00.123456789", "price": 1.25, "tags": {"a": 1}, "on": "2026-03-02"}, {}])
    with pytest.warns(RuntimeWarning, match="`at` loses its nanoseconds"):
        local.export(value_schema=schema)
    local.send([{"tags": {"b": 0.5}}])
    local.export(value_schema=schema.replace("smallint", "double"))
    assert local.column("at")[0] == datetime(2026, 3, 1, 10, 0, 0, 123456)
    assert local.column("price")[0] == Decimal("1.25")
    assert local.scan()["tags"].to_pylist() == [[("a", 1)], None, [("b", 0.5)]]
    assert local.polars().filter(pl.col("on") == date(2026, 3, 2)).collect().height == 1


def test_chosen_types_keep_a_stray_value_from_changing_the_table(directory: Lake) -> None:
    directory.send([{"amount": 1, "zip": "007"}])
    directory.export()
    directory.send([{"amount": "n/a"}])
    with pytest.raises(MisuseError, match="`zip` cannot change from string to long"):
        directory.export(value_schema="n long, zip long")
    with pytest.raises(headwater.errors.CorruptRecordError, match="offset 0"):
        directory.export(value_schema="n long, amount long")
    directory.export(value_schema="n long, amount long", bad_rows="column")
    assert directory.column("__value_raw") == [None, b'{"n": 1, "amount": "n/a"}']


@pytest.mark.long
def test_late_records_join_their_day(local: Lake) -> None:
    local.send(6, days=[0, 1, 2])
    local.export(partition_by="__timestamp")
    local.send(2, days=[3, 0])
    local.export(merge=True)
    assert local.column("record_timestamp_day") == [date(2026, 3, day) for day in (1, 2, 3, 1, 2, 3, 4, 1)]
    assert lake.describe_table(local.to).files == 4
    midnight = datetime(2026, 3, 1, tzinfo=UTC)
    for condition in (pl.col("record_timestamp_day") == midnight.date(), pl.col("__timestamp") == midnight):
        assert sorted(local.polars().filter(condition).collect()["n"]) == [0, 3, 7]


def test_the_day_of_a_nested_field(directory: Lake) -> None:
    directory.send([{"order": {"at": "2026-03-02"}}])
    with pytest.raises(MisuseError, match=r"name `__fields` and `order\.at` in `columns`"):
        directory.export(partition_by="order.at")
    directory.export(partition_by="order.at", columns=["__fields", "order.at"])
    assert directory.column("order_at_day") == [date(2026, 3, 2)]


def test_the_day_of_a_field(local: Lake) -> None:
    local.export(partition_by="day(paid at)")
    texts = ["2026-03-01T23:30:00-02:00", "1969-12-31 23:59:59", None, "../soon", "2026-03-02"]
    local.send({"paid at": text} for text in texts)
    with pytest.warns(RuntimeWarning, match="not valid times"):
        local.export(partition_by="day(paid at)", commit_records=3, merge=True)
    days = local.column("paid_at_day")
    if version("duckdb").startswith("1."):
        # Early versions of DuckDB 1.5 read all days as text if a folder has none.
        days = [day and date.fromisoformat(str(day)) for day in days]
    assert days == [date(2026, 3, 2), date(1969, 12, 31), None, None, date(2026, 3, 2)]
    assert local.scan()["paid at"].to_pylist() == texts
    if local.format == "parquet":
        for frame in (pd.read_parquet(local.to).sort_values("n"), local.polars().collect().sort("n")):
            assert pa.array(frame["paid_at_day"]).to_pylist() == days


@pytest.mark.parametrize("limit", ["file_writer.UNFINISHED_FILES_MAX", "commit.FILE_BYTES_MAX"])
def test_limits_start_new_files(directory: Lake, monkeypatch: pytest.MonkeyPatch, limit: str) -> None:
    monkeypatch.setattr("headwater.lake._tables.file_writer.SORT_BYTES_MAX", 1)
    monkeypatch.setattr(f"headwater.lake._tables.{limit}", 2)
    directory.send(30, days=range(5))
    assert directory.export(partition_by="__timestamp").files > 5
    directory.check_complete()


def test_following_merges_only_similar_files(directory: Lake) -> None:
    directory.send(1000)
    directory.export()
    (large,) = Path(directory.to).rglob("part-*.parquet")
    with directory.exporter(merge=True, commit_records=1) as exporter:
        directory.send(10)
        exporter.catch_up()
    assert large.exists()
    assert lake.describe_table(directory.to).files == 2
    directory.check_complete()


@pytest.mark.long
def test_history_and_tail_are_one_table(local: Lake) -> None:
    local.send(6)
    offsets = local.export().end_offsets
    headwater.Admin(local.target).delete_records({(local.topic, 0): offsets[0]})
    local.send([{"new": 1}] * 4)
    union = headwater.scan(local.topic, local.target, lake=local.to, columns=["n", "__topic", "new"])
    assert union.count() == 10
    local.send(1)
    local.export()
    expected = [(n, local.topic, 1 if n >= 6 else None) for n in range(10)]
    assert duckdb.sql('FROM "union" ORDER BY n').fetchall() == sorted(pl.DataFrame(union).rows()) == expected
    assert (union.count(), union.end_offsets) == (10, {0: 5, 1: 5})
    assert pa.table(headwater.scan(local.topic, local.target, lake=local.to, columns=["__topic"])).num_rows == 11


def test_bytes_a_start_and_selected_partitions(directory: Lake) -> None:
    directory.send(6, days=range(6))
    directory.export(value_format="bytes", start=date(2026, 3, 3), partitions=[1])
    with pytest.warns(RuntimeWarning, match="lacks the other records"):
        rows = pa.table(headwater.scan(directory.topic, directory.target, lake=directory.to))
    assert rows["value"].to_pylist() == [b'{"n": 1}', b'{"n": 3}', b'{"n": 5}']
    assert rows["headers"][0].as_py() == [{"key": "h", "value": b"v"}]


def test_mistakes_change_nothing(directory: Lake, tmp_path: Path) -> None:
    directory.send(1)
    with pytest.raises(MisuseError, match="`n` has the type long"):
        directory.export(partition_by="day(n)")
    directory.export(value_schema=pa.schema({"n": pa.int64()}), config={"client.id": "secret"})
    assert b"secret" not in next(Path(directory.to).rglob("table.parquet")).read_bytes()
    for options, message in [
        ({"format": "delta"}, "has the format parquet"),
        ({"partition_by": "__timestamp", "value_schema": "n long"}, "created without `partition_by`"),
        ({"partitions": [0], "value_schema": "n long"}, "created without `partitions`"),
        ({}, "pass it again"),
        ({"end": "2026-03-02", "value_schema": "n long"}, "created without `end`"),
        ({"zstd_level": 99}, "from 1 to 22"),
    ]:
        with pytest.raises(MisuseError, match=message):
            directory.export(**options)
    with pytest.raises(MisuseError, match="follows the topic"):
        headwater.export("other", directory.target, directory.to)
    with pytest.raises(MisuseError, match="needs its own directory"):
        headwater.export(directory.topic, directory.target, tmp_path)
    directory.check_complete()


def test_delta_offsets_survive_maintenance(
    new_lake: Callable[..., Lake], store: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("headwater.lake._formats.delta.log.CHECKPOINT_COMMITS", 2)
    delta = new_lake("delta", store)
    delta.send([{"city": "Oslo"}] * 5)
    delta.export(commit_records=1)
    table = deltalake.DeltaTable(delta.to, storage_options={"AWS_ALLOW_HTTP": "true"})
    wanted = (pc.field("city") == "Oslo") & (pc.field("n") > 1) & (pc.field("__offset") > 0)
    assert table.to_pyarrow_dataset().to_table(filter=wanted).num_rows == 3
    table.optimize.compact()
    table.vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False, full=True)
    if store == "disk":
        for number in range(4):
            Path(delta.to, "_delta_log", f"{number:020}.json").unlink()
    delta.send(1)
    assert delta.export(merge=True).records == 1
    delta.check_complete()


def test_iceberg_keeps_a_bounded_history(new_lake: Callable[..., Lake], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headwater.lake._formats.iceberg.in_directory.SNAPSHOTS_MAX", 3)
    monkeypatch.setattr("headwater.lake._formats.iceberg.in_directory.KEPT_SECONDS", -60)
    iceberg = new_lake("iceberg")
    iceberg.send(7)
    iceberg.export(commit_records=1)
    assert len(iceberg.iceberg().snapshots()) == 3
    assert len(list(Path(iceberg.to).rglob("*.metadata.json"))) == 4
    iceberg.check_complete()


@pytest.mark.long
def test_avro_with_two_schema_versions(local: Lake) -> None:
    noon = datetime(2026, 3, 1, 12, tzinfo=UTC)
    first = pa.table({"n": pa.array([0], pa.int32()), "at": [noon]})
    second = pa.table({"n": [2**40], "at": [noon], "price": [Decimal("1.25")]})
    for rows in (first, second):
        with headwater.Producer(local.target) as producer:
            producer.send_arrow(local.topic, rows, value_format="avro")
        local.export(value_format="avro", partition_by="at")
    for rows in (local.read(), local.scan()):
        assert rows.select(["n", "price"]).to_pydict() == {"n": [0, 2**40], "price": [None, Decimal("1.25")]}


def test_duckdb_reads_the_files_that_a_table_lists(new_lake: Callable[..., Lake]) -> None:
    iceberg = new_lake("iceberg")
    delta = new_lake("delta")
    for table in (iceberg, delta):
        table.send([{"amount": 1}, {"amount": 0.5}])
        table.export(commit_records=1)
    planned = [task.file.file_path for task in iceberg.iceberg().scan().plan_files()]
    for files in (planned, deltalake.DeltaTable(delta.to).file_uris()):
        assert duckdb.read_parquet(files).select("n, amount").order("n").fetchall() == [(0, 1), (1, 0.5)]


def test_files_without_columns_would_lose_their_rows(directory: Lake) -> None:
    directory.send([{}])
    with pytest.raises(headwater.errors.MisuseError, match="a column besides those of its folders"):
        directory.export(columns=["topic"], value_format="bytes")


def test_an_end_offset_limits_one_run(directory: Lake) -> None:
    directory.send(8)
    assert directory.export(partitions=[1], start=-3, end=2).records == 1
    assert directory.export(end=-1).records == 1
    with pytest.raises(MisuseError, match="cannot follow"):
        directory.exporter(end=3).run()
    directory.export()
    assert directory.column() == [3, 5, 7]


def test_a_period_gets_its_late_records(directory: Lake) -> None:
    period = {"start": "2026-03-02", "end": "2026-03-03"}
    for _ in range(3):
        directory.send(3, days=[0, 1, 2])
        assert directory.export(**period).records == 1
    with pytest.raises(headwater.errors.MisuseError, match="pass the same `end`"):
        directory.export()
    directory.send(3, days=[0, 1, 2])
    assert (directory.column(), directory.scan(**period)["n"].to_pylist()) == ([1, 4, 7], [1, 4, 7, 10])


def test_a_first_export_is_one_commit(directory: Lake, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr("headwater.lake._commits.transfer.COMMIT_RECORDS", 2)
    directory.send([{"code": 1}] * 4 + [{"code": "a"}])
    visible = []
    with pytest.warns(RuntimeWarning, match="no type holds"):
        assert directory.export(before_commit=lambda: visible.extend(tmp_path.rglob("*.parquet"))).commits == 1
    assert visible == []
    directory.send(4)
    assert directory.export().commits == 2


@pytest.mark.long
@pytest.mark.parametrize(
    ("old", "value", "new", "expected"),
    [
        ("decimal(38,2)", 9.5, "decimal(38,3)", pa.decimal128(38, 3)),
        ("decimal(9,2)", 9.5, "decimal256(76,3)", pa.decimal128(38, 3)),
        ("decimal(38,2)", 10**35, "decimal(38,3)", None),
        ("decimal(20,0)", 10**19, "double", pa.float64()),
        ("decimal(20,0)", 10**19 + 1, "double", None),
        ("long", 2**62, "decimal(5,2)", pa.decimal128(21, 2)),
        ("long", 2**53 + 1, "double", None),
        ("int", 2**24 + 1, "float", pa.float64()),
        ("double", 0.125, "decimal(9,2)", None),
        ("double", -0.0, "decimal(9,2)", pa.decimal128(9, 2)),
    ],
)
def test_a_number_keeps_its_value(directory: Lake, old: str, value: float, new: str, expected: object) -> None:
    directory.send([{"x": value}])
    directory.export(value_schema=f"n long, x {old}")
    directory.send([{"x": 10.25}])
    if expected is None:
        with pytest.raises(MisuseError, match="`x` cannot change"):
            directory.export(value_schema=f"n long, x {new}")
        assert directory.column("x") == [value]
    else:
        directory.export(value_schema=f"n long, x {new}")
        assert (directory.read()["x"].type, directory.column("x")) == (expected, [value, 10.25])


def test_types_that_not_every_reader_has(directory: Lake) -> None:
    cases = {
        "time": ("09:30:00.5", "09:30:00.500000", "string"),
        "uint64": (2**64 - 1, 2**64 - 1, "decimal128(20, 0)"),
        "uint32": (2**32 - 1, 2**32 - 1, "int64"),
        "decimal32(5,2)": (1.25, 1.25, "decimal128(5, 2)"),
        "decimal256(76,0)": (10**70 + 1, 1e70, "double"),
        "string_view": ("a", "a", "string"),
        "large_list<byte>": ([1], [1], "list<element: int32>"),
        "timestamp[ms, tz=Asia/Tokyo]": (
            "1970-01-01T09:00:00",
            datetime.fromtimestamp(0, UTC),
            "timestamp[us, tz=UTC]",
        ),
    }
    directory.send([{type: sent for type, (sent, _, _) in cases.items()}])
    with pytest.warns(RuntimeWarning, match="is rounded to `double`"):
        directory.export(value_schema={type: type for type in cases})
    rows = pq.read_table(directory.to)
    for type, (_, *expected) in cases.items():
        assert [rows[type][0].as_py(), str(rows[type].type)] == expected
    assert len(rows.to_pandas()) == len(directory.polars().collect()) == 1
