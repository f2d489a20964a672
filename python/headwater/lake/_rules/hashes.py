"""Hashes a value as its JSON spells it, so that the hash does not depend on the type that a commit infers."""

from __future__ import annotations

import json
from decimal import Decimal
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from headwater.errors import CorruptRecordError
from headwater.lake._state.rules import Rules, digest

# Stands for a value that a change event leaves unchanged. The current state replaces it with the stored hash.
_PLACEHOLDER = "__debezium_unavailable_value"
_TEXT_TYPES = (pa.string(), pa.large_string(), pa.binary(), pa.large_binary())


def hashed(array: pa.Array, path: str, rules: Rules, *, is_list: bool) -> pa.Array:
    texts = spelled(array, is_list=is_list)
    if texts.null_count > array.null_count:
        raise CorruptRecordError(
            f"a record is bad: {unhashable(path, is_list=is_list)}",
            hint="leave out this column, or run an export with `dead_letters`",
            arguments={"dead_letters": None},
        )
    if is_list:
        return pa.ListArray.from_arrays(texts.offsets, _digests(texts.values, rules), mask=texts.is_null())
    return _digests(texts, rules)


def unhashable(path: str, *, is_list: bool) -> str:
    kinds = "text, integers, booleans, dates or bytes"
    return f"cannot hash `{path}`, which must have {'a list of ' if is_list else ''}{kinds}"


def spelled(array: pa.Array, *, is_list: bool) -> pa.Array:
    """Returns the bytes to hash for each value, or a list of them. A value that cannot be hashed becomes null."""
    if _has_one_spelling(array.type) and not is_list:
        return (array if array.type in _TEXT_TYPES else array.cast(pa.string())).cast(pa.binary())

    def spelling(value: Any) -> bytes | list[bytes | None] | None:
        if not is_list:
            return _spelling(value)
        if not isinstance(value, list):
            return None
        items = list(map(_spelling, value))
        return items if items.count(None) == value.count(None) else None

    return pa.array(map(spelling, _python_values(array)), pa.list_(pa.binary()) if is_list else pa.binary())


def _has_one_spelling(type: pa.DataType) -> bool:
    return type in (*_TEXT_TYPES, pa.bool_(), pa.date32()) or pa.types.is_integer(type)


def _python_values(array: pa.Array) -> list[Any]:
    """A value of a type that is never hashed becomes an empty object."""
    type = array.type
    if pa.types.is_list(type) or pa.types.is_large_list(type):
        items = iter(_python_values(array.flatten()))
        lengths = array.value_lengths().to_pylist()
        return [None if length is None else [next(items) for _ in range(length)] for length in lengths]
    if isinstance(array, pa.ExtensionArray):
        return [text and json.loads(text) for text in array.storage.to_pylist()]
    if _has_one_spelling(type):
        array = spelled(array, is_list=False)
    elif not (pa.types.is_floating(type) or pa.types.is_decimal(type)):
        return [{} if is_valid else None for is_valid in array.is_valid().to_pylist()]
    return list(array.to_pylist())


def _spelling(value: Any) -> bytes | None:
    match value:
        case bytes():
            return value
        case str():
            return value.encode()
        case int():
            return json.dumps(value).encode()
        # One fraction in a commit gives all its integers this type.
        case float() if value.is_integer():
            return b"%d" % value
        case Decimal() if value == int(value):
            return b"%d" % int(value)
    return None


def _digests(texts: pa.Array, rules: Rules) -> pa.Array:
    distinct = pc.dictionary_encode(texts)
    values = distinct.dictionary.to_pylist()
    # A query without new values needs no secret.
    secret = rules.secret() if values else b""
    digests = [_PLACEHOLDER if value == _PLACEHOLDER.encode() else digest(secret, value) for value in values]
    return pa.array(digests, pa.string()).take(distinct.indices)
