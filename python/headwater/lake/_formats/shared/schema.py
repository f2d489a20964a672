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
from headwater.lake._formats.shared.arrow import table_schema
from headwater.lake._formats.shared.layout import Layout, TypeFitter, lost_column_error
from headwater.lake._formats.shared.nested_types import (
    FieldPath,
    as_struct,
    declared_type,
    normalized,
    with_stored_spelling,
)
from headwater.lake._formats.shared.partitioning import PartitionField, StoredPartitioning
from headwater.lake._state.state import Schema, State
from headwater.lake._tables.schema import TableSchema


@dataclass(frozen=True, kw_only=True)
class SharedSchema(TableSchema):
    # The name of the table, for messages.
    name: str
    columns: pa.Schema
    partitioning: StoredPartitioning
    # The state whose columns the export has added to the table. Unlike `state`, it can precede the first commit.
    last_state: State | None

    @classmethod
    def of(
        cls,
        name: str,
        columns: Iterable[pa.Field] = (),
        partition_fields: Sequence[PartitionField] = (),
        state: State | None = None,
        *,
        is_planned: bool = False,
    ) -> Self:
        """`state` is the stored one, and `is_planned` says that it has no commit yet."""
        stored = pa.schema(columns)
        committed = _reconciled(state, stored) if state and not is_planned else None
        return cls(
            committed,
            name=name,
            columns=stored,
            partitioning=StoredPartitioning(stored, partition_fields),
            last_state=committed or state,
        )

    def has_other_type(self, column: str) -> bool:
        if self.state is None or column not in self.state.columns.names:
            return False
        own = pa.schema(self.state.columns.with_plain_types()).field(column).type
        return bool(normalized(own) != normalized(self.columns.field(column).type))

    def column_names(self) -> list[str]:
        return list(self.columns.names)

    def adapted(self, state: State) -> State:
        names = {name.lower() for name in state.columns.names}
        absent = [name for name in state.schema.lost_columns if name not in self.columns.names]
        if lost := [name for name in absent if name.lower() in names]:
            raise lost_column_error(self.name, (lost[0],))
        own = as_struct(pa.schema(state.columns.with_plain_types()))
        earlier = as_struct(pa.schema(self.state.columns.with_plain_types())) if self.state else None
        state = with_names(state, own, with_stored_spelling(own, earlier, as_struct(self.columns)))
        return state if self.state or not self.partitioning.fields else self._with_partitioning(state)

    def _with_partitioning(self, state: State) -> State:
        """Returns the first state of a table that already has a partitioning."""
        planned = self.last_state.partitioning if self.last_state else None
        if planned and planned.levels and str(planned) != str(state.partitioning):
            raise MisuseError(
                f"an unfinished export has partitioned the table `{self.name}` by `{planned}`",
                hint="pass the same `partition_by`, or drop the empty table",
                arguments={"partition_by": None},
            )
        levels = []
        for level in state.partitioning.levels:
            fitted = self.partitioning.fitted(state, level)
            if fitted is None:
                raise MisuseError(
                    f"the table `{self.name}` is not partitioned by `{level}`",
                    hint="leave out `partition_by` to use the partitioning that the table has",
                    arguments={"partition_by": None},
                )
            levels.append(fitted)
        return replace(state, partitioning=replace(state.partitioning, levels=tuple(levels)))

    def declared_types(self, state: State) -> dict[str, str]:
        known = self.last_state.columns.names if self.last_state else []
        return _types(state.schema, self.columns, {*state.columns.names} - {*known})

    def retyped(self, state: State) -> list[str]:
        return sorted(self.layout(state).retyped)

    def has_periods(self, state: State) -> bool:
        level = state.partitioning.time_level
        return level is not None and self.partitioning.field_of(state, level) is not None

    def layout(self, state: State) -> Layout:
        own = table_schema(state)
        is_partitioning_chosen = bool(self.state or self.partitioning.fields)
        if is_partitioning_chosen:
            lacking = set(state.partitioning.added_columns) - set(self.columns.names)
            own = pa.schema([each for each in own if each.name not in lacking])
        earlier = table_schema(self.last_state) if self.last_state else pa.schema([])
        fitter = TypeFitter(self.name, has_commit=self.state is not None)
        written = fitter.type_to_write((), as_struct(own), as_struct(earlier), as_struct(self.columns))
        sources = {each.source for each in self.partitioning.fields}
        layout = Layout(
            columns=pa.schema(list(written)),
            retyped=fitter.retyped,
            dropped=fitter.dropped - sources,
            has_own_order=earlier.names == self.columns.names,
            new_partitioning=[] if is_partitioning_chosen else state.folder_columns,
        )
        self.check_not_retyped(layout, sources)
        return layout

    def check_not_retyped(self, layout: Layout, sources: Iterable[FieldPath]) -> None:
        if names := layout.retyped & {path[0] for path in sources}:
            raise MisuseError(
                f"column `{min(names)}` cannot get another type, because the table `{self.name}` is partitioned by it",
                hint='name its type in `value_schema`, and keep values that do not fit with `bad_rows="column"`',
                arguments={"value_schema": None, "bad_rows": "column"},
            )


def _reconciled(state: State, stored: pa.Schema) -> State:
    """Returns a state without the columns that the table has lost, and with its current types for declared ones."""
    schema = state.schema
    if lost := [name for name in schema.columns.names if name not in stored.names]:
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
        current = _types(schema, stored, schema.columns.names)
        # The export may have added fields to a struct, and their types must stay open.
        declared = {
            name: old if "..." in old else current.get(name, old) for name, old in schema.declared_types.items()
        }
        schema = replace(schema, declared_types=declared)
    return replace(state, schema=schema)


def _types(schema: Schema, stored: pa.Schema, columns: Iterable[str]) -> dict[str, str]:
    """Returns the types that the table has for some columns, by the names that they have in the records."""
    wanted = {*columns} & {*stored.names}
    if not wanted:
        return {}
    kinds = schema.fields.types()
    pairs = zip(pa.schema(schema.fields.with_plain_types()), schema.columns.names, strict=True)
    found = {
        own.name: declared_type((own.name,), own.type, stored.field(name).type, kinds)
        for own, name in pairs
        if name in wanted
    }
    return {name: type for name, type in found.items() if type}


def with_names(state: State, own: pa.DataType, named: pa.DataType) -> State:
    """Gives the columns of a state, whose type is `own`, the names in `named`."""
    if named == own:
        return state
    columns = state.fields.distinct(TableColumns(pa.schema(list(named))))
    return state.with_schema(columns=columns, original_columns=state.fields)
