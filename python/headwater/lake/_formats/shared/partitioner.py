"""Divides new rows by the partitioning of an Iceberg or Delta table, and checks its required columns."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, cast
from uuid import uuid4

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import TableRows
from headwater.errors import MisuseError
from headwater.lake._formats.shared.nested_types import FieldPath, child_values, children_of, has_required
from headwater.lake._formats.shared.partition_fields import PartitionField, TablePartitioning
from headwater.lake._formats.shared.schema import SharedSchema
from headwater.lake._messages import warn
from headwater.lake._state.partitioning import UNITS, FolderValue
from headwater.lake._state.state import State
from headwater.lake._tables.files import Place
from headwater.lake._tables.table import Partitioner


class SharedPartitioner(Partitioner):
    """Groups rows by the partition fields. Their values can have any type, so each gets a number as its key."""

    def __init__(self, schema: SharedSchema, state: State, fields: Sequence[PartitionField]) -> None:
        # The key columns get random names, which cannot collide with the fields of a record.
        super().__init__([uuid4().hex for _ in fields])
        self._table_name = schema.name
        self._fields = fields
        self._required = [each for each in schema.columns if has_required(each)]
        self._place_of = TablePartitioning(schema.columns, fields).place_finder(state)
        # For each field, its values by their numbers, and the reverse.
        self._values: list[list[Any]] = [[] for _ in fields]
        self._numbers: list[dict[Any, int]] = [{} for _ in fields]

    def prepared(self, rows: TableRows) -> TableRows:
        if not (self._fields or self._required):
            return rows
        batch = pa.record_batch(rows)
        if self._required:
            self._check_required((), batch.to_struct_array(), pa.struct(self._required))
        for index, field in enumerate(self._fields):
            encoded = pc.dictionary_encode(self._source_values(batch, field), null_encoding="encode")
            values = [None if each is None else field.transform(each) for each in encoded.dictionary.to_pylist()]
            numbers = pa.array([self._number(index, value) for value in values], pa.int64())
            batch = batch.append_column(self.key_columns[index], numbers.take(encoded.indices))
        return TableRows(batch)

    def place(self, keys: Sequence[FolderValue]) -> Place:
        return self._place_of(tuple(values[cast("int", key)] for values, key in zip(self._values, keys, strict=True)))

    def _number(self, index: int, value: Any) -> int:
        number = self._numbers[index].setdefault(value, len(self._values[index]))
        if number == len(self._values[index]):
            self._values[index].append(value)
        return number

    def _source_values(self, rows: pa.RecordBatch, field: PartitionField) -> pa.Array:
        """Returns what `field.transform` takes for each row."""
        if not field.source or field.source[0] not in rows.column_names:
            if field.source:
                name = field.source[0]
                warn(
                    f"the table `{self._table_name}` is partitioned by `{name}`, which is null in the new rows",
                    hint="`partition_by` fills such a column of dates in an empty table",
                    arguments={"partition_by": None},
                )
            return pa.nulls(len(rows), pa.int64())
        column = rows[field.source[0]]
        for name in field.source[1:]:
            column = child_values(column, name)
        if pa.types.is_timestamp(column.type):
            column = column.view(pa.timestamp("us"))
            # Round down to hours, which these transforms allow, because Python transforms each distinct value.
            if field.kind in UNITS:
                column = pc.floor_temporal(column, unit="hour")
        if pa.types.is_temporal(column.type) or pa.types.is_null(column.type):
            return column.cast(pa.int32() if column.type == pa.date32() else pa.int64())
        return column

    def _check_required(self, path: FieldPath, values: pa.Array, table_type: pa.DataType) -> None:
        values = values.drop_null()
        if not len(values):
            return
        for name, each in children_of(table_type).items():
            child = child_values(values, name)
            if child.null_count and not each.nullable:
                column = ".".join((*path, name))
                raise MisuseError(
                    f"the table `{self._table_name}` requires a value in `{column}`, but a record has none",
                    hint="allow nulls in this column, with `ALTER TABLE … ALTER COLUMN … DROP NOT NULL`",
                )
            if has_required(each):
                self._check_required((*path, name), child, each.type)
