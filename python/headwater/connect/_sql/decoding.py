"""Reads keys and values that name a schema of a registry as rows for the SQL sink.

The decoders work on polls, and drop the bytes that dead letters and tombstones need. So a second consumer follows that
of the sink.
"""

from __future__ import annotations

import time
from datetime import date
from datetime import time as time_of_day
from typing import Any, Literal

from headwater._extras import require
from headwater._headwater import Record
from headwater.connect._connector import BATCH_BYTES_MAX, BATCH_RECORDS_MAX, Context, place
from headwater.connect._sql.rows import EVENT_FIELDS

_READ_SECONDS_MAX = 60
# By the first byte: a number or a GUID follows it.
_SCHEMA_ID_BYTES = {b"\0": 5, b"\1": 17}
# By the function `is_...` of `pyarrow.types`.
_TYPES = {
    "boolean": "boolean",
    "integer": "bigint",
    "floating": "float8",
    "decimal": "decimal",
    "string": "text",
    "binary": "bytea",
    "date": "date",
    "time": "time",
    "null": "",
}


def names_schema(record: Record, part: Literal["key", "value"]) -> bool:
    data = getattr(record, part)
    return data is not None and (data[:1] in _SCHEMA_ID_BYTES or f"__{part}_schema_id" in dict(record.headers))


def json_text(data: bytes) -> bytes:
    """Removes the id of a JSON Schema. A `Decoder` would change values to give all records the same type."""
    return data[_SCHEMA_ID_BYTES.get(data[:1], 0) :]


class Decoder:
    """Decodes the keys or the values of records, a poll at a time."""

    def __init__(self, context: Context, part: Literal["key", "value"], format: str, registry: Any) -> None:
        self._arrow, self._part, self._context = require("pyarrow", "lake"), part, context
        self._consumer = context.consumer(fetch_max_bytes=BATCH_BYTES_MAX, fetch_max_wait_ms=50)
        self._options = {f"{part}_format": format, "schema_registry": registry}
        # The name of the field in each column.
        self._names: dict[str, str] = {}
        self._rows: dict[tuple[int, int], tuple[dict[str, Any], str | None]] = {}
        self._types: dict[str, str] = {}

    def close(self) -> None:
        self._consumer.close()

    def __call__(self, record: Record) -> tuple[Any, dict[str, str]]:
        """Returns the content and the types of its columns, or raises `ValueError`. A plain key has the name ""."""
        if (record.partition, record.offset) not in self._rows:
            self._read(record)
        row, error = self._rows.pop((record.partition, record.offset))
        if error:
            raise ValueError(error)
        return _plain(row["key"] if self._part == "key" else row), self._types

    def _read(self, record: Record) -> None:
        consumer, partition = self._consumer, (record.topic, record.partition)
        if partition not in consumer.assignment() or consumer.position(partition) != record.offset:
            consumer.assign([partition])
            consumer.seek(partition, record.offset)
        deadline, batch = time.monotonic() + _READ_SECONDS_MAX, None
        while not batch and time.monotonic() < deadline:
            columns = ["offset", self._part]
            batch = consumer.poll_arrow(
                max_records=BATCH_RECORDS_MAX, timeout=1, columns=columns, bad_rows="column", **self._options
            )
        if not batch or (table := self._arrow.table(batch))["offset"][0].as_py() != record.offset:
            # Compaction may have removed it, and then the next attempt does not see it either.
            raise ConnectionError(f"cannot read {place(record)} again to decode it")
        places = [(record.partition, offset) for offset in table["offset"].to_pylist()]
        errors = table[f"{self._part}_error"].to_pylist()
        table = table.drop_columns(["offset", f"{self._part}_error", f"{self._part}_raw"])
        table = table.rename_columns(self._field_names(table.column_names, record, places[-1][1] + 1))
        table = table.cast(self._arrow.schema(self._in_micros(self._arrow.struct(table.schema))), safe=False)
        rows = table.to_pylist(maps_as_pydicts="lossy") or [{} for _ in places]
        self._rows = dict(zip(places, zip(rows, errors, strict=True), strict=True))
        kinds = {field.name: field.type for field in table.schema}
        if self._part == "key" or kinds.keys() >= EVENT_FIELDS:
            row = kinds["key" if self._part == "key" else "after"]
            kinds = {field.name: field.type for field in row} if self._arrow.types.is_struct(row) else {"": row}
        self._types = {name: self._sql_type(kind) for name, kind in kinds.items()}

    def _field_names(self, columns: list[str], first: Record, end: int) -> list[str]:
        """A poll puts `value_` before a name that is taken. Only the schema has the real names."""
        names = added = [column for column in columns if column not in self._names]
        if any(column.startswith("value_") for column in added):
            polled = {"partitions": [first.partition], "start": first.offset, "end": end}
            fields = self._context.infer_schema(first.topic, **polled, **self._options).names
            names = [name for name in fields if name not in self._names.values()]
            if len(names) != len(added) or not all(map(str.endswith, added, names)):
                raise ConnectionError(f"the records after {place(first)} were compacted while they were decoded")
        self._names.update(zip(added, names, strict=True))
        return [self._names[column] for column in columns]

    def _in_micros(self, kind: Any) -> Any:
        """Neither Python nor PostgreSQL has nanoseconds."""
        arrow = self._arrow
        if arrow.types.is_struct(kind):
            return arrow.struct([field.with_type(self._in_micros(field.type)) for field in kind])
        if arrow.types.is_map(kind):
            return arrow.map_(kind.key_type, self._in_micros(kind.item_type))
        if arrow.types.is_list(kind):
            return arrow.list_(self._in_micros(kind.value_type))
        return arrow.timestamp("us", kind.tz) if arrow.types.is_timestamp(kind) else kind

    def _sql_type(self, kind: Any) -> str:
        types = self._arrow.types
        if types.is_timestamp(kind):
            return "timestamptz" if kind.tz else "timestamp"
        if types.is_list(kind) and not types.is_nested(kind.value_type) and (items := self._sql_type(kind.value_type)):
            return f"{items}[]"
        return next((name for test, name in _TYPES.items() if getattr(types, f"is_{test}")(kind)), "jsonb")


def _plain(value: Any) -> Any:
    """Writes times as the JSON parser of the sink does."""
    if isinstance(value, dict):
        return {name: _plain(item) for name, item in value.items()}
    if isinstance(value, list):
        return [_plain(item) for item in value]
    return value.isoformat() if isinstance(value, date | time_of_day) else value
