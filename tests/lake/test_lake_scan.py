"""A scan of a table and the log returns what a scan of the whole log has returned."""

from __future__ import annotations

import json
import random
from collections.abc import Callable
from datetime import date
from typing import Any

import headwater
import pyarrow as pa
import pytest
from headwater.errors import MisuseError, OffsetError
from headwater.lake._stores.bucket import BucketStore
from support.lakes import MARCH_1_MS, Lake

SELECTIONS: list[dict[str, Any]] = [
    {},
    {"partitions": [1], "columns": ["n"]},
    {"start": 2, "end": 8, "columns": ["__fields", "__offset"]},
    {"start": {0: 1, 1: 7}, "end": {0: 3}, "columns": ["user.id", "n"]},
    {"start": date(2026, 3, 2), "end": date(2026, 3, 3)},
    {"start": (3, f"@{MARCH_1_MS + 1}"), "partitions": [0], "columns": ["__offset"]},
    {"start": -7, "end": -1},
    {"start": "earliest", "end": "latest", "columns": ["n"]},
    {"end": 0, "columns": ["n"]},
]


def contents(scan: headwater.Scan) -> object:
    return scan.columns, sorted(map(repr, pa.table(scan).to_pylist())), scan.count(), scan.end_offsets


def test_a_later_field_comes_before_the_columns_of_the_record(directory: Lake) -> None:
    for values in ([{}], [{"later": 1}]):
        directory.send(values)
        directory.export()
    columns = headwater.scan(directory.topic, directory.target, lake=directory.to).columns
    assert columns == ["n", "later", "__headers"]


@pytest.mark.long
def test_columns_partitions_and_bounds(local: Lake) -> None:
    topic = headwater.Topic(local.topic, local.target)
    local.send([{"user": {"id": 7}}, {}, {"user": {"id": 8}}] * 4, days=[0, 2, 1])
    local.export(partition_by="__timestamp")
    local.send(8, days=[1, 0, 2])
    expected = [contents(topic.scan(value_format="json", **selection)) for selection in SELECTIONS]
    headwater.Admin(local.target).delete_records({(local.topic, 0): 6, (local.topic, 1): 4})
    assert [contents(topic.scan(lake=local.to, **selection)) for selection in SELECTIONS] == expected
    assert {len(batch) for batch in topic.to_arrow(lake=local.to, batch_size=1).to_batches()} == {1}
    assert topic.scan(lake=local.to).value_schema.names == ["n", "user"]


@pytest.mark.filterwarnings("error::RuntimeWarning")
@pytest.mark.parametrize("part", [{"end": date(2026, 3, 2)}, {"partitions": [1]}])
def test_a_scan_beyond_the_part_that_its_table_has_warns(directory: Lake, part: dict[str, Any]) -> None:
    directory.send(4, days=[0, 0, 2, 2])
    directory.export(**part)
    assert directory.scan(**part).num_rows == 2
    with pytest.warns(RuntimeWarning, match="lacks the other records"):
        assert directory.scan().num_rows == 2


def test_only_a_gap_inside_the_bounds_is_an_error(directory: Lake) -> None:
    directory.send(4)
    directory.export()
    directory.send(6)
    headwater.Admin(directory.target).delete_records({(directory.topic, 0): 4})
    for selection, count in [({"end": 2}, 4), ({"start": 4}, 2), ({"partitions": [1]}, 5)]:
        assert len(directory.scan(**selection)) == count
    for selection in ({"end": 3}, {"start": 3}, {"start": 6}, {"end": {0: 1, 1: 6}}):
        with pytest.raises(OffsetError):
            directory.scan(**selection)


def test_mistakes(directory: Lake) -> None:
    directory.send(2)
    directory.export(columns=["n", "__partition"], partitions=[0], value_schema="n long")
    for selection, message in [
        ({"start": 1}, "without the column `__offset`"),
        ({"partitions": [1]}, "has no partition 1"),
        ({"start": 1, "end": 0}, "after the end"),
        ({"columns": ["n.x"]}, "unknown column"),
        ({"value_format": "avro"}, "created with 'json' instead of 'avro'"),
    ]:
        with pytest.raises(MisuseError, match=message):
            directory.scan(**{"partitions": [0]} | selection)
    directory.send([{"n": "text"}])
    with pytest.raises(headwater.errors.CorruptRecordError):
        headwater.Topic(directory.topic, directory.target).to_polars(lake=directory.to, partitions=[0])


def test_new_columns_do_not_make_large_batches_of_old_files(directory: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headwater.lake._tables.stored_rows.NULL_BYTES_MAX", 100_000)
    directory.send([{}] * 200)
    directory.export()
    directory.send([{f"f{at}": 1 for at in range(250)}])
    rows = pa.table(headwater.scan(directory.topic, directory.target, lake=directory.to))
    assert len(rows) == 201
    assert max(batch.nbytes for batch in rows.to_batches()) < 200_000


@pytest.mark.external
def test_s3_sends_only_the_selected_columns(new_lake: Callable[..., Lake], monkeypatch: pytest.MonkeyPatch) -> None:
    table = new_lake("parquet", "s3")
    call = BucketStore._download
    sizes = []
    texts = [random.Random(n).randbytes(50_000).hex() for n in range(10)]
    table.send({"text": text} for text in texts)
    written = table.export().bytes_written

    def counted(*arguments: Any) -> Any:
        sizes.append(len((response := call(*arguments))[0]))
        return response

    monkeypatch.setattr("headwater.lake._stores.bucket.READ_BYTES_MIN", 1000)
    monkeypatch.setattr(BucketStore, "_download", counted)
    assert table.scan(columns=["n"])["n"].to_pylist() == list(range(10))
    assert sum(sizes) < written / 10
    assert table.scan()["text"].to_pylist() == texts


def test_a_state_reports_deletions_that_its_table_took_for_rows(directory: Lake) -> None:
    def send(**row: str) -> None:
        schema = {"type": "struct", "fields": [{"field": name, "type": "string"} for name in row]}
        with headwater.Producer(directory.target) as producer:
            producer.produce(directory.topic, json.dumps({"schema": schema, "payload": row}), key="a")

    def count() -> int:
        return headwater.scan(directory.topic, directory.target, lake=directory.to, current_state=True).count()

    send(city="Oslo")
    directory.export()
    assert count() == 1
    send(city="Oslo", __deleted="true")
    with pytest.warns(RuntimeWarning, match="has `__deleted` as an ordinary field"):
        count()
