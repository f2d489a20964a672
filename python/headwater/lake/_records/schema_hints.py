"""Writes the value schemas that hints suggest."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from headwater.lake._messages import quoted
from headwater.lake._records.engine_text import is_about_key
from headwater.lake._state.state import State

KEY_TYPE_HINT = "the current state keeps the type of its keys, so export to a new table"


def schema_field(name: str, type: str) -> str:
    return f"{name if name.isidentifier() else quoted(name)} {type}"


def type_change_hint(problem: str, misfits: Sequence[str], state: State) -> str:
    """Suggests a type for the record that `problem` describes. `misfits` also has the fields of the later records."""
    of_values = [name for name in misfits if not name.startswith(state.record.key)]
    names_value = any(f"`{name}`" in problem for name in of_values)
    schema = "the new type in `value_schema`"
    if is_about_key(problem) or (len(of_values) < len(misfits) and not names_value):
        if state.has_keys:
            return KEY_TYPE_HINT
        schema = "the new type in `key_schema`"
    elif of_values and state.reading.value_schema is None and (fields := _as_text(of_values, state.fields.types())):
        schema = f'`value_schema="{fields}"`'
    return f"one export with `retype=True` and {schema} changes the type of the column"


def _as_text(paths: Sequence[str], types: Mapping[tuple[str, ...], str], parent: tuple[str, ...] = ()) -> str | None:
    """Returns a partial schema in which the fields with these paths are text; None if one is inside a list or a map."""
    inner: dict[str, list[str]] = {}
    for path in paths:
        # The name of a field can itself have a dot.
        name, _, rest = (path, "", "") if (*parent, path) in types else path.partition(".")
        inner.setdefault(name, []).append(rest)
    fields = []
    for name, rests in inner.items():
        kind = "string"
        if all(rests):
            members = types.get((*parent, name)) == "struct" and _as_text(rests, types, (*parent, name))
            if not members:
                return None
            kind = f"struct<{members}>"
        fields.append(schema_field(name, kind))
    return ", ".join([*fields, "..."])
