"""The names of the columns that Headwater adds to a table. `tables/names.rs` in `headwater-arrow` has the rules."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from headwater._headwater import Plan, TableColumns

_LISTED_MAX = 4

# In `columns`, stands for all columns that come from the value.
ALL_FIELDS = "__fields"
VALUE_ERRORS = ("__value_error", "__value_raw")
KEY_ERRORS = ("__key_error", "__key_raw")
OPERATION = "__op"
SOURCE_TIME = "__source_ts_ms"
TOMBSTONE = "__tombstone"
# The column that says what a record does to its table, and its values. It is null if that is unknown.
ACTION = "__action"
UPSERT = "upsert"
IS_TOMBSTONE = "tombstone"
TRUNCATE = "truncate"
# A table of change events has these fields, also if its schema does not name them.
EVENT_FIELDS = (OPERATION, SOURCE_TIME)
# Either of these fields makes a row a flattened change event.
MARKERS = (OPERATION, "__deleted")


class RecordColumns(NamedTuple):
    """The names of a record's own columns in a table."""

    key: str
    value: str
    topic: str
    partition: str
    offset: str
    timestamp: str
    timestamp_type: str
    headers: str

    def from_value(self, columns: Iterable[str]) -> list[str]:
        """Returns those of the columns that come from the value."""
        return [name for name in columns if name == self.value or name not in (*self, *KEY_ERRORS, "__key_bytes")]


RAW = RecordColumns(*RecordColumns._fields)
DECODED = RecordColumns(*(f"__{name}" for name in RAW))
# A topic has these columns on request.
OPTIONAL_COLUMNS = (*DECODED, "__key_bytes", TOMBSTONE, ACTION, "__schema_id", "__type")


def record_columns_of(plan: Plan) -> RecordColumns:
    return RAW if plan.formats.value_format == plan.formats.key_format == "bytes" else DECODED


def renamings(fields: TableColumns, columns: TableColumns) -> list[str]:
    """Describes each field that has another name in `columns`, a result of `TableColumns.distinct`."""
    pairs = zip(fields.types(), columns.types(), strict=True)
    return [f"`{'.'.join(field)}` is `{'.'.join(column)}`" for field, column in pairs if field[-1] != column[-1]]


def columns_with(columns: TableColumns, kind: str) -> str:
    """Lists the first columns that have this type at any level, for a message. The text is empty if none has."""
    names = list(dict.fromkeys(f"`{path[0]}`" for path, name in columns.types().items() if name == kind))
    more = [f"and {len(names) - _LISTED_MAX} more"] if len(names) > _LISTED_MAX else []
    return ", ".join(names[:_LISTED_MAX] + more)
