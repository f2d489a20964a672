"""JSON that keeps all digits of numbers."""

from __future__ import annotations

import base64
import json
import math
from collections.abc import Mapping
from contextlib import suppress
from datetime import date, time
from decimal import Decimal
from typing import Any

from headwater._dataframes.variants import loads
from headwater._headwater import json_objects

__all__ = ["document", "dumps", "loads", "objects", "to_bytes"]


def _text(value: object) -> str:
    if isinstance(value, bytes | memoryview):
        return base64.b64encode(value).decode()
    return value.isoformat() if isinstance(value, date | time) else str(value)


def _finite(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _finite(item) for name, item in value.items()}
    if isinstance(value, list | tuple):
        return [_finite(item) for item in value]
    return json.dumps(value) if isinstance(value, float) and not math.isfinite(value) else value


_encode = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False, default=_text).encode
_encode_plain = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False).encode


def dumps(value: Any) -> str:
    """Encodes bytes as base64, times as ISO 8601, and decimals, NaN and infinities as text."""
    try:
        return _encode(value)
    except ValueError:
        return _encode(_finite(value))


def objects(columns: Mapping[str, list[Any]]) -> list[str]:
    """Returns what `dumps` gives for each row. There must be a column."""
    return json_objects(list(columns.items()), dumps)


def document(value: Any) -> str:
    """Encodes what `loads` has returned. Unlike in `dumps`, a number with many digits stays a number."""
    with suppress(TypeError, ValueError):
        return _encode_plain(value)
    if isinstance(value, dict):
        return "{" + ",".join(f"{dumps(name)}:{document(item)}" for name, item in value.items()) + "}"
    if isinstance(value, list):
        return f"[{','.join(map(document, value))}]"
    return str(value) if isinstance(value, Decimal) else dumps(value)


def to_bytes(value: Any) -> bytes | None:
    """Encodes the key or value of a `Message`."""
    if value is None or isinstance(value, bytes):
        return value
    text = value if isinstance(value, str) else dumps(value)
    return text.encode()
