"""Finds a dropped or hashed value in the key or the headers of its record, where producers often repeat it."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import TableRows
from headwater._sources.names import DECODED
from headwater.errors import MisuseError
from headwater.lake._state.rules import covers
from headwater.lake._state.state import State

# A shorter value can equal its key by chance, so it only counts if all of that many different values do.
_LENGTH_MIN = 6
_SHORT_VALUES_MIN = 10
_WORD = re.compile(rb"[A-Za-z0-9]+")

_Values = list[tuple[int, bytes]]


def check_no_copies(rows: TableRows, state: State) -> None:
    """Raises a `MisuseError` if the table would get such a value in a column that the user has not named."""
    batch = pa.record_batch(rows)
    rules = state.reading.rules.paths
    named = {*(state.reading.columns or ()), *rules}
    for column in (DECODED.key, DECODED.headers):
        if column in named or column not in batch.column_names or batch[column].null_count == len(batch):
            continue
        kept = [b""] * len(batch)
        for path, array, positions in _leaves(batch, column):
            if not any(covers(rule, path) for rule in rules):
                for row, value in _values(array, positions):
                    kept[row] += b" " + value
        if not any(kept):
            continue
        for name in batch.column_names:
            if name in (DECODED.key, DECODED.headers):
                continue
            if any(covers(rule, name) or covers(name, rule) for rule in rules):
                for path, array, positions in _leaves(batch, name):
                    if any(covers(rule, path) for rule in rules) and _is_copied(_values(array, positions), kept):
                        raise _error(path, column, state)


def _leaves(batch: pa.RecordBatch, column: str) -> Iterator[tuple[str, pa.Array, pa.Array]]:
    """Yields the path and the values of each innermost field, and the row of each value."""
    waiting = [(column, batch[column], pa.array(range(len(batch))))]
    while waiting:
        path, array, positions = waiting.pop()
        type = array.type
        if pa.types.is_struct(type):
            waiting += [(f"{path}.{f.name}", each, positions) for f, each in zip(type, array.flatten(), strict=True)]
        elif pa.types.is_map(type):
            waiting.append((path, array.cast(pa.list_(pa.struct([type.key_field, type.item_field]))), positions))
        elif pa.types.is_list(type) or pa.types.is_large_list(type):
            waiting.append((path, array.flatten(), positions.take(pc.list_parent_indices(array))))
        else:
            yield path, array.storage if isinstance(array, pa.ExtensionArray) else array, positions


def _values(array: pa.Array, positions: pa.Array) -> _Values:
    """Returns the rows and the bytes of texts and integers. Other values identify nobody."""
    if pa.types.is_integer(array.type):
        array = array.cast(pa.string())
    if array.type not in (pa.string(), pa.large_string(), pa.binary(), pa.large_binary()):
        return []
    pairs = zip(positions.to_pylist(), array.cast(pa.large_binary()).to_pylist(), strict=True)
    return [(row, value) for row, value in pairs if value]


def _is_copied(values: _Values, kept: list[bytes]) -> bool:
    copied = [value for row, value in values if value in kept[row] and _words(value) in _words(kept[row])]
    is_always = len(copied) == sum(bool(kept[row]) for row, _ in values) and len({*copied}) >= _SHORT_VALUES_MIN
    return is_always or any(len(value) >= _LENGTH_MIN for value in copied)


def _words(text: bytes) -> bytes:
    """Returns a form in which `17` is a part of `user:17`, but not of `170`."""
    return _WORD.sub(rb"<\g<0>>", text)


def _error(path: str, column: str, state: State) -> MisuseError:
    hint = f"add `{column}` to `hash` or `drop`" if column == DECODED.key else f"add `{column}` to `drop`"
    if state.has_keys and column == DECODED.key:
        hint = "the current state needs its keys as they are, so export the records instead, and `hash` their `__key`"
    return MisuseError(
        f"the table would still have the values of `{path}` in `{column}`",
        hint=f"{hint}; to store them there, name `__fields` and `{column}` in `columns`",
        arguments=dict.fromkeys(["hash", "drop", "columns"]),
    )
