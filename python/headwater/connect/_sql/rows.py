"""Reads records as rows for the SQL sink: plain JSON, Kafka Connect's JSON with a schema, and Debezium's events."""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from decimal import Decimal
from functools import partial
from typing import Any, NamedTuple

from headwater.connect._json import loads
from headwater.connect._postgres.types import EPOCH, UNAVAILABLE
from headwater.connect._sql.database import JsonText, Row

Convert = Callable[[Any], Any]

EVENT_FIELDS = {"op", "source", "after"}
_BYTES = UNAVAILABLE.encode()
_BASE64 = b64encode(_BYTES).decode()
_PLACEHOLDERS = (UNAVAILABLE, _BASE64, [UNAVAILABLE], [_BASE64], list(_BYTES), _BYTES, [_BYTES])
_PAYLOAD = b',"payload":'


def _decimal(scale: int, text: Any) -> str:
    if not isinstance(text, str):
        return str(text)
    return str(Decimal(f"{int.from_bytes(b64decode(text), 'big', signed=True)}e{-scale}"))


def _timestamp(per_second: int, count: int) -> str:
    if abs(count) > 9.22e18:
        return "infinity" if count > 0 else "-infinity"
    return (EPOCH + timedelta(microseconds=count * 10**6 // per_second)).isoformat()


def _date(days: int) -> str:
    if abs(days) >= 2**31 - 1:
        return "infinity" if days > 0 else "-infinity"
    return (EPOCH + timedelta(days)).date().isoformat()


def _time(per_second: int, count: int) -> str:
    return "24:00:00" if count == 86400 * per_second else _timestamp(per_second, count)[11:]


# By the last part of the name of a logical type, or else by the physical type.
_TYPES: dict[str, tuple[str, Convert | None]] = {
    **dict.fromkeys(("int8", "int16", "int32", "int64"), ("bigint", None)),
    **dict.fromkeys(("float", "double"), ("float8", None)),
    "boolean": ("boolean", None),
    "string": ("text", None),
    "bytes": ("bytea", b64decode),
    "VariableScaleDecimal": ("decimal", lambda value: _decimal(value["scale"], value["value"])),
    "Date": ("date", _date),
    "Time": ("time", partial(_time, 10**3)),
    "MicroTime": ("time", partial(_time, 10**6)),
    "NanoTime": ("time", partial(_time, 10**9)),
    "Timestamp": ("timestamp", partial(_timestamp, 10**3)),
    "MicroTimestamp": ("timestamp", partial(_timestamp, 10**6)),
    "NanoTimestamp": ("timestamp", partial(_timestamp, 10**9)),
    "ZonedTime": ("timetz", None),
    "ZonedTimestamp": ("timestamptz", None),
    "MicroDuration": ("interval", lambda count: f"{count} microseconds"),
    "Uuid": ("uuid", None),
    "Json": ("jsonb", JsonText),
}


def _type(schema: dict[str, Any]) -> tuple[str, Convert | None]:
    name = schema.get("name", "").rpartition(".")[2]
    if name == "Decimal":
        return "decimal", partial(_decimal, int(schema["parameters"]["scale"]))
    if schema["type"] == "array":
        kind, convert = _type(schema["items"])
        return ("text[]" if kind == "jsonb" else f"{kind}[]"), convert and partial(_each, convert)
    return _TYPES.get(name) or _TYPES.get(schema["type"], ("jsonb", None))


def _each(convert: Convert, value: Any) -> Any:
    if isinstance(value, list):
        return [_each(convert, item) for item in value]
    return None if value is None else convert(value)


def inferred_type(value: Any) -> str | None:
    """Whole numbers are `numeric` too, because JSON does not tell whether the next one has a fraction."""
    kinds = {type(None): None, bool: "boolean", str: "text", dict: "jsonb", list: "jsonb"}
    return kinds.get(type(value), "numeric")


class Parsed(NamedTuple):
    """A row. `op` is that of a change event, and `unchanged` names the columns whose values the event leaves out."""

    row: Row
    types: dict[str, str]
    op: str | None = None
    unchanged: tuple[str, ...] = ()
    # The source table of a change event.
    origin: str = ""


def to_row(value: Any, types: dict[str, str]) -> Parsed:
    """Takes the row out of a change event. Other objects are rows themselves."""
    if not isinstance(value, dict):
        raise ValueError("expected a JSON object")
    if not ("op" in value and "source" in value and ("after" in value or "before" in value)):
        return Parsed(value, types)
    if (op := value["op"]) not in ("r", "c", "u", "d", "t"):
        raise ValueError(f"unsupported change event `{op}`")
    row = {} if op == "t" else dict(value["before" if op == "d" else "after"])
    unchanged = tuple([name for name, item in row.items() if item in _PLACEHOLDERS])
    row.update(dict.fromkeys(unchanged))
    source = value["source"] if isinstance(value["source"], dict) else {}
    origin = f"{source.get('name')}.{source.get('db')}.{source.get('schema')}.{source.get('table')}"
    return Parsed(row, types, op, unchanged, origin)


class Parser:
    """Parses keys or values. A schema is most of a record, so it is only parsed when it differs from the last one."""

    def __init__(self) -> None:
        self._prefix: bytes | None = None
        self._types: dict[str, str] = {}
        self._converters: list[tuple[str, Convert]] = []

    def __call__(self, data: bytes) -> Parsed:
        parsed = to_row(self._payload(data), self._types)
        row = parsed.row
        for name, convert in self._converters:
            if row.get(name) is not None:
                row[name] = convert(row[name])
        return parsed

    def _payload(self, data: bytes) -> Any:
        if self._prefix and data.startswith(self._prefix) and data.endswith(b"}"):
            return loads(data[len(self._prefix) : -1].decode())
        self._prefix, self._types, self._converters = None, {}, []
        value = loads(data.decode())
        if not (isinstance(value, dict) and value.keys() == {"schema", "payload"}):
            return value
        fields = {each["field"]: each for each in (value["schema"] or {}).get("fields", [])}
        if fields.keys() >= EVENT_FIELDS:
            fields = {each["field"]: each for each in fields["after"]["fields"]}
        for name, schema in fields.items():
            self._types[name], convert = _type(schema)
            if convert:
                self._converters.append((name, convert))
        prefix = data.partition(_PAYLOAD)[0] + _PAYLOAD
        # The first such text may be inside the schema.
        with suppress(ValueError):
            if loads(prefix.decode() + "0}") == {"schema": value["schema"], "payload": 0}:
                self._prefix = prefix
        return value["payload"]
