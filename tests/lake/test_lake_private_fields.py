"""A field that `columns` leaves out never reaches a table."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import headwater
import pytest
from headwater.errors import CorruptRecordError
from support.lakes import Lake

pytestmark = pytest.mark.strict_warnings

CARD = "4111111111111111"
GOOD = f'{{"n": 0, "p": {{"a": 1, "card": "{CARD}"}}, "card": "{CARD}"}}'
BAD = {
    "misfit": f'{{"n": "x", "card": "{CARD}"}}',
    "cut off": f'{{"n": 1, "card": "{CARD}',
    "array": f'[{{"n": 1, "card": "{CARD}"}}]',
    "nested": f'{{"n": 1, "p": [{{"card": "{CARD}"}}]}}',
}


def send(table: Lake, *values: str, key: str | None = "k") -> None:
    with headwater.Producer(table.target) as producer:
        for value in values:
            producer.produce(table.topic, value, key=key, partition=0)


def check_stops(table: Lake, **options: Any) -> None:
    with pytest.raises(CorruptRecordError, match="`dead_letters`") as stop:
        table.export(**options)
    assert CARD not in str(stop.value)


def check_has_no_card(table: Lake) -> None:
    assert CARD not in str(table.read().to_pylist())
    # The metadata is not compressed.
    assert not any(CARD.encode() in path.read_bytes() for path in Path(table.to).rglob("*") if path.is_file())


@pytest.mark.parametrize("bad", BAD)
@pytest.mark.parametrize("options", [{}, {"bad_rows": "column"}, {"current_state": True}], ids=range(3))
def test_a_bad_record_stops_the_table_or_is_a_dead_letter(directory: Lake, bad: str, options: dict[str, Any]) -> None:
    send(directory, GOOD)
    directory.export(columns=["n", "p.a"], **options)
    send(directory, BAD[bad], GOOD)
    check_stops(directory)
    assert directory.export(dead_letters=f"{directory.topic}-dead").dead_letters == 1
    check_has_no_card(directory)
    send(directory, GOOD)
    assert directory.export().records == 1
    assert "__value_raw" not in directory.read().column_names


@pytest.mark.parametrize("columns", [["n"], ["n", "__value_error"]], ids=range(2))
@pytest.mark.parametrize("bad_rows", [None, "column"])
def test_a_new_table_stops_too(directory: Lake, columns: list[str], bad_rows: str | None) -> None:
    send(directory, GOOD, BAD["cut off"])
    check_stops(directory, columns=columns, bad_rows=bad_rows)


def test_a_record_without_a_key_is_not_kept(directory: Lake) -> None:
    send(directory, GOOD)
    send(directory, GOOD, key=None)
    check_stops(directory, columns=["n"], current_state=True, bad_rows="column")


def test_the_fields_of_a_key(directory: Lake) -> None:
    send(directory, '{"n": 0}', key=GOOD)
    directory.export(columns=["__fields", "__key.n"], key_format="json")
    send(directory, '{"n": 1}', key=BAD["misfit"])
    check_stops(directory)
    check_has_no_card(directory)


def test_a_table_has_whole_records_if_columns_names_them(directory: Lake) -> None:
    send(directory, GOOD, BAD["cut off"])
    directory.export(columns=["n", "__value_error", "__value_raw"], bad_rows="column")
    assert directory.column("__value_raw") == [None, BAD["cut off"].encode()]


@pytest.mark.parametrize("columns", [["n", "p.a"], ["n", "p.a", "__key"]], ids=" ".join)
def test_the_names_of_other_fields_are_not_stored(directory: Lake, columns: list[str]) -> None:
    for n in ("1", "2.5"):
        send(directory, f'{{"n": {n}, "p": {{"a": {n}, "{CARD}": 1}}, "balances": {{"{CARD}": 5}}, "{CARD}": 1}}')
        directory.export(columns=columns)
        check_has_no_card(directory)
    assert directory.column() == [1, 2.5]
