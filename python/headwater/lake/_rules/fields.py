"""Flattens nested Arrow rows into one array for each field, so that a check of values needs no loop over rows."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import TableRows
from headwater.lake._rules.names import RAW_COLUMNS


class Field(NamedTuple):
    """The elements of a list and the values of a map have the path of their container, as in a rule."""

    path: str
    values: pa.Array
    # The row of each value.
    rows: pa.Array

    @property
    def texts(self) -> pa.Array | None:
        """The values, if they are text or the JSON of a `variant`."""
        texts = self.values.storage if isinstance(self.values, pa.ExtensionArray) else self.values
        return texts if texts.type in (pa.string(), pa.large_string()) else None

    def where(self, mask: pa.Array) -> Field:
        return Field(self.path, self.values.filter(mask), self.rows.filter(mask))

    def entries(self) -> tuple[Field, Field]:
        """Returns the keys and the values of a map."""
        type = self.values.type
        lists = self.values.cast(pa.list_(pa.struct([type.key_field, type.item_field])))
        rows = self.rows.take(pc.list_parent_indices(lists))
        keys, items = lists.flatten().flatten()
        return Field(self.path, keys, rows), Field(self.path, items, rows)

    def children(self) -> list[Field]:
        path, values, rows = self
        if pa.types.is_struct(values.type):
            members = zip(values.type, values.flatten(), strict=True)
            return [Field(f"{path}.{member.name}", array, rows) for member, array in members]
        if pa.types.is_map(values.type):
            return [self.entries()[1]]
        if pa.types.is_nested(values.type):
            return [Field(path, values.flatten(), rows.take(pc.list_parent_indices(values)))]
        return []


def walk(batch: pa.RecordBatch, skips_inside: Callable[[str], bool] = lambda _: False) -> Iterator[Field]:
    """Yields the fields of all levels. Raw columns are left out, because a table with rules does not store them."""
    rows = pc.indices_nonzero(pa.repeat(True, len(batch))).cast(pa.int64())
    waiting = [Field(name, batch[name], rows) for name in batch.column_names if name not in RAW_COLUMNS]
    while waiting:
        field = waiting.pop()
        yield field
        if not skips_inside(field.path):
            waiting += field.children()


def fields_with_values(rows: TableRows) -> set[str]:
    return {path for path, values, _ in walk(pa.record_batch(rows)) if values.null_count < len(values)}
