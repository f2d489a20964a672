"""The text of the hints about bad records, including the value schemas that they suggest."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from headwater._headwater import Inference
from headwater.lake._messages import quoted
from headwater.lake._records.engine_text import is_about_key
from headwater.lake._state.state import State

KEY_TYPE_HINT = "the current state keeps the type of its keys, so export to a new table"
RETYPE_HINT = (
    "if a value only needs another type, an export with `retype=True` and that type in `value_schema` repairs its row; "
    "a record that cannot be decoded, such as a JSON array in a table of objects, stays bad"
)
_DEAD_LETTERS_HINT = "`dead_letters` sends such records to a topic"
_DATA_KEYS_HINT = (
    "; fields beyond the limit of 4,096 get no column, so name the real fields in `value_schema`, and add `__value` to "
    "`columns` for the others"
)


def bad_record_hint(problem: str, inference: Inference | None, state: State, *, suggests_type: bool) -> str:
    """Offers another type, dead letters, and a row of nulls."""
    choices = [_type_hint(problem, inference.misfits if inference else [], state)] if suggests_type else []
    choices.append(_DEAD_LETTERS_HINT)
    if not state.reading.leaves_out_fields:
        choices.append('`bad_rows="column"` stores null, and keeps the record in `__value_raw`')
    elif not state.reading.rules:
        choices.append(
            '`bad_rows="column"` needs `__value_raw` or `__key_raw` in `columns`, which store the fields that you have '
            "left out"
        )
    return "; ".join(choices) + data_keys_hint(inference)


def filter_hint(advice: str | None, state: State, *, is_query: bool) -> str:
    """Offers the choices for a value that the filter cannot read, and then the engine's `advice`."""
    choices = [_DEAD_LETTERS_HINT] if state.reading.has_fields and not is_query else []
    if is_query or not state.reading.leaves_out_fields:
        action = "returns a row for" if is_query else "stores"
        choices.append(f'`bad_rows="column"` {action} the record, although it may not match')
    return "; ".join([*choices, f"for a new table: {advice}"])


def data_keys_hint(inference: Inference | None) -> str:
    """Returns an addition to a hint if the top-level keys of the objects are data, such as ids."""
    return _DATA_KEYS_HINT if inference and inference.has_data_keys else ""


def schema_field(name: str, type: str) -> str:
    return f"{name if name.isidentifier() else quoted(name)} {type}"


def _type_hint(problem: str, misfits: Sequence[str], state: State) -> str:
    """Suggests a type for the record that `problem` describes. `misfits` also has the fields of the later records."""
    of_values = [name for name in misfits if not name.startswith(state.record.key)]
    names_value = any(f"`{name}`" in problem for name in of_values)
    can_suggest = of_values and state.reading.formats.value_schema is None
    schema = "the new type in `value_schema`"
    if is_about_key(problem) or (len(of_values) < len(misfits) and not names_value):
        if state.is_current_state:
            return KEY_TYPE_HINT
        schema = "the new type in `key_schema`"
    elif can_suggest and (fields := _as_text(of_values, state.fields.types())):
        schema = f'`value_schema="{fields}"`'
    return f"one export with `retype=True` and {schema} changes the type of the column"


def _as_text(paths: Sequence[str], types: Mapping[tuple[str, ...], str], parent: tuple[str, ...] = ()) -> str | None:
    """Returns a partial schema in which the fields with these paths are text; None if one is inside a list or a map.

    For `id` and `address.zip`, that is `id string, address struct<zip string, ...>, ...`.
    """
    # For each field of `parent`, the remainders of the paths inside it. An empty one names the field itself.
    remainders: dict[str, list[str]] = {}
    for path in paths:
        # The name of a field can itself have a dot.
        name = path if (*parent, path) in types else path.partition(".")[0]
        remainders.setdefault(name, []).append(path[len(name) + 1 :])
    fields = []
    for name, inside in remainders.items():
        if "" in inside:
            fields.append(schema_field(name, "string"))
        elif types.get((*parent, name)) == "struct" and (members := _as_text(inside, types, (*parent, name))):
            fields.append(schema_field(name, f"struct<{members}>"))
        else:
            return None
    return ", ".join([*fields, "..."])
