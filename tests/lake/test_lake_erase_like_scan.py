"""For random conditions and records, `erase` either refuses, or selects the rows that a scan of the topic selects.
It may also report rows with mixed shapes as unclear. A negation leaves those, although a scan selects them.

The records avoid the differences that the reference lists: raw records, names that only differ in case, and values that
the table stores in another form.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from random import Random
from typing import Any

import headwater
import pyarrow as pa
import pytest
from headwater._headwater import TableRows
from headwater.errors import MisuseError
from headwater.lake._erase.matching import Matcher
from headwater.lake._formats.detection import open_existing
from headwater.lake._tables.stored_rows import Readers
from support.lakes import Lake

pytestmark = pytest.mark.filterwarnings("ignore::RuntimeWarning")

SCALARS: list[list[Any]] = [
    [0, 7, -7, 70, 2**53 + 1],
    [7, 7.0, 0.5, -0.0, 1e21, 1e-7],
    [7, 2**64 + 1],
    [True, False],
    ["ann", "Ann B", "", "é\n", 'a"b'],
    ["2026-07-01", "2026-07-02"],
    ["2026-07-01T10:00:00Z", "2026-07-01T12:00:00+02:00", "2026-07-02T00:30:00.5+02:00"],
    ["2026-07-01 10:00:00", "2026-07-01T10:00:00.000", "2026-07-01T00:00:00.000001"],
]
# A `variant` stores these like numbers and booleans.
LOOKALIKES = ["7", "7.0", "07", "true", "null", "[7]", "ann"]
NAMES = ["a", "b", "c", "0", "1", "a.b", "a b", "a?", "é", "$", "key", "value", "__key", "__value", "__offset"]
KEYS = [None, "ann", "7", "7.0", '"ann"', '{"a": 7}', '{"a": [[7]], "b": "ann"}', "[7]"]
JSON_KEYS = [None, '{"a": 7}', '{"a": 0.5, "b": "ann"}', '{"b": "2026-07-01"}']
OPERANDS = [
    "null",
    "True",
    "7e0",
    ".5",
    "0",
    "2026-07",
    "2026-07-01T10:00Z",
    "2026-07-01T10:00:00.000000001",
    "a",
    ".",
    "{",
    "e",
]
OPERATORS = ["=", "=", "!=", "!=", "==", "<", "<=", ">", ">=", "~"]
# A scan cannot filter by these columns, so each value has a copy of them.
COPIES = {"__headers": "headers_copy", "__offset": "offset_copy"}

Path = tuple[str, ...]


def new_shape(random: Random, depth: int) -> Any:
    """Returns a dictionary for an object, a list for a list, a tuple for alternatives, or else a scalar."""
    match random.choice(["scalar"] * 3 + ["object", "list", "list", "mixed"]) if depth else "scalar":
        case "object":
            return {name: new_shape(random, depth - 1) for name in random.sample(NAMES, 3)}
        case "list":
            return [new_shape(random, depth - 1)]
        case "mixed":
            inner = new_shape(random, depth - 1)
            return random.choice([{"a": inner}, [inner]]), tuple(random.choice(SCALARS))
    return tuple(random.choice([*SCALARS, LOOKALIKES]))


def new_value(random: Random, shape: Any) -> Any:
    match shape:
        case dict():
            values = {name: new_value(random, each) for name, each in shape.items() if random.random() < 0.8}
            return {name: value if random.random() < 0.9 else None for name, value in values.items()}
        case [element] if isinstance(shape, list):
            return [new_value(random, element) if random.random() < 0.9 else None for _ in range(random.randrange(3))]
        case tuple():
            return new_value(random, random.choice(shape))
    return shape


def fields(random: Random, value: Any, path: Path = ()) -> Iterator[tuple[Path, Any]]:
    """Yields the values of all levels. A path has about half of its positions in lists."""
    yield path, value
    if isinstance(value, dict):
        for name, member in value.items():
            yield from fields(random, member, (*path, name))
    elif isinstance(value, list):
        for at, element in enumerate(value):
            yield from fields(random, element, random.choice([path, (*path, str(at))]))


def new_conditions(random: Random, known: list[tuple[Path, Any]]) -> list[tuple[Path, str]]:
    """Returns a path with an operator and an operand. Negating a field without a column also needs `!= null`."""
    path, value = random.choice(known)
    if random.random() < 0.1:
        path = (*path, random.choice(NAMES))
    if random.random() < 0.4 or isinstance(value, dict | list):
        value = random.choice(random.choice([*SCALARS, LOOKALIKES, OPERANDS]))
    text = value if isinstance(value, str) else json.dumps(value)
    is_word = text and not {*text} & {*' \n"'}
    test = f"{random.choice(OPERATORS)} {text if is_word and random.random() < 0.7 else json.dumps(text)}"
    if random.random() < 0.03:
        test = f"? {test}"
    if path[0] == "$" and path[1:] and path[1] not in ("$", "__key", "__value", *COPIES) and random.random() < 0.7:
        path = path[1:]
    return [(path, test), (path, "!= null")][: random.choice([1, 1, 2])]


def spelled(conditions: list[tuple[Path, str]]) -> str:
    return " and ".join(f"{'.'.join(map(json.dumps, path))} {test}" for path, test in conditions)


def send_records(table: Lake, random: Random, keys: list[str | None], shape: Any) -> list[tuple[Path, Any]]:
    """Returns the paths and the values that the records have."""
    known: list[tuple[Path, Any]] = []
    with headwater.Producer(table.target) as producer:
        for offset in range(24):
            key = random.choice(keys)
            headers = [(name, random.choice(["ann", "x"])) for name in random.sample("ab", random.randrange(3))]
            columns = {"__headers": [{"key": name, "value": text} for name, text in headers], "__offset": offset}
            value = new_value(random, shape)
            text = json.dumps(value | {COPIES[name]: copy for name, copy in columns.items()})
            producer.produce(table.topic, text, key=key, headers=headers, partition=0)
            known += fields(random, {"$": value, "__key": json.loads(key) if key and key[0] in '{["' else key})
            known += random.sample(list(fields(random, columns)), 2)
    return [(path, value) for path, value in known if path]


@pytest.mark.parametrize("seed", range(6))
def test_erase_refuses_or_selects_like_a_scan(directory: Lake, seed: int) -> None:
    random = Random(seed)
    shape = {name: new_shape(random, 3) for name in random.sample(NAMES, 9)}
    # A field with many different names becomes a map.
    values = new_shape(random, 1)
    shape["map"] = tuple({str(id): values} for id in range(200))
    options = {"key_format": "json"} if seed % 2 else {}
    known = send_records(directory, random, JSON_KEYS if options else KEYS, shape)
    directory.export(**options)
    table, _ = open_existing(directory.to, None, None)
    with Readers(table) as readers:
        rows = [pa.record_batch(each) for file in table.files() for each in readers.fields(file, table.state)]
    batch = pa.concat_batches(rows)

    def erased(filter: str) -> tuple[set[int], int] | None:
        """Returns the erased offsets and the number of unclear rows."""
        try:
            others, unclear = Matcher(filter, table.state).without_matches(TableRows(batch))
        except MisuseError:
            return None
        return set(range(len(batch))) - {*pa.record_batch(others)["offset_copy"].to_pylist()}, len(unclear)

    def scanned(filter: str) -> set[int]:
        try:
            found = headwater.scan(directory.topic, directory.target, filter=filter, value_format="bytes").to_arrow()
        except MisuseError as error:
            if "none of the searched records has" not in str(error):
                raise
            return set()
        return {*found["offset"].to_pylist()}

    compared = 0
    for _ in range(100):
        conditions = [each for _ in range(random.choice([1, 1, 1, 2])) for each in new_conditions(random, known)]
        on_copies = [((COPIES.get(first, first), *rest), test) for (first, *rest), test in conditions]
        if result := erased(spelled(conditions)):
            selected, unclear = result
            expected = scanned(spelled(on_copies))
            compared += not unclear
            assert selected <= expected, spelled(conditions)
            assert len(expected - selected) <= unclear, spelled(conditions)
    assert compared > 25
