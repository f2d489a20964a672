"""Translates between the columns and the partitioning of an export and those of Iceberg, which have ids."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from typing import Any

import pyarrow as pa
from pyiceberg import exceptions, partitioning, transforms
from pyiceberg.io.pyarrow import pyarrow_to_schema
from pyiceberg.schema import Schema, assign_fresh_schema_ids
from pyiceberg.table import Table as PyIcebergTable
from pyiceberg.table import update
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.sorting import SortOrder

from headwater.errors import MisuseError
from headwater.lake._formats.iceberg.updates import Updates
from headwater.lake._formats.shared.nested_types import (
    FIELD_ID,
    FieldPath,
    children_of,
    nested_kind,
    with_children,
)
from headwater.lake._formats.shared.partition_fields import PartitionField
from headwater.lake._formats.shared.schema import record_type, table_schema, with_names
from headwater.lake._formats.shared.schema_change import JsonType, SchemaChange
from headwater.lake._state.partitioning import UNITS
from headwater.lake._state.state import State

# Iceberg numbers the fields of a partitioning from here.
FIRST_PARTITION_ID = 1000
TRANSFORM_KINDS: dict[str, Any] = {kind: kind for kind in ("identity", *UNITS)}


def new_table(state: State) -> tuple[Schema, partitioning.PartitionSpec]:
    """Returns the columns and the partitioning with which an export creates a table."""
    with column_errors():
        schema = assign_fresh_schema_ids(without_ids(table_schema(state)))
    identity: Any = transforms.IdentityTransform()
    fields = [
        partitioning.PartitionField(schema.find_field(name).field_id, id, identity, name)
        for id, name in enumerate(state.folder_columns, FIRST_PARTITION_ID)
    ]
    return schema, partitioning.PartitionSpec(*fields)


def column_changes(metadata: TableMetadata, change: SchemaChange) -> Updates:
    """Returns the updates that give a table its new columns."""
    ids = count(metadata.last_column_id + 1)
    stored = json.loads(metadata.schema().model_dump_json())
    changed = change.merged(stored, json.loads(without_ids(change.columns).model_dump_json()))
    if changed == stored:
        return Updates()
    # Iceberg cannot change `long` to `double`, so the rewritten files get a new column with the old name.
    new_ids: dict[int, int] = {}
    fields = [_with_new_ids(each, ids, new_ids, is_new=each["name"] in change.retyped) for each in changed["fields"]]
    keys = [new_ids.get(id, id) for id in metadata.schema().identifier_field_ids]
    schema_id = max(each.schema_id for each in metadata.schemas) + 1
    schema = Schema.model_validate({"fields": fields, "schema-id": schema_id, "identifier-field-ids": keys})
    same = next((each.schema_id for each in metadata.schemas if each == schema), None)
    updates: list[Any] = [update.AddSchemaUpdate(schema=schema)] if same is None else []
    updates.append(update.SetCurrentSchemaUpdate.model_validate({"schema-id": -1 if same is None else same}))
    order = metadata.sort_order_by_id(metadata.default_sort_order_id)
    known = schema.field_ids
    if order and any(each.source_id not in known for each in order.fields):
        moved = [
            each.model_copy(update={"source_id": new_ids.get(each.source_id, each.source_id)}) for each in order.fields
        ]
        kept = [each for each in moved if each.source_id in known]
        order_id = max(each.order_id for each in metadata.sort_orders) + 1 if kept else 0
        order = SortOrder(*kept, order_id=order_id)
        updates.append(update.AddSortOrderUpdate.model_validate({"sort-order": order}))
        updates.append(update.SetDefaultSortOrderUpdate.model_validate({"sort-order-id": -1}))
    requirements = (
        update.AssertCurrentSchemaId.model_validate({"current-schema-id": metadata.current_schema_id}),
        update.AssertLastAssignedFieldId.model_validate({"last-assigned-field-id": metadata.last_column_id}),
    )
    return Updates(tuple(updates), requirements)


def partition_changes(table: PyIcebergTable, change: SchemaChange) -> Updates:
    """Returns the updates that give a table its first partitioning."""
    if not change.new_partitioning:
        return Updates()
    # This transaction only numbers the fields, and is never committed.
    draft = table.transaction()
    with draft.update_spec() as changed:
        for name in change.new_partitioning:
            changed.add_identity(name)
    spec = draft.table_metadata.spec()
    is_new = spec.spec_id not in table.specs()
    updates: list[Any] = [update.AddPartitionSpecUpdate(spec=spec)] if is_new else []
    updates.append(update.SetDefaultSpecUpdate.model_validate({"spec-id": -1 if is_new else spec.spec_id}))
    last_id = {"last-assigned-partition-id": table.metadata.last_partition_id}
    requirements = (
        update.AssertLastAssignedPartitionId.model_validate(last_id),
        update.AssertDefaultSpecId.model_validate({"default-spec-id": table.metadata.default_spec_id}),
    )
    return Updates(tuple(updates), requirements)


@contextmanager
def column_errors() -> Iterator[None]:
    try:
        yield
    except (ValueError, exceptions.ValidationError) as error:
        hint = "choose others with `value_schema`"
        raise MisuseError(
            f"Iceberg rejects the columns: {error}", hint=hint, arguments={"value_schema": None}
        ) from None


def _with_new_ids(field: JsonType, ids: Iterator[int], new_ids: dict[int, int], *, is_new: bool) -> JsonType:
    """Gives an id to the parts of a field that have none, or to all if it `is_new`. Adds the changes to `new_ids`."""
    if isinstance(field, list):
        return [_with_new_ids(each, ids, new_ids, is_new=is_new) for each in field]
    if not isinstance(field, dict):
        return field
    numbered = {}
    for key, value in field.items():
        if key in ("id", "element-id", "key-id", "value-id") and (is_new or value < 0):
            new_ids[value] = next(ids)
            numbered[key] = new_ids[value]
        else:
            numbered[key] = _with_new_ids(value, ids, new_ids, is_new=is_new)
    return numbered


def partition_fields(spec: partitioning.PartitionSpec, schema: Schema) -> list[PartitionField]:
    def path(fields: Any, id: int) -> tuple[str, ...]:
        for each in fields:
            inner = path(getattr(each.field_type, "fields", ()), id)
            if inner or each.field_id == id:
                return (each.name, *inner)
        return ()

    def converted(by: partitioning.PartitionField) -> PartitionField:
        source = path(schema.fields, by.source_id)
        is_computed = source and not isinstance(by.transform, transforms.UnknownTransform | transforms.VoidTransform)
        transform = by.transform.transform(schema.find_type(by.source_id)) if is_computed else lambda _: None
        return PartitionField(source, TRANSFORM_KINDS.get(str(by.transform), "other"), transform)

    return list(map(converted, spec.fields))


def specs_without_source(table: TableMetadata) -> set[int]:
    """Returns the partitionings by a column that was dropped. pyiceberg cannot write their manifests again."""
    known = table.schema().field_ids
    return {id for id, spec in table.specs().items() if any(each.source_id not in known for each in spec.fields)}


def without_ids(columns: pa.Schema) -> Schema:
    """Converts columns to those of Iceberg. Each field has the id -1."""

    def marked(type: pa.DataType) -> pa.DataType:
        fields = {
            name: each.with_type(marked(each.type)).with_metadata({**(each.metadata or {}), FIELD_ID: "-1"})
            for name, each in children_of(type).items()
        }
        return with_children(type, fields) if fields else type

    return pyarrow_to_schema(pa.schema(list(marked(pa.struct(columns)))))


def with_ids(type: pa.DataType, iceberg: Any) -> pa.DataType:
    """Adds the ids by which Iceberg's readers find the fields in a file."""

    def marked(field: pa.Field, known: Any) -> pa.Field:
        field = field.with_type(with_ids(field.type, known.field_type))
        return field.with_metadata({FIELD_ID: str(known.field_id)})

    if pa.types.is_struct(type):
        known = {field.name: field for field in iceberg.fields}
        return pa.struct(marked(field, known[field.name]) for field in type)
    if pa.types.is_map(type):
        return pa.map_(marked(type.key_field, iceberg.key_field), marked(type.item_field, iceberg.value_field))
    return pa.list_(marked(type.value_field, iceberg.element_field)) if pa.types.is_list(type) else type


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

    known = set(paths(pa.struct(stored), ()))
    export_type = record_type(state)
    taken = set(map(".".join, known))
    return with_names(state, numbered(export_type, ()))
