"""Fits an export into the columns and the partitioning of an Iceberg or Delta table, which other people can change.

The table decides, and the export adapts:

- A column that the records lack stays null. A file in which it has values is never replaced.
- A column that someone else has added or widened keeps its type and its spelling, and values are converted to it.
- Rows are divided by whatever partitioning the table has.

So an export only compares the columns that it fills, and ignores comments, properties and the order of columns.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Any, Literal, NamedTuple, cast

import pyarrow as pa
import pyarrow.parquet as pq

from headwater._headwater import TableColumns
from headwater.errors import MisuseError, StorageError
from headwater.lake._formats.nested_types import (
    FieldPath,
    as_struct,
    children_of,
    declared_type,
    leaves,
    may_hold,
    nested_kind,
    normalized,
    type_name,
    with_children,
    with_stored_spelling,
)
from headwater.lake._messages import listed
from headwater.lake._state.partitioning import UNITS, Folder, FolderValue, Level, Unit
from headwater.lake._state.state import Schema, State
from headwater.lake._tables.arrow import table_schema
from headwater.lake._tables.table import DataFile, Partition, Table

# A type as both formats write it in JSON.
JsonType = Any

HAS_DELETES = "another program has marked some of its rows as deleted"
# The keys of lists and maps in the JSON of Iceberg and of Delta.
_JSON_CHILDREN = {
    "element": "element",
    "elementType": "element",
    "key": "key",
    "keyType": "key",
    "value": "value",
    "valueType": "value",
}


class PartitionField(NamedTuple):
    """`transform` turns a value of `source` into that of the partition. It gets dates and times as integers."""

    source: FieldPath
    kind: Literal["identity", "other"] | Unit
    transform: Callable[[Any], Any]


@dataclass
class Layout:
    """What a commit writes, and how it changes the columns of the table."""

    # The columns that the export fills, with the types of the table.
    columns: pa.Schema = field(default_factory=lambda: pa.schema([]))
    # The columns that get another type, so that all files must be rewritten.
    retyped: set[str] = field(default_factory=set)
    # The fields that the export had added before it knew the records.
    dropped: set[FieldPath] = field(default_factory=set)
    # Whether no other program has added or moved a column.
    has_own_order: bool = True
    # The columns by which a table without a partitioning is partitioned from now on.
    new_partitioning: list[str] = field(default_factory=list)

    def merged(self, stored: JsonType, wanted: JsonType, path: FieldPath = ()) -> JsonType:
        """Returns a stored type with the fields and types of `wanted`. All else stays, such as comments."""
        if not (isinstance(stored, dict) and isinstance(wanted, dict) and stored["type"] == wanted["type"]):
            return wanted
        if stored["type"] != "struct":
            keys = stored.keys() & _JSON_CHILDREN
            return stored | {key: self.merged(stored[key], wanted[key], (*path, _JSON_CHILDREN[key])) for key in keys}
        fields = {each["name"]: each for each in stored["fields"] if (*path, each["name"]) not in self.dropped}
        for new in wanted["fields"]:
            old = fields.get(new["name"], new)
            if self.has_own_order and not path:
                # Remove the column, so that adding it again moves it to its place in `wanted`.
                fields.pop(new["name"], None)
            fields[new["name"]] = old | {"type": self.merged(old["type"], new["type"], (*path, new["name"]))}
        return stored | {"fields": list(fields.values())}


class SharedTable(Table):
    """A table whose metadata has its columns. `refresh` must call `_set_definition`."""

    stored_columns: pa.Schema = pa.schema([])
    _partition_fields: Sequence[PartitionField] = ()
    # The state whose columns the export has added to the table. Unlike `state`, it can precede the first commit.
    _last_state: State | None = None

    def __init__(self) -> None:
        # Why the rows of a file cannot be read, by its path. `entries` updates it.
        self._unreadable: dict[str, str] = {}
        # The results of `_foreign_column` for the current columns, by the path of the file.
        self._foreign_columns: dict[str, str | None] = {}

    def _set_definition(
        self, stored: pa.Schema, partition_fields: Sequence[PartitionField], state: State | None, *, is_planned: bool
    ) -> None:
        """Sets the loaded columns and the stored state. `is_planned` says that the state has no commit yet."""
        if state and not is_planned:
            state = _reconciled(state, stored)
        has_same_columns = state and self._last_state and state.columns == self._last_state.columns
        if not (has_same_columns and stored.equals(self.stored_columns, check_metadata=True)):
            self._foreign_columns = {}
        self.stored_columns = stored
        self._partition_fields = partition_fields
        self._last_state = state
        self.state = None if is_planned else state

    def has_other_type(self, column: str) -> bool:
        if self.state is None or column not in self.state.columns.names:
            return False
        own = pa.schema(self.state.columns.with_plain_types()).field(column).type
        return bool(normalized(own) != normalized(self.stored_columns.field(column).type))

    def column_names(self) -> list[str]:
        return list(self.stored_columns.names)

    def files(self) -> list[DataFile]:
        files = self.entries()
        if unreadable := next((file for file in files if file.path in self._unreadable), None):
            raise StorageError(
                f"cannot read the file `{unreadable.path}` of the table `{self.name}`: "
                f"{self._unreadable[unreadable.path]}",
                hint="rewrite it with Iceberg's `rewrite_data_files`, or Delta's `REORG TABLE … APPLY (PURGE)`",
            )
        return files

    def adapted(self, state: State) -> State:
        names = {name.lower() for name in state.columns.names}
        absent = [name for name in state.schema.lost_columns if name not in self.stored_columns.names]
        if lost := [name for name in absent if name.lower() in names]:
            raise self._lost_column_error((lost[0],))
        own = as_struct(pa.schema(state.columns.with_plain_types()))
        earlier = as_struct(pa.schema(self.state.columns.with_plain_types())) if self.state else None
        state = _with_names(state, own, with_stored_spelling(own, earlier, as_struct(self.stored_columns)))
        return state if self.state or not self._partition_fields else self._with_partitioning(state)

    def _with_partitioning(self, state: State) -> State:
        """Returns the first state of a table that already has a partitioning."""
        planned = self._last_state.partitioning if self._last_state else None
        if planned and planned.levels and str(planned) != str(state.partitioning):
            raise MisuseError(
                f"an unfinished export has partitioned the table `{self.name}` by `{planned}`",
                hint="pass the same `partition_by`, or drop the empty table",
                arguments={"partition_by": None},
            )
        levels = tuple(self._in_partitioning(state, level) for level in state.partitioning.levels)
        return replace(state, partitioning=replace(state.partitioning, levels=levels))

    def _in_partitioning(self, state: State, level: Level) -> Level:
        """Returns a level that the partitioning of the table has. Days can go to a spare column of dates."""
        if self._field_of(state, level, self._partition_fields) is not None:
            return level
        taken = state.all_columns.names
        free = [each.source[0] for each in self._partition_fields if self._is_by_date(each)]
        free = [name for name in free if name not in taken and name.isascii() and name.isidentifier()]
        if level.unit != "day" or len(free) != 1:
            raise MisuseError(
                f"the table `{self.name}` is not partitioned by `{level}`",
                hint="leave out `partition_by` to use the partitioning that the table has",
                arguments={"partition_by": None},
            )
        return replace(level, added_column=free[0])

    def declared_types(self, state: State) -> dict[str, str]:
        known = self._last_state.columns.names if self._last_state else []
        return _types(state.schema, self.stored_columns, {*state.columns.names} - {*known})

    def retyped(self, state: State) -> list[str]:
        return sorted(self.layout(state).retyped)

    def has_periods(self, state: State) -> bool:
        level = state.partitioning.time_level
        return level is not None and self._field_of(state, level, self._partition_fields) is not None

    def _is_by_date(self, by: PartitionField) -> bool:
        is_column = len(by.source) == 1 and by.source[0] in self.stored_columns.names
        return (
            is_column and by.kind in ("identity", "day") and self.stored_columns.field(by.source[0]).type == pa.date32()
        )

    def _field_of(self, state: State, level: Level, fields: Sequence[PartitionField]) -> int | None:
        """Returns the position of the field that gives each value of a level separate files."""
        source = (state.column_of(level.source),)
        added = (level.added_column,)
        for at, by in enumerate(fields):
            if by.kind == "identity" and by.source == added:
                return at
            if level.unit is None:
                if by.kind == "identity" and by.source == source:
                    return at
            elif by.source in (source, added):
                unit = "day" if self._is_by_date(by) else by.kind
                if unit in UNITS[: UNITS.index(level.unit) + 1]:
                    return at
        return None

    def folder_finder(self, state: State, fields: Sequence[PartitionField]) -> Callable[[Partition], Folder]:
        """Returns the function that gives the folder of a file from its values of these fields."""
        levels = state.partitioning.levels
        positions = [self._field_of(state, level, fields) for level in levels]

        def value(level: Level, at: int | None, partition: Partition) -> FolderValue:
            if at is None or partition[at] is None:
                return None
            by = fields[at]
            # The added column of any other unit already has the value of the folder.
            is_stored_form = by.kind == "identity" and by.source == (level.added_column,) and level.unit != "day"
            if level.unit is None or is_stored_form:
                return cast("FolderValue", partition[at])
            start = _start_of("day" if by.kind == "identity" else by.kind, partition[at])
            return level.period_of(start) if start else None

        return lambda partition: tuple(value(level, at, partition) for level, at in zip(levels, positions, strict=True))

    def layout(self, state: State) -> Layout:
        own = table_schema(state)
        layout = Layout()
        if self.state or self._partition_fields:
            lacking = set(state.partitioning.added_columns) - set(self.stored_columns.names)
            own = pa.schema([each for each in own if each.name not in lacking])
        else:
            layout.new_partitioning = state.folder_columns
        earlier = table_schema(self._last_state) if self._last_state else pa.schema([])
        layout.has_own_order = earlier.names == self.stored_columns.names
        written = self._type_to_write((), as_struct(own), as_struct(earlier), as_struct(self.stored_columns), layout)
        layout.columns = pa.schema(list(written))
        sources = {each.source for each in self._partition_fields}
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

    def why_not_replaceable(self, file: DataFile) -> str | None:
        if file.path in self._unreadable:
            return self._unreadable[file.path]
        if file.path not in self._foreign_columns:
            # The reader of the rows reports a missing or damaged file.
            with suppress(FileNotFoundError, pa.ArrowInvalid), self.open(file) as source:
                self._foreign_columns[file.path] = self._foreign_column(pq.read_metadata(source))
        column = self._foreign_columns.get(file.path)
        return f"it has values in `{column}`, a column that another program has added or changed" if column else None

    def _foreign_column(self, footer: pq.FileMetaData) -> str | None:
        """Returns the fields whose values a copy would lose or misplace, because the export reads files by name."""
        assert self.state is not None
        own = {path for path, _ in leaves(as_struct(table_schema(self.state)))}
        stored = dict(leaves(as_struct(self.stored_columns)))
        added = self.state.partitioning.added_columns
        by_id = {id: path for path, id in stored.items() if id}
        found = []
        for at, (path, id) in enumerate(leaves(as_struct(footer.schema.to_arrow_schema()))):
            # Iceberg finds a field by its id, and Delta by its path.
            by_path = path if path in stored else None
            in_table = by_id.get(id) if id and by_id else by_path
            expected = path if path in own else None
            if in_table == expected or (in_table is None and path[0] in added):
                continue
            chunks = (footer.row_group(group).column(at) for group in range(footer.num_row_groups))
            if not all(chunk.is_stats_set and chunk.statistics.null_count == chunk.num_values for chunk in chunks):
                found.append(".".join(in_table or path))
        return listed(found) or None


def _start_of(unit: str, count: int) -> datetime | None:
    """Returns the time `count` units after the start of 1970; None if it is not in the years 1 to 9999."""
    epoch = datetime(1970, 1, 1)
    with suppress(ValueError, OverflowError):
        if unit == "hour":
            return epoch + timedelta(hours=count)
        if unit == "day":
            return epoch + timedelta(days=count)
        years, months = divmod(count, 12) if unit == "month" else (count, 0)
        return datetime(epoch.year + years, epoch.month + months, 1)
    return None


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
