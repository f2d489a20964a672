"""Merges the changes of each key in a batch into one."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from itertools import compress, count

from headwater.connect._rows import Row
from headwater.connect._sql.batch import Rows, where


def keys_of(changes: Rows, key: Sequence[str]) -> Sequence[object]:
    texts = [changes.texts(name) for name in key]
    return texts[0] if len(texts) == 1 else list(zip(*texts, strict=True))


def last_indexes(keys: Sequence[object]) -> list[int]:
    """Returns the index of the last change of each key, in their order."""
    return sorted(dict(zip(keys, count())).values())


def merged(changes: Rows, keys: Sequence[object], last: list[int]) -> Rows:
    """Returns the changes at the indexes `last`. Values that they leave out come from earlier changes."""
    found = changes.take(last)
    if partial := set(compress(keys, changes.unchanged)):
        rows: dict[object, Row] = {}
        for at in where(map(partial.__contains__, keys)):
            rows[keys[at]] = _after(rows.get(keys[at]), changes[at])
        for position, at in enumerate(last):
            if keys[at] in rows:
                found[position] = rows[keys[at]]
    return found


def _after(earlier: Row | None, row: Row) -> Row:
    """Returns one change for two changes of a key."""
    if not earlier or not row.unchanged or row.op == "d":
        return row
    if earlier.op == "d":
        # After a deletion, the stored values belong to another row, so write this one as a new row.
        return replace(row, op="c")
    fields = row.fields | {name: earlier.fields.get(name) for name in row.unchanged}
    unchanged = tuple(name for name in row.unchanged if name in earlier.unchanged)
    types = {**row.types, **{name: earlier.types.get(name, "") for name in row.unchanged}}
    return replace(row, fields=fields, types=types, op=earlier.op, unchanged=unchanged)
