"""Applies rules to the schema of a table. Only a table that has rules needs pyarrow for this."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from headwater._headwater import Inference, TableColumns
from headwater._process.extras import require
from headwater.errors import MisuseError
from headwater.lake._rules.names import new_addresses
from headwater.lake._state.rules import Rules, field_names, field_paths
from headwater.lake._state.state import State, types_by_name


def columns_after_rules(columns: TableColumns, rules: Rules, stored: TableColumns | None = None) -> TableColumns:
    """Drops and hashes columns for a table that has the `stored` fields, by default the same columns."""
    if not (rules and columns.names):
        return columns
    stored = stored or columns
    objects = field_paths(columns, of_types=("struct", "map")) - field_paths(stored)
    if path := min(filter(rules.hashes, objects), default=None):
        hint = f"hash its fields, as in `{path}.FIELD`, or drop it"
        problem = f"cannot hash `{path}`, because it has objects, whose keys would stay"
        raise MisuseError(problem, hint=hint, arguments={"hash": None})
    require("pyarrow", "lake")
    from headwater.lake._rules.masking import masked, no_rows

    return masked(no_rows(columns), rules, stored).columns


def without_fields(state: State, paths: Collection[tuple[str, ...]]) -> State:
    """Returns the state of a table that has never had these fields. Its files must then be written again."""
    if not paths:
        return state
    require("pyarrow", "lake")
    from headwater.lake._rules.masking import columns_without

    schema = state.schema
    renamed = dict(zip(dict(field_names(schema.fields)), dict(field_names(schema.columns)), strict=True))
    fields = columns_without(schema.fields, [".".join(path) for path in paths])
    remaining = replace(
        schema,
        columns=columns_without(schema.columns, [".".join(renamed[path]) for path in paths]),
        original_columns=schema.original_columns and fields,
        inference=schema.inference and schema.inference.without(list(paths)),
        fixed_columns=tuple(name for name in schema.fixed_columns if name in fields.names),
        declared_types={name: type for name, type in schema.declared_types.items() if name in fields.names},
        time_types={name: type for name, type in schema.time_types.items() if name in types_by_name(fields)},
    )
    return replace(state, schema=remaining)


def without_dropped_fields(state: State) -> State:
    """Removes the stored fields that a new rule drops."""
    rules = state.reading.rules
    return without_fields(state, [names for names, _ in field_names(state.fields) if rules.drops(".".join(names))])


def inference_after_rules(inference: Inference, state: State, found: TableColumns) -> Inference:
    """Forgets dropped and hashed fields. A hash is always text, and the keys of a dropped object can be private."""
    rules = state.reading.rules
    if not rules:
        return inference
    # A dot in a rule can separate two names, or be part of one.
    paths = [*([path] for path in rules.paths), *(path.split(".") for path in rules.paths)]
    return inference.without([*paths, *new_addresses(rules, found, state.fields).values()])
