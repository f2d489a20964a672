"""Fits an export into the columns and the partitioning of an Iceberg or Delta table, which other people can change.

The table decides, and the export adapts:

- A column that the records lack stays null. A file in which it has values is never replaced.
- A column that someone else has added or widened keeps its type and its spelling, and values are converted to it.
- Rows are divided by whatever partitioning the table has.

So an export only compares the columns that it fills, and ignores comments, properties and the order of columns.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Self

import pyarrow as pa

from headwater._headwater import TableColumns
from headwater.errors import MisuseError
from headwater.lake._formats.shared.nested_types import (
    FieldPath,
    declared_type,
    normalized,
    with_table_spelling,
)
from headwater.lake._formats.shared.partition_fields import PartitionField, TablePartitioning
from headwater.lake._formats.shared.schema_change import SchemaChange, TypeFitter, lost_column_error
from headwater.lake._state.state import Schema, State
from headwater.lake._tables.table import TableSchema


@dataclass(frozen=True, kw_only=True)
class SharedSchema(TableSchema):
    """The columns and the partitioning in the metadata of a table, with the state that an export has stored there.

                                                     `state`   `planned_state`
    no export has touched the table, if it exists    None      None
    an export has created it, but not committed      None      what its first commit was to store
    an export has committed                          stored    None
    """

    # The name of the table, for messages.
    name: str
    columns: pa.Schema
    partitioning: TablePartitioning
    planned_state: State | None = None

    @classmethod
    def of(
        cls,
        name: str,
        columns: Iterable[pa.Field] = (),
        partition_fields: Sequence[PartitionField] = (),
        state: State | None = None,
    ) -> Self:
        """Takes the metadata of a table, and the state of its last commit."""
        # From a schema instead of a list, pyarrow 18 would drop the ids inside maps.
        table_columns = pa.schema(list(columns))
        return cls(
            state=_after_foreign_changes(state, table_columns) if state else None,
            name=name,
            columns=table_columns,
            partitioning=TablePartitioning(table_columns, partition_fields),
        )

    @property
    def _exported_state(self) -> State | None:
        """The state whose columns an export has added to the table. Its other columns are those of other programs."""
        return self.state or self.planned_state

    def has_other_type(self, column: str) -> bool:
        if self.state is None or column not in self.state.columns.names:
            return False
        export_type = record_type(self.state).field(column).type
        return bool(normalized(export_type) != normalized(self.columns.field(column).type))

    def column_names(self) -> list[str]:
        return list(self.columns.names)

    def with_names_and_partitioning(self, state: State) -> State:
        names = {name.lower() for name in state.columns.names}
        absent = [name for name in state.schema.lost_columns if name not in self.columns.names]
        if lost := [name for name in absent if name.lower() in names]:
            raise lost_column_error(self.name, (lost[0],))
        previous_type = record_type(self.state) if self.state else None
        state = with_names(state, with_table_spelling(record_type(state), previous_type, pa.struct(self.columns)))
        return state if self.state or not self.partitioning.fields else self._with_partitioning(state)

    def _with_partitioning(self, state: State) -> State:
        """Fits the `partition_by` of a first commit into the partitioning that the table already has."""
        planned = self.planned_state.partitioning if self.planned_state else None
        if planned and planned.levels and str(planned) != str(state.partitioning):
            raise MisuseError(
                f"an unfinished export has partitioned the table `{self.name}` by `{planned}`",
                hint="pass the same `partition_by`, or drop the empty table",
                arguments={"partition_by": None},
            )
        levels = []
        for level in state.partitioning.levels:
            if (matching := self.partitioning.matching_level(state, level)) is None:
                raise MisuseError(
                    f"the table `{self.name}` is not partitioned by `{level}`",
                    hint="leave out `partition_by` to use the partitioning that the table has",
                    arguments={"partition_by": None},
                )
            levels.append(matching)
        return replace(state, partitioning=replace(state.partitioning, levels=tuple(levels)))

    def declared_types(self, state: State) -> dict[str, str]:
        exported = self._exported_state
        known = exported.columns.names if exported else []
        return _declared_types(state.schema, self.columns, {*state.columns.names} - {*known})

    def retyped(self, state: State) -> list[str]:
        return sorted(self.change_for(state).retyped)

    def has_periods(self, state: State) -> bool:
        level = state.partitioning.time_level
        return level is not None and self.partitioning.field_index(state, level) is not None

    def change_for(self, state: State) -> SchemaChange:
        """Returns what a commit of `state` does to the columns. Raises a `MisuseError` if the table cannot take it."""
        columns = table_schema(state)
        is_partitioning_chosen = bool(self.state or self.partitioning.fields)
        if is_partitioning_chosen:
            # A table that is partitioned by `day(time)` needs no column for the day.
            unneeded = set(state.partitioning.added_columns) - set(self.columns.names)
            columns = pa.schema([each for each in columns if each.name not in unneeded])
        exported = self._exported_state
        previous = table_schema(exported) if exported else pa.schema([])
        fitter = TypeFitter(self.name, has_commit=self.state is not None)
        fitted = fitter.fit((), pa.struct(columns), pa.struct(previous), pa.struct(self.columns))
        sources = {each.source for each in self.partitioning.fields}
        change = SchemaChange(
            columns=pa.schema(list(fitted.type)),
            retyped=fitted.retyped,
            dropped=fitted.dropped - sources,
            has_own_order=previous.names == self.columns.names,
            new_partitioning=[] if is_partitioning_chosen else state.folder_columns,
        )
        self.check_not_retyped(change, sources)
        return change

    def check_not_retyped(self, change: SchemaChange, sources: Iterable[FieldPath]) -> None:
        if names := change.retyped & {path[0] for path in sources}:
            raise MisuseError(
                f"column `{min(names)}` cannot get another type, because the table `{self.name}` is partitioned by it",
                hint='name its type in `value_schema`, and keep values that do not fit with `bad_rows="column"`',
                arguments={"value_schema": None, "bad_rows": "column"},
            )


def table_schema(state: State) -> pa.Schema:
    """Returns the columns including those for folders. Neither format has a type for JSON text."""
    return pa.schema(state.all_columns.with_plain_types())


def record_type(state: State) -> pa.DataType:
    """Returns the columns as one struct, without those for folders."""
    return pa.struct(pa.schema(state.columns.with_plain_types()))


def _after_foreign_changes(state: State, table_columns: pa.Schema) -> State:
    """Returns a state without the columns that the table has lost, and with its current types for declared ones."""
    schema = state.schema
    if lost := [name for name in schema.columns.names if name not in table_columns.names]:
        pairs = zip(schema.fields.names, schema.columns.names, strict=True)
        names = [name for name, column in pairs if column in lost]
        schema = replace(
            schema,
            columns=schema.columns.without(lost),
            original_columns=schema.original_columns.without(names) if schema.original_columns else None,
            lost_columns=tuple(sorted({*schema.lost_columns, *lost})),
            declared_types={name: type for name, type in schema.declared_types.items() if name not in names},
        )
    if schema.declared_types:
        current = _declared_types(schema, table_columns, schema.columns.names)
        # The export may have added fields to a struct, and their types must stay open.
        declared = {
            name: old if "..." in old else current.get(name, old) for name, old in schema.declared_types.items()
        }
        schema = replace(schema, declared_types=declared)
    return replace(state, schema=schema)


def _declared_types(schema: Schema, table_columns: pa.Schema, columns: Iterable[str]) -> dict[str, str]:
    """Returns the types that the table has for some columns, by the names that they have in the records."""
    wanted = {*columns} & {*table_columns.names}
    if not wanted:
        return {}
    kinds = schema.fields.types()
    pairs = zip(pa.schema(schema.fields.with_plain_types()), schema.columns.names, strict=True)
    found = {
        field.name: declared_type((field.name,), field.type, table_columns.field(name).type, kinds)
        for field, name in pairs
        if name in wanted
    }
    return {name: type for name, type in found.items() if type}


def with_names(state: State, named: pa.DataType) -> State:
    """Renames the columns of a state. `named` is its `record_type` with other names."""
    if named == record_type(state):
        return state
    columns = state.fields.distinct(TableColumns(pa.schema(list(named))))
    return replace(state, schema=replace(state.schema, columns=columns, original_columns=state.fields))
