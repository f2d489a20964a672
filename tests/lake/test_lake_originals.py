"""`original_values` stores the bytes of each record beside its fields."""

from __future__ import annotations

import headwater
import pytest
from headwater.errors import MisuseError
from support.lakes import Lake

VALUES = [b'{ "n": 0, "price": 1.50 }', b'{"n":1,"price":"free"}']


def send(table: Lake, value: bytes) -> None:
    with headwater.Producer(table.target) as producer:
        producer.produce(table.topic, value, key=b'{ "id": 7 }', partition=0)


def test_the_table_keeps_the_option_and_the_bytes(directory: Lake) -> None:
    send(directory, VALUES[0])
    directory.export(original_values=True, key_format="json")
    send(directory, VALUES[1])
    directory.export(retype=True, value_schema="price string, ...")
    stored = directory.scan(columns=["n", "__value", "__key_bytes"])
    assert stored["__value"].to_pylist() == VALUES
    assert stored["__key_bytes"].to_pylist() == [b'{ "id": 7 }'] * 2
    assert not {"__value", "__key_bytes"} & {*directory.scan().column_names}


def test_an_existing_table_gets_them_for_its_next_records(directory: Lake) -> None:
    send(directory, VALUES[0])
    directory.export()
    send(directory, VALUES[0].replace(b"0,", b"1,"))
    directory.export(original_values=True)
    assert [value is None for value in directory.column("__value")] == [True, False]


def test_the_current_state_has_none(directory: Lake) -> None:
    send(directory, VALUES[0])
    with pytest.raises(MisuseError, match="`original_values`"):
        directory.export(original_values=True, current_state=True)
