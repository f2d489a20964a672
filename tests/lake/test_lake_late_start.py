"""With `lake=`, the topic supplies the offsets before the first one of its table, and no other gap."""

from __future__ import annotations

import pickle
from datetime import date
from pathlib import Path
from typing import Any

import headwater
import pyarrow as pa
import pytest
from headwater.errors import CorruptRecordError, DataLossError, DataLossWarning
from support.lakes import Lake

pytestmark = pytest.mark.filterwarnings("error::RuntimeWarning")
SELECTIONS: list[dict[str, Any]] = [
    {},
    {"partitions": [1], "columns": ["n"]},
    {"end": 1},
    {"start": 1, "end": 5, "columns": ["n", "__offset"]},
    {"start": {0: 3, 1: 1}},
    {"start": -5},
    {"end": date(2026, 3, 2)},
    {"start": date(2026, 3, 2), "end": date(2026, 3, 4)},
]


def numbers(table: Lake, **options: Any) -> list[int]:
    return table.scan(**options)["n"].to_pylist()


def contents(scan: headwater.Scan) -> object:
    return sorted(map(repr, pa.table(scan).to_pylist())), scan.count(), scan.end_offsets


def delete(table: Lake, end: int) -> None:
    with headwater.Admin(table.target) as admin:
        admin.delete_records({(table.topic, 0): end, (table.topic, 1): end})


def test_a_query_has_all_records_of_the_topic(local: Lake, capsys: pytest.CaptureFixture[str]) -> None:
    local.send(4)
    local.export(start=1)
    local.send(2)
    assert local.column() == [2, 3]
    scan = headwater.scan(local.topic, local.target, lake=local.to)
    for rows in (scan, pickle.loads(pickle.dumps(scan))):
        assert sorted(pa.table(rows)["n"].to_pylist()) == list(range(6))
    for query, result in [
        ("SELECT count(*), sum(n) FROM {}", [(6, 15)]),
        ("SELECT n FROM {} WHERE __offset = 0 ORDER BY n", [(0,), (1,)]),
        ("SELECT n FROM {} WHERE __partition = 1 ORDER BY __timestamp DESC, n LIMIT 2", [(1,), (3,)]),
    ]:
        assert headwater.sql(query.format(f'"{local.topic}"'), local.target, lake=local.to).fetchall() == result
    assert "lacks" not in capsys.readouterr().err


def test_bounds_select_the_same_rows_as_without_the_table(directory: Lake) -> None:
    days = [0, 0, 1, 1, 2, 2, 3, 3, 4, 4, 5, 5]
    directory.send(8, days)
    directory.export(start=2, partition_by="__timestamp")
    directory.send(4, days)
    topic = headwater.Topic(directory.topic, directory.target)
    for selection in SELECTIONS:
        assert contents(topic.scan(lake=directory.to, **selection)) == contents(topic.scan(**selection)), selection


@pytest.mark.parametrize("start", [-1, {0: 2, 1: 0}, date(2026, 3, 2)], ids=str)
@pytest.mark.parametrize("options", [{}, {"columns": ["n"]}], ids=str)
def test_each_kind_of_start(directory: Lake, start: Any, options: dict[str, Any]) -> None:
    days = [0, 0, 1, 1, 2, 2]
    directory.send(4, days)
    exporter = directory.exporter(start=start, **options)
    exporter.catch_up()
    directory.send(2, days)
    exporter.catch_up()
    assert numbers(directory) == list(range(6))


def test_a_table_without_rows_gets_its_columns_from_the_earlier_records(directory: Lake) -> None:
    directory.send(4)
    directory.export(start="latest", value_format=None)
    assert numbers(directory) == [0, 1, 2, 3]
    directory.send(2)
    directory.export(value_format=None)
    assert numbers(directory) == list(range(6))


def test_earlier_records_add_fields_and_widen_types(directory: Lake) -> None:
    directory.send([{"x": 0.5, "old": "a"}] * 2 + [{"x": 1}] * 2)
    directory.export(start=1)
    directory.send([{"x": 2, "new": True}])
    assert directory.scan(columns=["n", "x", "old", "new"]).to_pydict() == {
        "n": [0, 1, 2, 3, 4],
        "x": [0.5, 0.5, 1, 1, 2],
        "old": ["a", "a", None, None, None],
        "new": [None, None, None, None, True],
    }


def test_the_current_state_has_the_earlier_keys(directory: Lake) -> None:
    with headwater.Producer(directory.target) as producer:
        for n, key in enumerate("abcad"):
            producer.produce(directory.topic, {"n": n}, key=key, partition=0)
        producer.produce(directory.topic, None, key="b", partition=0)
    directory.export(start={0: 3, 1: 0})
    assert numbers(directory, current_state=True) == [2, 3, 4]


def test_a_start_that_neither_the_table_nor_the_topic_has_is_an_error(directory: Lake) -> None:
    directory.send(8)
    directory.export(start=2)
    delete(directory, 1)
    assert numbers(directory) == list(range(2, 8))
    delete(directory, 3)
    assert numbers(directory) == numbers(directory, start=2) == list(range(4, 8))
    with pytest.raises(DataLossError):
        directory.scan(start=1)


def test_a_start_time_before_both_the_table_and_the_topic_is_an_error(directory: Lake) -> None:
    directory.send(8, days=[0, 0, 1, 1, 2, 2, 3, 3])
    directory.export(start=1)
    with headwater.Admin(directory.target) as admin:
        admin.alter_topic_config(directory.topic, {"retention.bytes": 1 << 40})
    delete(directory, 3)
    assert numbers(directory, start=date(2026, 3, 2)) == list(range(2, 8))
    assert numbers(directory, start=date(2026, 3, 3)) == list(range(4, 8))
    with pytest.raises(DataLossError):
        directory.scan(start=date(2026, 3, 1), end=date(2026, 3, 2))


def test_an_earlier_value_that_does_not_fit_stops_the_scan(directory: Lake) -> None:
    directory.send([{"x": "timeout"}] * 2 + [{"x": 404}] * 2)
    directory.export(start=1)
    with pytest.raises(CorruptRecordError, match="does not fit"):
        directory.scan()
    with pytest.warns(RuntimeWarning, match="do not fit"):
        assert directory.scan(bad_rows="column")["x"].to_pylist() == [None, None, 404, 404]


def test_deleted_rows_do_not_return(directory: Lake) -> None:
    directory.send(6, days=[0, 0, 1, 1, 2, 2])
    directory.export(start=1, partition_by="__timestamp")
    for file in Path(directory.to).glob("*=2026-03-02/*"):
        file.unlink()
    with pytest.warns(DataLossWarning, match="were deleted"):
        assert numbers(directory) == [0, 1, 4, 5]


def test_dead_letters_do_not_return(directory: Lake) -> None:
    directory.send([{}, {}, {"n": "bad"}, {}, {}, {}])
    directory.export(start=1, value_schema="n long", dead_letters=f"{directory.topic}-bad")
    assert numbers(directory) == [0, 1, 3, 4, 5]


def test_late_records_that_a_start_time_has_left_out_are_reported(directory: Lake) -> None:
    directory.send(6, days=[0, 0, 2, 2, 0, 0])
    directory.export(start=date(2026, 3, 2))
    with pytest.warns(RuntimeWarning, match="lacks the other records"):
        assert numbers(directory) == [0, 1, 2, 3]


def test_a_recreated_topic_is_read_once(directory: Lake) -> None:
    directory.send(4)
    directory.export(start=1)
    with headwater.Admin(directory.target) as admin:
        admin.delete_topics([directory.topic])
    directory.create_topic().send(4)
    with pytest.warns(DataLossWarning):
        assert numbers(directory, on_data_loss="warn") == list(range(2, 8))
    with pytest.warns(DataLossWarning):
        directory.export(on_data_loss="warn")
    assert numbers(directory) == list(range(2, 8))
