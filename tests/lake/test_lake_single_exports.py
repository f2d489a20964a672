"""A later export continues a single one."""

from __future__ import annotations

from datetime import date
from pathlib import Path

import headwater
import pytest
from headwater import MisuseError, lake
from lakes import Lake


def export_once(table: Lake, **options: object) -> None:
    headwater.Admin(table.target).export(table.topic, table.to, **{"value_format": "json"} | options)


def test_two_exporters_continue_with_its_options(directory: Lake, tmp_path: Path) -> None:
    directory.send([{"amount": 1}] * 6)
    export_once(directory, partitions=[1], end=2)
    directory.send([{"amount": 0.5}] * 2)
    before = directory.scan()
    exporters = [lake.Exporter(directory.topic, directory.target, directory.to) for _ in range(2)]
    assert [exporter.run().records for exporter in exporters] == [2, 0]
    assert directory.scan() == before
    rows = directory.polars().select("n", "partition", "amount").collect().rows()
    assert sorted(rows) == [(1, 1, 1), (3, 1, 1), (5, 1, 1), (7, 1, 0.5)]
    assert list(tmp_path.iterdir()) == [Path(directory.to)]


def test_what_cannot_be_continued_stays_unchanged(directory: Lake) -> None:
    directory.send(2)
    registry = {"value_format": "auto", "schema_registry": "http://user:secret@127.0.0.1:1", "end": 1}
    for suffix, first, second, message in [
        ("a", {"end": date(2026, 3, 1)}, {}, "up to a time"),
        ("b", {"value_format": None, "end": 0}, {}, "created with value_format"),
        ("c", {}, {"format": "delta"}, "has the format parquet"),
        ("d", registry, {"value_format": None}, "pass it again"),
        ("=1", {"end": 0}, {}, "one of several exports"),
    ]:
        directory.to += suffix
        export_once(directory, **first)
        with pytest.raises(MisuseError, match=message):
            directory.export(**second)
        assert b"secret" not in Path(directory.to, "partition=0/part-00000.parquet").read_bytes()
    Path(directory.to, "notes.txt").touch()
    with pytest.raises(MisuseError, match=r"contains `notes\.txt`"):
        directory.export()
