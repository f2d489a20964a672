"""Converts the text of PostgreSQL values to the types of Debezium.

Debezium's defaults change two kinds of values, so we differ there: an interval is ISO 8601 text, as with
`interval.handling.mode=string`, and a time with a zone keeps its offset.
"""

from __future__ import annotations

import re
from base64 import b64encode
from collections.abc import Callable
from datetime import date, datetime
from decimal import Decimal
from functools import partial
from typing import Any, NamedTuple

from headwater.connect._sql.database import MARK
from headwater.connect._sql.postgres import Postgres

EPOCH = datetime(1970, 1, 1)
UNAVAILABLE = "__debezium_unavailable_value"

_EPOCH_DAY = EPOCH.toordinal()
_DAY_MICROS = 86400 * 10**6
_DAYS_IN_400_YEARS = 146097
_MONEY_DIGITS = 19
_INFINITE = {"infinity": 2**63 - 1, "-infinity": -(2**63)}
_INTERVAL = re.compile(r"P(?:(-?\d+)Y)?(?:(-?\d+)M)?(?:(-?\d+)D)?(?:T(?:(-?\d+)H)?(?:(-?\d+)M)?(?:(-?[\d.]+)S)?)?")
_ARRAY_TOKEN = re.compile(r'"((?:[^"\\]|\\.)*)"|[{}]|[^{},]+', re.S)


class InexactError(Exception):
    """The format cannot express a value. `substitute` replaces it, and `what` and `sent` are for the warning."""

    def __init__(self, what: str, sent: str = "as null", substitute: Any = None) -> None:
        self.what = what
        self.sent = sent
        self.substitute = substitute


class Type(NamedTuple):
    """A schema of Kafka Connect, and the conversion to it, which may raise `InexactError`."""

    schema: dict[str, Any]
    convert: Callable[[str], Any]

    def placeholder(self) -> Any:
        """Returns what stands for an unchanged TOAST value, or None if the type cannot hold that."""
        if self.schema["type"] == "string":
            return UNAVAILABLE
        if self.schema == {"type": "bytes"}:
            return UNAVAILABLE.encode()
        items = self.schema.get("items", {})
        numbers = list(UNAVAILABLE.encode())
        arrays = {"string": [UNAVAILABLE], "int32": numbers, "int64": numbers}
        return None if "name" in items else arrays.get(items.get("type"))


def logical(physical: str, name: str, **more: Any) -> dict[str, Any]:
    return {"type": physical, "name": f"io.debezium.{name}", "version": 1, **more}


def member(name: str, schema: str | dict[str, Any], *, optional: bool = False) -> dict[str, Any]:
    """Returns the schema of a field of a struct."""
    if isinstance(schema, str):
        schema = {"type": schema}
    return {**schema, "optional": optional, "field": name}


def _unscaled(scale: int, text: str) -> str:
    if not text[-1].isdigit():
        raise InexactError(text)
    # Through `Decimal`, because `int` limits the length of a text.
    number = int(Decimal(f"{text}e{scale}"))
    magnitude = ~number if number < 0 else number
    length = magnitude.bit_length() // 8 + 1
    return b64encode(number.to_bytes(length, "big", signed=True)).decode()


def _variable_decimal(text: str) -> dict[str, Any]:
    scale = len(text.partition(".")[2])
    return {"scale": scale, "value": _unscaled(scale, text)}


def _money(text: str) -> str:
    """Every locale prints all places of an amount, so its digits are the unscaled number."""
    sign = "-" if "-" in text or "(" in text else ""
    return _unscaled(0, sign + re.sub("[^0-9]", "", text))


def _decimal_schema(precision: int, scale: int) -> dict[str, Any]:
    parameters = {"scale": str(scale), "connect.decimal.precision": str(precision)}
    return {"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "version": 1, "parameters": parameters}


def _days(text: str) -> int:
    """Also reads the years before 1 and after 9999, which `date` lacks."""
    if len(text) == 10:
        return date.fromisoformat(text).toordinal() - _EPOCH_DAY
    if text in _INFINITE:
        return _INFINITE[text] >> 32
    year, month, day = map(int, text.removesuffix(" BC").split("-"))
    if text.endswith("BC"):
        year = 1 - year
    # The calendar repeats every 400 years, so move the date into the years 1 to 400.
    cycles, year = divmod(year - 1, 400)
    return date(year + 1, month, day).toordinal() + cycles * _DAYS_IN_400_YEARS - _EPOCH_DAY


def _time(unit_micros: int, text: str) -> int:
    seconds = int(text[:2]) * 3600 + int(text[3:5]) * 60 + int(text[6:8])
    return (seconds * 10**6 + int(text[9:].ljust(6, "0"))) // unit_micros


def _timestamp(unit_micros: int, text: str) -> int:
    if text in _INFINITE:
        return _INFINITE[text]
    day, clock, *era = text.split(" ")
    days = _days(f"{day} BC" if era else day)
    count = days * _DAY_MICROS // unit_micros + _time(unit_micros, clock)
    if count >= _INFINITE["infinity"]:
        raise InexactError("a time after the year 294246")
    return count


def _zoned_timestamp(digits: int, text: str) -> str:
    if not text.endswith("+00"):
        return text
    whole, _, fraction = text[:-3].replace(" ", "T").partition(".")
    return f"{whole}.{fraction.ljust(digits, '0')}".removesuffix(".") + "Z"


def _zoned_time(text: str) -> str:
    clock, sign, zone = re.split("([+-])", text)
    offset = zone if ":" in zone else f"{zone}:00"
    return f"{clock}Z" if offset == "00:00" else f"{clock}{sign}{offset}"


def _interval(text: str) -> str:
    """Adds the parts that are zero, as Debezium does. `infinity` stays as it is."""
    found = _INTERVAL.fullmatch(text)
    return "P{}Y{}M{}DT{}H{}M{}S".format(*found.groups("0")) if found else text


def _array(convert_item: Callable[[str], Any], text: str) -> Any:
    stack: list[list[Any]] = [[]]
    losses = [("an array", "without its lower bound")] if text.startswith("[") else []

    def convert(item: str) -> Any:
        try:
            return convert_item(item)
        except InexactError as error:
            losses.append((error.what, error.sent))
            return error.substitute

    for token in _ARRAY_TOKEN.finditer(text, text.index("{")):
        if token[0] == "{":
            stack.append([])
        elif token[0] == "}":
            done = stack.pop()
            stack[-1].append(done)
        elif token[1] is not None:
            stack[-1].append(convert(re.sub(r"\\(.)", r"\1", token[1])))
        else:
            stack[-1].append(None if token[0] == "NULL" else convert(token[0]))
    if losses:
        raise InexactError(*losses[-1], stack[0][0])
    return stack[0][0]


_TEXT = Type({"type": "string"}, str)
_SCALED = {"fields": [member("scale", "int32"), member("value", "bytes")], "doc": "Variable scaled decimal"}
_BY_NAME = {
    "bool": Type({"type": "boolean"}, "t".__eq__),
    "int2": Type({"type": "int16"}, int),
    "int4": Type({"type": "int32"}, int),
    "int8": Type({"type": "int64"}, int),
    "oid": Type({"type": "int64"}, int),
    "float4": Type({"type": "float"}, float),
    "float8": Type({"type": "double"}, float),
    "bytea": Type({"type": "bytes"}, lambda text: bytes.fromhex(text[2:])),
    "numeric": Type(logical("struct", "data.VariableScaleDecimal", **_SCALED), _variable_decimal),
    "date": Type(logical("int32", "time.Date"), _days),
    "time": Type(logical("int64", "time.MicroTime"), partial(_time, 1)),
    "timetz": Type(logical("string", "time.ZonedTime"), _zoned_time),
    "timestamp": Type(logical("int64", "time.MicroTimestamp"), partial(_timestamp, 1)),
    "interval": Type(logical("string", "time.Interval"), _interval),
    "uuid": Type(logical("string", "data.Uuid"), str),
    "json": Type(logical("string", "data.Json"), str),
    "jsonb": Type(logical("string", "data.Json"), str),
    "xml": Type(logical("string", "data.Xml"), str),
}
_IN_MILLISECONDS = {
    "time": Type(logical("int32", "time.Time"), partial(_time, 1000)),
    "timestamp": Type(logical("int64", "time.Timestamp"), partial(_timestamp, 1000)),
}


def look_up(database: Postgres, oid: int, modifier: int) -> Type:
    """Returns the type of a column. Other types than those above, and dropped ones, keep the text of PostgreSQL."""
    sql = f"""select case when typnamespace = 'pg_catalog'::regnamespace then typname end, typbasetype, typtypmod,
        case when typoutput = 'array_out'::regproc and typdelim = ',' then typelem end,
        (select string_agg(enumlabel, ',' order by enumsortorder) from pg_enum where enumtypid = t.oid)
        from pg_type t where oid = {MARK}"""
    name, base, base_modifier, element, labels = database.execute(sql, oid).fetchone() or ("text", 0, 0, 0, None)
    if base:
        return look_up(database, base, base_modifier)
    if element:
        items = look_up(database, element, modifier)
        return Type({"type": "array", "items": items.schema | {"optional": True}}, partial(_array, items.convert))
    if labels:
        return Type(logical("string", "data.Enum", parameters={"allowed": labels}), str)
    if name == "money":
        return Type(_decimal_schema(_MONEY_DIGITS, database.value("select scale(0::money::numeric)")), _money)
    return _scalar(name, modifier)


def _scalar(name: str, modifier: int) -> Type:
    if name == "numeric" and modifier >= 0:
        # The scale is a signed number of 11 bits.
        precision = (modifier - 4) >> 16
        scale = (((modifier - 4) & 0x7FF) ^ 0x400) - 0x400
        return Type(_decimal_schema(precision, scale), partial(_unscaled, scale))
    if name == "timestamptz":
        digits = 6 if modifier < 0 else modifier
        return Type(logical("string", "time.ZonedTimestamp"), partial(_zoned_timestamp, digits))
    if name in _IN_MILLISECONDS and 0 <= modifier <= 3:
        return _IN_MILLISECONDS[name]
    return _BY_NAME.get(name, _TEXT)
