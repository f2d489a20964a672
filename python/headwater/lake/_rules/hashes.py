"""Hashes a value as its JSON spells it, so that the hash does not depend on the type that a commit infers."""

from __future__ import annotations

import json
from decimal import Decimal
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import TableColumns
from headwater.lake._rules.options import digest, given_secret
from headwater.lake._state.rules import Rules, field_paths

# Stands for a value that a change event leaves unchanged. The current state replaces it with the stored hash.
_PLACEHOLDER = "__debezium_unavailable_value"
_TEXT_TYPES = (pa.string(), pa.large_string(), pa.binary(), pa.large_binary())


def hashed_fields(found: TableColumns, rules: Rules, stored: TableColumns) -> dict[str, bool]:
    """Returns whether each hashed field among `found` has lists of hashes. Its first values decide that."""
    lists = field_paths(stored, of_types=("array",)) | (field_paths(found, of_types=("array",)) - field_paths(stored))
    return {path: path in lists for path in field_paths(found) if rules.hashes(path)}


def hashed(array: pa.Array, rules: Rules, *, is_list: bool) -> pa.Array:
    texts = spelled(array, is_list=is_list)
    if is_list:
        return pa.ListArray.from_arrays(texts.offsets, _digests(texts.values, rules), mask=texts.is_null())
    return _digests(texts, rules)


def spelled(array: pa.Array, *, is_list: bool) -> pa.Array:
    """Returns the bytes to hash for each value, or a list of them. A value that has no hash becomes null."""
    if is_list:
        return pa.array(map(_list_spelling, _python_values(array)), pa.list_(pa.binary()))
    if has_one_spelling(array.type):
        return as_bytes(array)
    return pa.array(map(spelling, _python_values(array)), pa.binary())


def has_one_spelling(type: pa.DataType) -> bool:
    return type in (*_TEXT_TYPES, pa.bool_(), pa.date32()) or pa.types.is_integer(type)


def as_bytes(array: pa.Array) -> pa.Array:
    """Spells the values of a type that `has_one_spelling`."""
    return (array if array.type in _TEXT_TYPES else array.cast(pa.string())).cast(pa.binary())


def _python_values(array: pa.Array) -> list[Any]:
    """Converts values for `spelling`. Those of a type without a hash become `{}`, which it rejects."""
    type = array.type
    if pa.types.is_list(type) or pa.types.is_large_list(type):
        items = iter(_python_values(array.flatten()))
        lengths = array.value_lengths().to_pylist()
        return [None if length is None else [next(items) for _ in range(length)] for length in lengths]
    if isinstance(array, pa.ExtensionArray):
        return [text and json.loads(text) for text in array.storage.to_pylist()]
    if has_one_spelling(type):
        array = as_bytes(array)
    elif not (pa.types.is_floating(type) or pa.types.is_decimal(type)):
        return [{} if is_valid else None for is_valid in array.is_valid().to_pylist()]
    return list(array.to_pylist())


def _list_spelling(value: Any) -> list[bytes | None] | None:
    if not isinstance(value, list):
        return None
    items = list(map(spelling, value))
    return items if items.count(None) == value.count(None) else None


def spelling(value: Any) -> bytes | None:
    match value:
        case bytes():
            return value
        case str():
            return value.encode()
        case int():
            return json.dumps(value).encode()
        # An integer arrives as a float or a decimal if another record of its commit has a fraction.
        case float() if value.is_integer():
            return b"%d" % value
        case Decimal() if value == int(value):
            return b"%d" % int(value)
    return None


def _digests(texts: pa.Array, rules: Rules) -> pa.Array:
    distinct = pc.dictionary_encode(texts)
    values = distinct.dictionary.to_pylist()
    # A query without new values needs no secret.
    secret = given_secret(rules.fingerprint) if values else b""
    digests = [_PLACEHOLDER if value == _PLACEHOLDER.encode() else digest(secret, value) for value in values]
    return pa.array(digests, pa.string()).take(distinct.indices)
