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
from headwater.lake._state.state import Schema, State
from headwater.lake._tables.arrow import table_schema
from headwater.lake._tables.data_files import collected
from headwater.lake._tables.table import EPOCH, DataFile, Partition, Table, listed, quoted

# The names from a column down to a nested field. Lists have an `element`, and maps a `key` and a `value`.
FieldPath = tuple[str, ...]
# A type as both formats write it in JSON.
JsonType = Any

HAS_DELETES = "another program has marked some of its rows as deleted"
# The keys of lists and maps in the JSON of Iceberg and of Delta.
_JSON_CHILDREN = {f"{name}{suffix}": name for name in ("element", "key", "value") for suffix in ("", "Type")}
_NUMBERS = {
    pa.int8(): "byte",
    pa.int16(): "short",
    pa.int32(): "int",
    pa.int64(): "long",
    pa.float32(): "float",
    pa.float64(): "double",
}
_OTHERS = {pa.string(): "string", pa.binary(): "binary", pa.bool_(): "boolean", pa.date32(): "date"}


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

    _stored: pa.Schema = pa.schema([])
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
        if not (has_same_columns and stored.equals(self._stored, check_metadata=True)):
            self._foreign_columns = {}
        self._stored = stored
        self._partition_fields = partition_fields
        self._last_state = state
        self.state = None if is_planned else state

    def column_names(self) -> list[str]:
        return list(self._stored.names)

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
            name for name in state.schema.lost_columns if name.lower() in names and name not in self._stored.names
        ]:
            raise self._lost_column_error((lost[0],))
        own = _struct(pa.schema(state.columns.with_plain_types()))
        earlier = _struct(pa.schema(self.state.columns.with_plain_types())) if self.state else None
        state = _with_names(state, own, _with_stored_spelling(own, earlier, _struct(self._stored)))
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
        return _types(state.schema, self._stored, {*state.columns.names} - {*known})

    def retyped(self, state: State) -> list[str]:
        return sorted(self._layout(state).retyped)

    def has_days(self, state: State) -> bool:
        return self._day_field(state, self._partition_fields) is not None

    def _is_by_date(self, by: PartitionField) -> bool:
        is_column = len(by.source) == 1 and by.source[0] in self._stored.names
        return is_column and by.kind in ("identity", "day") and self._stored.field(by.source[0]).type == pa.date32()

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

    def _layout(self, state: State) -> Layout:
        own = table_schema(state)
        layout = Layout()
        if state.day_column and not (self.state or self._partition_fields):
            layout.new_partition = state.day_column
        elif state.day_column and state.day_column not in self._stored.names:
            own = own.remove(len(own) - 1)
        earlier = table_schema(self._last_state) if self._last_state else pa.schema([])
        layout.has_own_order = earlier.names == self._stored.names
        layout.columns = pa.schema(
            list(self._type_to_write((), _struct(own), _struct(earlier), _struct(self._stored), layout))
        )
        sources = {each.source for each in self._partition_fields}
        layout.dropped -= sources
        self._check_not_retyped(layout, sources)
        return layout

    def _check_not_retyped(self, layout: Layout, sources: Iterable[FieldPath]) -> None:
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
        if _kind(own) and _kind(own) == _kind(stored):
            before = _children(earlier) if earlier is not None and _kind(earlier) == _kind(own) else {}
            known = _children(stored)
            fields = _children(own)
            layout.dropped |= {(*path, name) for name in before.keys() - fields.keys()}
            for name, each in fields.items():
                if name in known:
                    old = before[name].type if name in before else None
                    fields[name] = each.with_type(
                        self._type_to_write((*path, name), each.type, old, known[name].type, layout)
                    )
                elif name in before and path and self.state:
                    raise self._lost_column_error((*path, name))
            return _with_children(own, fields)
        if _normalized(own) == _normalized(stored):
            return own
        # No other program has changed the type, so the export may.
        if (
            earlier is not None
            and _kind(earlier) == _kind(stored)
            and (_kind(stored) or _normalized(earlier) == _normalized(stored))
        ):
            layout.retyped.add(path[0])
            return own
        if not _may_hold(_normalized(stored), _normalized(own)):
            raise MisuseError(
                f"column `{'.'.join(path)}` of the table `{self.name}` has the type {_type_name(stored) or stored}, "
                f"which cannot hold values of the type {_type_name(own)}",
                hint="change its type in the table, choose that type with `value_schema`, or leave it out of `columns`",
                arguments={"value_schema": None, "columns": None},
            )
        return _normalized(stored)

    def _lost_column_error(self, path: FieldPath) -> MisuseError:
        return MisuseError(
            f"another program has dropped or renamed the column `{'.'.join(path)}` of the table `{self.name}`",
            hint="restore its name, or add it again" + (", or leave it out of `columns`" if len(path) == 1 else ""),
            arguments={"columns": None},
        )

    def _split(
        self, batches: Iterable[TableRows], fields: Sequence[PartitionField], filled: str | None = None
    ) -> Iterator[tuple[Partition, TableRows]]:
        """Divides rows by these fields. The column `filled` has a value, although the rows lack it."""
        required = [each for each in self._stored if each.name != filled and _has_required(each)]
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
        for name, each in _children(stored).items() if len(values) else ():
            child = _child(values, name)
            if child.null_count and not each.nullable:
                raise MisuseError(
                    f"the table `{self.name}` requires a value in `{'.'.join((*path, name))}`, but a record has none",
                    hint="allow nulls in this column, with `ALTER TABLE … ALTER COLUMN … DROP NOT NULL`",
                )
            if _has_required(each):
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
        own = {path for path, _ in _leaves(_struct(table_schema(self.state)))}
        stored = dict(_leaves(_struct(self._stored)))
        by_id = {id: path for path, id in stored.items() if id}
        found = []
        for at, (path, id) in enumerate(_leaves(_struct(footer.schema.to_arrow_schema()))):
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
        own.name: _declared_type((own.name,), own.type, stored.field(name).type, kinds)
        for own, name in pairs
        if name in wanted
    }
    return {name: type for name, type in found.items() if type}


def _declared_type(path: FieldPath, own: pa.DataType, stored: pa.DataType, kinds: dict[FieldPath, str]) -> str | None:
    """Returns a stored type in the syntax of a value schema, for values whose inferred type is `own`."""
    if _normalized(stored) == pa.string() and (_kind(own) or kinds.get(path) == "variant"):
        return "variant"
    if pa.types.is_timestamp(own) and own.tz and pa.types.is_timestamp(stored):
        # A column without a zone gets the time in UTC.
        return "timestamp"
    if not _kind(own) or _kind(own) != _kind(stored):
        return _type_name(stored)
    known = {name.lower(): each.type for name, each in _children(stored).items()}
    types = {
        name: _declared_type((*path, name), each.type, known[name.lower()], kinds)
        for name, each in _children(own).items()
        if name.lower() in known
    }
    return _nested_type_name(stored, types)


def _type_name(type: pa.DataType) -> str | None:
    """Returns a type in the syntax of a value schema; None if exports cannot write it."""
    if _kind(type):
        return _nested_type_name(type, {name: _type_name(each.type) for name, each in _children(type).items()})
    if pa.types.is_decimal(type):
        return f"decimal({type.precision}, {type.scale})"
    if pa.types.is_timestamp(type) and type.unit == "us":
        return "timestamp" if type.tz else "timestamp_ntz"
    # Extension types have no hash.
    return None if isinstance(type, pa.BaseExtensionType) else (_NUMBERS | _OTHERS).get(_normalized(type))


def _nested_type_name(type: pa.DataType, children: dict[str, str | None]) -> str | None:
    if not all(children.values()):
        return None
    if _kind(type) == "struct":
        return f"struct<{', '.join([*(f'{quoted(name)}: {each}' for name, each in children.items()), '...'])}>"
    return f"{_kind(type)}<{', '.join(map(str, children.values()))}>"


def _may_hold(stored: pa.DataType, own: pa.DataType) -> bool:
    """Returns whether values can be converted in both directions. The conversion rejects each one that would change."""
    if _type_name(stored) is None:
        return False
    if pa.types.is_timestamp(own):
        return bool(own.tz and pa.types.is_timestamp(stored))
    if own in _NUMBERS or pa.types.is_decimal(own):
        return (stored in _NUMBERS or pa.types.is_decimal(stored)) and (own, stored) != (pa.float64(), pa.float32())
    # A string is also the type of a field that was always null.
    return bool(own == pa.string() or (own, stored) == (pa.binary(), pa.string()))


def _with_stored_spelling(own: pa.DataType, earlier: pa.DataType | None, stored: pa.DataType) -> pa.DataType:
    """Gives each new field the name of a stored one that differs only in case, which most readers ignore."""
    if not _kind(own) or _kind(own) != _kind(stored):
        return own
    fields = _children(own)
    known = _children(stored)
    before = {} if earlier is None else _children(earlier)
    free = {name.lower(): name for name in known if name not in fields}
    for name, each in fields.items():
        spelling = name if name in known or name in before else free.get(name.lower(), name)
        if spelling in known:
            type = _with_stored_spelling(each.type, before[name].type if name in before else None, known[spelling].type)
            fields[name] = (each if spelling == name else each.with_name(spelling)).with_type(type)
    return _with_children(own, fields)


def with_distinct_paths(state: State, stored: pa.Schema) -> State:
    """Numbers each new field whose path with dots is that of another, as for `a.b` beside a struct `a` with `b`."""

    def paths(type: pa.DataType, parent: FieldPath) -> Iterator[FieldPath]:
        for name, each in _children(type).items():
            yield (*parent, name)
            yield from paths(each.type, (*parent, name))

    def numbered(type: pa.DataType, parent: FieldPath) -> pa.DataType:
        fields = _children(type)
        names = {name.lower() for name in fields}
        for name, each in fields.items():
            path = (*parent, name)
            number = 1
            while path not in known and _kind(type) == "struct" and ".".join(path) in taken:
                number += 1
                if f"{name}_{number}".lower() not in names:
                    path = (*parent, f"{name}_{number}")
            taken.add(".".join(path))
            named = each if path[-1] == name else each.with_name(path[-1])
            fields[name] = named.with_type(numbered(each.type, path))
        return _with_children(type, fields) if fields else type

    known = set(paths(_struct(stored), ()))
    own = _struct(pa.schema(state.columns.with_plain_types()))
    taken = set(map(".".join, known))
    return _with_names(state, own, numbered(own, ()))


def _with_names(state: State, own: pa.DataType, named: pa.DataType) -> State:
    """Gives the columns of a state, whose type is `own`, the names in `named`."""
    if named == own:
        return state
    columns = state.fields.distinct(TableColumns(pa.schema(list(named))))
    return replace(state, schema=replace(state.schema, columns=columns, original_columns=state.fields))


def _partitions(rows: pa.Table, fields: Sequence[PartitionField]) -> Iterator[tuple[Partition, TableRows]]:
    distinct = []
    codes = {}
    for at, by in enumerate(fields):
        column = rows[by.source[0]].combine_chunks() if by.source[0] in rows.column_names else pa.nulls(len(rows))
        for name in by.source[1:]:
            column = _child(column, name)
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


def _struct(schema: pa.Schema) -> pa.DataType:
    return pa.struct(list(schema))


def _kind(type: pa.DataType) -> str | None:
    """Returns the name of a nested type, and None for any other."""
    if pa.types.is_struct(type):
        return "struct"
    if pa.types.is_map(type):
        return "map"
    return "array" if pa.types.is_nested(type) else None


def _children(type: pa.DataType) -> dict[str, pa.Field]:
    if pa.types.is_struct(type):
        return {each.name: each for each in type}
    if pa.types.is_map(type):
        return {"key": type.key_field, "value": type.item_field}
    return {"element": type.value_field} if _kind(type) else {}


def _with_children(type: pa.DataType, fields: dict[str, pa.Field]) -> pa.DataType:
    if pa.types.is_struct(type):
        return pa.struct(list(fields.values()))
    return pa.map_(fields["key"], fields["value"]) if pa.types.is_map(type) else pa.list_(fields["element"])


def _child(values: pa.Array, name: str) -> pa.Array:
    """Returns the values of a nested field, which are null if the array lacks it."""
    if name not in _children(values.type):
        return pa.nulls(len(values))
    if pa.types.is_struct(values.type):
        return pc.struct_field(values, [values.type.get_field_index(name)])
    if pa.types.is_map(values.type):
        return values.keys if name == "key" else values.items
    return values.flatten()


def _normalized(type: pa.DataType) -> pa.DataType:
    """Returns a type of the table in the form that exports write."""
    if _kind(type):
        children = _children(type).items()
        is_map = pa.types.is_map(type)
        return _with_children(
            type,
            {name: pa.field(name, _normalized(each.type), not (is_map and name == "key")) for name, each in children},
        )
    if pa.types.is_timestamp(type) and type.tz:
        return pa.timestamp(type.unit, "UTC")
    if type == pa.large_string():
        return pa.string()
    return pa.binary() if type == pa.large_binary() else type


def _has_required(stored: pa.Field) -> bool:
    children = _children(stored.type)
    nested = [children["value"]] if pa.types.is_map(stored.type) else children.values()
    return not stored.nullable or any(map(_has_required, nested))


def _leaves(type: pa.DataType, path: FieldPath = ()) -> Iterator[tuple[FieldPath, bytes | None]]:
    """Yields the path and Iceberg's id of each field that is a column in Parquet, in their order there."""
    for name, each in _children(type).items():
        if _kind(each.type):
            yield from _leaves(each.type, (*path, name))
        else:
            yield (*path, name), (each.metadata or {}).get(b"PARQUET:field_id")
