"""A value that does not fit its column stops a table, and numbers only become text in a column that the user names."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any
from unittest.mock import patch

import headwater
import pyarrow.parquet as pq
import pytest
from headwater import lake
from headwater.errors import CorruptRecordError
from headwater.lake._commits import positions
from headwater.lake._state.reading import BadRows
from headwater.lake._workers.dead_letters import DeadLetters
from support.lakes import Lake

pytestmark = pytest.mark.filterwarnings("ignore::RuntimeWarning")

CHOICES = '`retype=True`.*`dead_letters`.*`bad_rows="column"`'
TIME = "2024-05-01T10:00:00Z"


def send_text(table: Lake, text: str) -> None:
    with headwater.Producer(table.target) as producer:
        producer.produce(table.topic, text, partition=0)


def start_with(table: Lake, first: Any, later: Any, **options: Any) -> None:
    table.send([{"v": first}])
    table.export(**options)
    table.send([{"v": later}])


def test_the_table_stops_before_the_commit_and_the_hint_continues_it(local: Lake) -> None:
    start_with(local, 404, "timeout")
    with pytest.raises(
        CorruptRecordError, match=f'(?s)-1: .* offset 0 .*expected long, got "timeout".*{CHOICES}'
    ) as stop:
        local.export()
    assert local.column("v") == [404]
    assert '`value_schema="v string, ..."`' in stop.value.hint
    local.export(retype=True, value_schema="v string, ...")
    assert local.column("v") == ["404", "timeout"]


@pytest.mark.parametrize(
    ("first", "later"),
    [(True, "yes"), (TIME, "never"), ("a", {"b": 1}), ([1], [2, "x"]), ({"a": 1}, {"a": "x"}), (0.5, 10**40 + 1)],
    ids=range(6),
)
def test_other_values_that_do_not_fit(directory: Lake, first: Any, later: Any) -> None:
    start_with(directory, first, later)
    with pytest.raises(CorruptRecordError, match=CHOICES):
        directory.export()
    assert directory.column() == [0]


def test_a_table_keeps_the_choice_of_bad_rows(directory: Lake) -> None:
    start_with(directory, 404, "timeout")
    assert directory.export(bad_rows="column").bad_rows == 1
    directory.send([{"v": "again"}])
    assert directory.export().bad_rows == 1


def test_dead_letters_only_apply_to_their_run(directory: Lake) -> None:
    start_with(directory, 404, "timeout")
    assert directory.export(dead_letters=f"{directory.topic}-dead").dead_letters == 1
    directory.send([{"v": "again"}])
    with pytest.raises(CorruptRecordError, match=CHOICES):
        directory.export()


@pytest.mark.parametrize("value_schema", [None, "v long, ..."])
def test_only_records_that_cannot_be_decoded_are_kept(directory: Lake, value_schema: str | None) -> None:
    start_with(directory, 1, 2, value_schema=value_schema)
    send_text(directory, "not JSON")
    assert directory.export().bad_rows == 1
    send_text(directory, "[1]")
    directory.send([{"v": "timeout"}])
    with pytest.raises(CorruptRecordError, match=f"(?s)timeout.*{CHOICES}"):
        directory.export()


@pytest.mark.parametrize("count", [1, 5])
def test_chosen_types_name_the_same_choices(directory: Lake, count: int) -> None:
    directory.send([{"v": 1}] * 2)
    directory.export(value_schema="n long, v long")
    directory.send([{"v": "timeout"}] * count)
    with pytest.raises(CorruptRecordError, match=CHOICES):
        directory.export()


def test_raw_values_without_their_reason_do_not_accept_a_misfit(directory: Lake) -> None:
    send_text(directory, "not JSON")
    start_with(directory, 404, "timeout", columns=["n", "v", "__value_raw"])
    with pytest.raises(CorruptRecordError, match=f"(?s)timeout.*{CHOICES}"):
        directory.export()
    with pytest.raises(CorruptRecordError, match="timeout"):
        directory.scan()


def test_the_current_state_stops_too(directory: Lake) -> None:
    with headwater.Producer(directory.target) as producer:
        producer.send(directory.topic, {"n": 0, "v": 404}, key="a").result()
        directory.export(current_state=True)
        producer.send(directory.topic, {"n": 0, "v": "timeout"}, key="a").result()
    with pytest.raises(CorruptRecordError, match=CHOICES):
        directory.export()
    assert directory.column("v") == [404]


def test_a_table_of_an_earlier_format_keeps_its_rule(directory: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as earlier:
        earlier.setattr(positions, "DEFAULT_BAD_ROWS", BadRows.UNSET)
        start_with(directory, 404, "timeout")
    footer = pq.read_metadata(next(Path(directory.to).rglob("table.parquet")))
    assert json.loads(footer.metadata[b"headwater.table"])["state"]["reading"]["on_bad_row"] is None
    with pytest.warns(RuntimeWarning, match="do not fit"):
        assert directory.export().bad_rows == 1


def test_the_other_tables_go_on(tmp_path: Path) -> None:
    with headwater.Broker() as broker, headwater.Producer(broker) as producer:
        for first, second in [(404, 1), ("timeout", 2)]:
            producer.send("a", {"v": first}).result()
            producer.send("b", {"v": second}).result()
            producer.send("text", "hello").result()
            if first == 404:
                headwater.export("*", broker, tmp_path)
        with pytest.raises(CorruptRecordError, match=f"(?s)1 of 3 topics.*{CHOICES}"):
            headwater.export("*", broker, tmp_path)
        assert [lake.describe_table(tmp_path / name).records for name in ("a", "b", "text")] == [1, 2, 2]
        producer.send("text", "again").result()
        producer.send("more", "hello").result()
        assert headwater.export("*", broker, tmp_path, bad_rows="column").records == 3


@pytest.mark.parametrize(
    ("first", "later"),
    [
        (404, "timeout"),
        (TIME, "never"),
        ("2024-05-01", "never"),
        (404, {"a": 1}),
        ({"a": 1}, {"a": "x"}),
        ({"a": 1}, "x"),
        ([1], ["x"]),
        ([{"a": 0.5}], [{"a": "x"}]),
    ],
    ids=range(8),
)
def test_retype_keeps_numbers_and_times_and_repairs_the_rest(directory: Lake, first: Any, later: Any) -> None:
    directory.send([{"v": first, "ok": True}])
    directory.export(bad_rows="column")
    stored = directory.column("v")
    directory.send([{"v": later, "ok": "yes"}])
    directory.export()
    with pytest.warns(RuntimeWarning, match="(?s)still has bad rows.*value_schema"):
        directory.export(retype=True)
    assert (directory.column("v")[:1], directory.column("ok")) == (stored, ["true", "yes"])


def test_retype_alone_stops_at_the_same_record(directory: Lake) -> None:
    directory.send([{"v": 404, "w": 1}])
    directory.export()
    directory.send([{"v": "timeout", "w": "x"}])
    with pytest.raises(CorruptRecordError, match=r'"v string, w string, ..."'):
        directory.export(retype=True)
    with pytest.raises(CorruptRecordError, match="field `w`"):
        directory.export(retype=True, value_schema="v string, ...")
    assert (directory.column("v"), directory.column("w")) == (["404"], [1])


@pytest.mark.parametrize("start", [0, 1], ids=["after the table", "before the table"])
def test_a_query_with_the_lake_stops_as_the_export_would(broker: Any, topic: str, tmp_path: Path, start: int) -> None:
    values = ["timeout", 404] if start else [404, "timeout"]
    with headwater.Producer(broker) as producer:
        producer.produce_many(topic, [{"v": value} for value in values], partition=0)
    headwater.export(topic, broker, tmp_path, start={0: start}, end={0: start + 1}, partitions=[0])
    query = f'SELECT v FROM "{topic}" ORDER BY v'
    with pytest.raises(CorruptRecordError, match=r'(?s)expected long, got "timeout".*`bad_rows="column"`'):
        headwater.sql(query, broker, lake=tmp_path)
    assert headwater.sql(query, broker, lake=tmp_path, bad_rows="column").fetchall() == [(404,), (None,)]


@pytest.mark.parametrize(
    "row",
    [
        lambda v: {"dep time": v},
        lambda v: {"Sepal.Length": v},
        lambda v: {"o": {"m": v, "other": 1}, "p": v},
    ],
    ids=["space", "dot", "struct"],
)
def test_the_hint_has_the_schema_for_other_names(directory: Lake, row: Any) -> None:
    directory.send([row(404)])
    directory.export()
    directory.send([row("timeout")])
    with pytest.raises(CorruptRecordError) as stop:
        directory.export()
    [schema] = re.findall(r'value_schema="(.*?)"', stop.value.hint)
    directory.export(retype=True, value_schema=schema)
    assert directory.read().select(list(row(0))).to_pylist() == [row("404"), row("timeout")]


@pytest.mark.parametrize("large_part", ["key", "value", "headers"])
def test_waiting_dead_letters_have_a_memory_limit(directory: Lake, large_part: str) -> None:
    large = [("trace", "x" * 10_000)] if large_part == "headers" else "x" * 10_000
    directory.send(2)
    directory.export()
    with headwater.Producer(directory.target) as producer:
        for _ in range(9):
            producer.produce(directory.topic, partition=0, **{"value": "not JSON", large_part: large})
    with (
        patch("headwater.lake._commits.row_filter._WAITING_BYTES_MAX", 25_000),
        patch.object(DeadLetters, "send") as send,
    ):
        assert directory.export(dead_letters="dead", batch_size=1).commits == 1
    assert [len(call.args[0]) for call in send.call_args_list] == [3, 3, 3]
