"""Fits an export into the columns and the partitioning of an Iceberg or Delta table, which other people can change.

The table decides, and the export adapts:

- A column that the records lack stays null. A file in which it has values is never replaced.
- A column that someone else has added or widened keeps its type and its spelling, and values are converted to it.
- Rows are divided by whatever partitioning the table has.

So an export only compares the columns that it fills, and ignores comments, properties and the order of columns.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Self

import pyarrow as pa

from headwater._headwater import TableColumns
from headwater.errors import MisuseError
from headwater.lake._formats.shared.layout import Layout
from headwater.lake._formats.shared.nested_types import (
    FieldPath,
    as_struct,
    children_of,
    declared_type,
    may_hold,
    nested_kind,
    normalized,
    type_name,
    with_children,
    with_stored_spelling,
)
from headwater.lake._formats.shared.partitioning import PartitionField, StoredPartitioning
from headwater.lake._state.state import Schema, State
from headwater.lake._tables.arrow import table_schema
from headwater.lake._tables.table import TableSchema


@dataclass(frozen=True, kw_only=True)
class SharedSchema(TableSchema):
    # That of the table, for messages.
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
            raise self._lost_column_error((lost[0],))
        own = as_struct(pa.schema(state.columns.with_plain_types()))
        earlier = as_struct(pa.schema(self.state.columns.with_plain_types())) if self.state else None
        state = _with_names(state, own, with_stored_spelling(own, earlier, as_struct(self.columns)))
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
        layout = Layout()
        if self.state or self.partitioning.fields:
            lacking = set(state.partitioning.added_columns) - set(self.columns.names)
            own = pa.schema([each for each in own if each.name not in lacking])
        else:
            layout.new_partitioning = state.folder_columns
        earlier = table_schema(self.last_state) if self.last_state else pa.schema([])
        layout.has_own_order = earlier.names == self.columns.names
        written = self._type_to_write((), as_struct(own), as_struct(earlier), as_struct(self.columns), layout)
        layout.columns = pa.schema(list(written))
        sources = {each.source for each in self.partitioning.fields}
        layout.dropped -= sources
        self.check_not_retyped(layout, sources)
        return layout

    def check_not_retyped(self, layout: Layout, sources: Iterable[FieldPath]) -> None:
        if names := layout.retyped & {path[0] for path in sources}:
            raise MisuseError(
                f"column `{min(names)}` cannot get another type, because the table `{self.name}` is partitioned by it",
                hint='name its type in `value_schema`, and keep values that do not fit with `bad_rows="column"`',
                arguments={"value_schema": None, "bad_rows": "column"},
            )

    def _type_to_write(
        self, path: FieldPath, own: pa.DataType, earlier: pa.DataType | None, stored: pa.DataType, layout: Layout
    ) -> pa.DataType:
        """Returns the type in which values of the type `own` are written. The last commit had the type `earlier`."""
        if nested_kind(own) and nested_kind(own) == nested_kind(stored):
            before = children_of(earlier) if earlier is not None and nested_kind(earlier) == nested_kind(own) else {}
            known = children_of(stored)
            fields = children_of(own)
            layout.dropped |= {(*path, name) for name in before.keys() - fields.keys()}
            for name, each in fields.items():
                if name in known:
                    old = before[name].type if name in before else None
                    type = self._type_to_write((*path, name), each.type, old, known[name].type, layout)
                    fields[name] = each.with_type(type)
                elif name in before and path and self.state:
                    raise self._lost_column_error((*path, name))
            return with_children(own, fields)
        if normalized(own) == normalized(stored):
            return own
        # No other program has changed the type, so the export may.
        if (
            earlier is not None
            and nested_kind(earlier) == nested_kind(stored)
            and (nested_kind(stored) or normalized(earlier) == normalized(stored))
        ):
            layout.retyped.add(path[0])
            return own
        if not may_hold(normalized(stored), normalized(own)):
            raise MisuseError(
                f"column `{'.'.join(path)}` of the table `{self.name}` has the type {type_name(stored) or stored}, "
                f"which cannot hold values of the type {type_name(own)}",
                hint="change its type in the table, choose that type with `value_schema`, or leave it out of `columns`",
                arguments={"value_schema": None, "columns": None},
            )
        return normalized(stored)

    def _lost_column_error(self, path: FieldPath) -> MisuseError:
        hint = "restore its name, or add it again"
        if len(path) == 1:
            hint += ", or leave it out of `columns`"
        return MisuseError(
            f"another program has dropped or renamed the column `{'.'.join(path)}` of the table `{self.name}`",
            hint=hint,
            arguments={"columns": None},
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


def with_distinct_paths(state: State, stored: pa.Schema) -> State:
    """Numbers each new field whose path with dots is that of another, as for `a.b` beside a struct `a` with `b`."""

    def paths(type: pa.DataType, parent: FieldPath) -> Iterator[FieldPath]:
        for name, each in children_of(type).items():
            yield (*parent, name)
            yield from paths(each.type, (*parent, name))

    def numbered(type: pa.DataType, parent: FieldPath) -> pa.DataType:
        fields = children_of(type)
        names = {name.lower() for name in fields}
        for name, each in fields.items():
            path = (*parent, name)
            number = 1
            while path not in known and nested_kind(type) == "struct" and ".".join(path) in taken:
                number += 1
                if f"{name}_{number}".lower() not in names:
                    path = (*parent, f"{name}_{number}")
            taken.add(".".join(path))
            named = each if path[-1] == name else each.with_name(path[-1])
            fields[name] = named.with_type(numbered(each.type, path))
        return with_children(type, fields) if fields else type

    known = set(paths(as_struct(stored), ()))
    own = as_struct(pa.schema(state.columns.with_plain_types()))
    taken = set(map(".".join, known))
    return _with_names(state, own, numbered(own, ()))


def _with_names(state: State, own: pa.DataType, named: pa.DataType) -> State:
    """Gives the columns of a state, whose type is `own`, the names in `named`."""
    if named == own:
        return state
    columns = state.fields.distinct(TableColumns(pa.schema(list(named))))
    return state.with_schema(columns=columns, original_columns=state.fields)
