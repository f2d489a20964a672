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
from datetime import date, timedelta
from typing import Any, Literal, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from headwater._headwater import TableColumns, TableRows
from headwater.errors import MisuseError, StorageError
from headwater.lake._errors import warn
from headwater.lake._formats.nested_types import (
    FieldPath,
    as_struct,
    child_values,
    children_of,
    declared_type,
    has_required,
    leaves,
    may_hold,
    nested_kind,
    normalized,
    type_name,
    with_children,
    with_stored_spelling,
)
from headwater.lake._state.state import Schema, State
from headwater.lake._tables.arrow import table_schema
from headwater.lake._tables.data_files import collected
from headwater.lake._tables.table import EPOCH, DataFile, Partition, Table, listed

# A type as both formats write it in JSON.
JsonType = Any

HAS_DELETES = "another program has marked some of its rows as deleted"
# The keys of lists and maps in the JSON of Iceberg and of Delta.
_JSON_CHILDREN = {f"{name}{suffix}": name for name in ("element", "key", "value") for suffix in ("", "Type")}


class PartitionField(NamedTuple):
    """`transform` turns a value of `source` into that of the partition. It gets dates and times as integers."""

    source: FieldPath
    kind: Literal["identity", "hour", "day", "longer", "other"]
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
    # The column by which the table is partitioned from now on.
    new_partition: str | None = None

    def merged(self, stored: JsonType, wanted: JsonType, path: FieldPath = ()) -> JsonType:
        """Returns a stored type with the fields and types of `wanted`. All else stays, such as comments."""
        if not (isinstance(stored, dict) and isinstance(wanted, dict) and stored["type"] == wanted["type"]):
            return wanted
        if stored["type"] != "struct":
            keys = stored.keys() & _JSON_CHILDREN
            return stored | {key: self.merged(stored[key], wanted[key], (*path, _JSON_CHILDREN[key])) for key in keys}
        fields = {each["name"]: each for each in stored["fields"] if (*path, each["name"]) not in self.dropped}
        for new in wanted["fields"]:
            old = fields.pop(new["name"], new) if self.has_own_order and not path else fields.get(new["name"], new)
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
        if lost := [
            name
            for name in state.schema.lost_columns
            if name.lower() in names and name not in self.stored_columns.names
        ]:
            raise self._lost_column_error((lost[0],))
        own = as_struct(pa.schema(state.columns.with_plain_types()))
        earlier = as_struct(pa.schema(self.state.columns.with_plain_types())) if self.state else None
        state = _with_names(state, own, with_stored_spelling(own, earlier, as_struct(self.stored_columns)))
        return state if self.state or not self._partition_fields else self._with_partitioning(state)

    def _with_partitioning(self, state: State) -> State:
        """Returns the first state of a table that already has a partitioning."""
        planned = self._last_state and self._last_state.partitioning.source
        if planned not in (None, state.partitioning.source):
            raise MisuseError(
                f"an unfinished export has partitioned the table `{self.name}` by `{planned}`",
                hint="pass the same `partition_by`, or drop the empty table",
                arguments={"partition_by": None},
            )
        if not state.partitioning.source or self.has_days(state):
            return state
        free = [each.source[0] for each in self._partition_fields if self._is_by_date(each)]
        free = [name for name in free if name not in state.columns.names and name.isascii() and name.isidentifier()]
        if len(free) != 1:
            raise MisuseError(
                f"the table `{self.name}` is not partitioned by the days of `{state.partitioning.source}`",
                hint="leave out `partition_by` to use the partitioning that the table has",
                arguments={"partition_by": None},
            )
        return replace(state, partitioning=replace(state.partitioning, folder_column=free[0]))

    def declared_types(self, state: State) -> dict[str, str]:
        known = self._last_state.columns.names if self._last_state else []
        return _types(state.schema, self.stored_columns, {*state.columns.names} - {*known})

    def retyped(self, state: State) -> list[str]:
        return sorted(self.layout(state).retyped)

    def has_days(self, state: State) -> bool:
        return self._day_field(state, self._partition_fields) is not None

    def _is_by_date(self, by: PartitionField) -> bool:
        is_column = len(by.source) == 1 and by.source[0] in self.stored_columns.names
        return (
            is_column and by.kind in ("identity", "day") and self.stored_columns.field(by.source[0]).type == pa.date32()
        )

    def _day_field(self, state: State, fields: Sequence[PartitionField]) -> int | None:
        """Returns the position of the field that gives each day of `partition_by` separate files."""
        time = dict(zip(state.fields.names, state.columns.names, strict=True)).get(str(state.partitioning.source))
        for at, each in enumerate(fields):
            if each.source in ((state.day_column,), (time,)) and (
                each.kind in ("hour", "day") or self._is_by_date(each)
            ):
                return at
        return None

    def _day_finder(self, fields: Sequence[PartitionField]) -> Callable[[Partition], date | None]:
        """Returns the function that gives the day of a file from its values of these fields."""
        if self.state is None or (at := self._day_field(self.state, fields)) is None:
            return lambda _: None
        per_day = 24 if fields[at].kind == "hour" else 1
        return lambda values: None if values[at] is None else EPOCH + timedelta(values[at] // per_day)

    def layout(self, state: State) -> Layout:
        own = table_schema(state)
        layout = Layout()
        if state.day_column and not (self.state or self._partition_fields):
            layout.new_partition = state.day_column
        elif state.day_column and state.day_column not in self.stored_columns.names:
            own = own.remove(len(own) - 1)
        earlier = table_schema(self._last_state) if self._last_state else pa.schema([])
        layout.has_own_order = earlier.names == self.stored_columns.names
        layout.columns = pa.schema(
            list(self._type_to_write((), as_struct(own), as_struct(earlier), as_struct(self.stored_columns), layout))
        )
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
                    fields[name] = each.with_type(
                        self._type_to_write((*path, name), each.type, old, known[name].type, layout)
                    )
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
        return MisuseError(
            f"another program has dropped or renamed the column `{'.'.join(path)}` of the table `{self.name}`",
            hint="restore its name, or add it again" + (", or leave it out of `columns`" if len(path) == 1 else ""),
            arguments={"columns": None},
        )

    def split(
        self, batches: Iterable[TableRows], fields: Sequence[PartitionField], filled: str | None = None
    ) -> Iterator[tuple[Partition, TableRows]]:
        """Divides rows by these fields. The column `filled` has a value, although the rows lack it."""
        required = [each for each in self.stored_columns if each.name != filled and has_required(each)]
        for group in collected(batches) if fields else ([rows] for rows in batches):
            for rows in group if required else ():
                self._check_required((), pa.record_batch(rows).to_struct_array(), pa.struct(required))
            if not fields:
                yield (), group[0]
                continue
            table = pa.Table.from_batches(map(pa.record_batch, group))
            if unfilled := [each.source for each in fields if each.source[0] not in table.column_names]:
                warn(
                    f"the table `{self.name}` is partitioned by `{unfilled[0][0]}`, which is null in the new rows",
                    hint="`partition_by` fills such a column of dates in an empty table",
                    arguments={"partition_by": None},
                )
            yield from _partitions(table, fields)

    def _check_required(self, path: FieldPath, values: pa.Array, stored: pa.DataType) -> None:
        values = values.drop_null()
        for name, each in children_of(stored).items() if len(values) else ():
            child = child_values(values, name)
            if child.null_count and not each.nullable:
                raise MisuseError(
                    f"the table `{self.name}` requires a value in `{'.'.join((*path, name))}`, but a record has none",
                    hint="allow nulls in this column, with `ALTER TABLE … ALTER COLUMN … DROP NOT NULL`",
                )
            if has_required(each):
                self._check_required((*path, name), child, each.type)

    def why_not_replaceable(self, file: DataFile) -> str | None:
        if file.path in self._unreadable:
            return self._unreadable[file.path]
        if file.path not in self._foreign_columns:
            # The reader of the rows reports a missing or damaged file.
            with suppress(FileNotFoundError, pa.ArrowInvalid), self.open(file) as source:
                self._foreign_columns[file.path] = self._foreign_column(pq.read_metadata(source))
        column = self._foreign_columns.get(file.path)
        return column and f"it has values in `{column}`, a column that another program has added or changed"

    def _foreign_column(self, footer: pq.FileMetaData) -> str | None:
        """Returns the fields whose values a copy would lose or misplace, because the export reads files by name."""
        assert self.state is not None
        own = {path for path, _ in leaves(as_struct(table_schema(self.state)))}
        stored = dict(leaves(as_struct(self.stored_columns)))
        by_id = {id: path for path, id in stored.items() if id}
        found = []
        for at, (path, id) in enumerate(leaves(as_struct(footer.schema.to_arrow_schema()))):
            # Iceberg finds a field by its id, and Delta by its path.
            by_path = path if path in stored else None
            in_table = by_id.get(id) if id and by_id else by_path
            if in_table == (path if path in own else None) or (in_table is None and path == (self.state.day_column,)):
                continue
            chunks = (footer.row_group(group).column(at) for group in range(footer.num_row_groups))
            if not all(chunk.is_stats_set and chunk.statistics.null_count == chunk.num_values for chunk in chunks):
                found.append(".".join(in_table or path))
        return listed(found) or None


def _reconciled(state: State, stored: pa.Schema) -> State:
    """Returns a state without the columns that the table has lost, and with its current types for declared ones."""
    schema = state.schema
    if lost := [name for name in schema.columns.names if name not in stored.names]:
        pairs = zip(schema.fields.names, schema.columns.names, strict=True)
        names = [name for name, column in pairs if column in lost]
        schema = replace(
            schema,
            columns=schema.columns.without(lost),
            original_columns=schema.original_columns and schema.original_columns.without(names),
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
    if not (wanted := {*columns} & {*stored.names}):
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


def _partitions(rows: pa.Table, fields: Sequence[PartitionField]) -> Iterator[tuple[Partition, TableRows]]:
    distinct = []
    codes = {}
    for at, by in enumerate(fields):
        column = rows[by.source[0]].combine_chunks() if by.source[0] in rows.column_names else pa.nulls(len(rows))
        for name in by.source[1:]:
            column = child_values(column, name)
        if pa.types.is_timestamp(column.type):
            column = column.view(pa.timestamp("us"))
            # Python transforms each distinct value, and the minutes do not matter for these.
            if by.kind in ("hour", "day", "longer"):
                column = pc.floor_temporal(column, unit="hour")
        if pa.types.is_temporal(column.type) or pa.types.is_null(column.type):
            column = column.cast(pa.int32() if column.type == pa.date32() else pa.int64())
        encoded = pc.dictionary_encode(column, null_encoding="encode")
        numbers: dict[Any, int] = {}
        values = (None if value is None else by.transform(value) for value in encoded.dictionary.to_pylist())
        codes[str(at)] = pa.array([numbers.setdefault(each, len(numbers)) for each in values]).take(encoded.indices)
        distinct.append(list(numbers))
    numbered = pa.table(codes | {"row": pc.indices_nonzero(pa.repeat(True, len(rows)))})
    groups = numbered.group_by(list(codes), use_threads=False).aggregate([("row", "list")])
    (whole,) = rows.combine_chunks().to_batches()
    for at, members in enumerate(groups["row_list"]):
        partition = tuple(each[groups[key][at].as_py()] for key, each in zip(codes, distinct, strict=True))
        yield partition, TableRows(whole if len(groups) == 1 else whole.take(members.values))
