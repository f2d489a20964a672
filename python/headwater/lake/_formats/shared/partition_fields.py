"""Maps the levels of `partition_by` to the partition fields of an Iceberg or Delta table, which its owner may choose.

level                   matching fields: each keeps the rows of different folders in different files
a column's value        that column
a period of `time`      the export's own column, such as `time_day`, or `time` by the same or a shorter unit
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Any, Literal, NamedTuple, cast

import pyarrow as pa

from headwater.lake._formats.shared.nested_types import FieldPath
from headwater.lake._state.partitioning import UNITS, FolderValue, Level, Unit
from headwater.lake._state.state import State
from headwater.lake._tables.files import Place


class PartitionField(NamedTuple):
    """`transform` turns a value of `source` into that of the partition. It gets dates and times as integers."""

    source: FieldPath
    kind: Literal["identity", "other"] | Unit
    transform: Callable[[Any], Any]


@dataclass(frozen=True)
class TablePartitioning:
    """The fields by which a table with these columns divides its rows."""

    columns: pa.Schema
    fields: Sequence[PartitionField] = ()

    def matching_level(self, state: State, level: Level) -> Level | None:
        """Returns a level that matches a field, if any. Days can also fill the table's only unused column of dates."""
        if self.field_index(state, level) is not None:
            return level
        taken = state.all_columns.names
        free = [field.source[0] for field in self.fields if self._is_by_date(field)]
        free = [name for name in free if name not in taken and name.isascii() and name.isidentifier()]
        return replace(level, added_column=free[0]) if level.unit == "day" and len(free) == 1 else None

    def _is_by_date(self, field: PartitionField) -> bool:
        if len(field.source) != 1 or field.source[0] not in self.columns.names:
            return False
        return field.kind in ("identity", "day") and self.columns.field(field.source[0]).type == pa.date32()

    def field_index(self, state: State, level: Level) -> int | None:
        """Returns the index of the first field that gives each value of a level separate files."""
        source = (state.column_of(level.source),)
        for index, field in enumerate(self.fields):
            is_same_value = level.unit is None and field.kind == "identity" and field.source == source
            is_same_time = field.source in (source, (level.added_column,)) and self._separates_periods(field, level)
            if _is_added_column(field, level) or is_same_value or is_same_time:
                return index
        return None

    def _separates_periods(self, field: PartitionField, level: Level) -> bool:
        """Returns whether a field divides time by the unit of a level, or by a shorter one."""
        unit = "day" if self._is_by_date(field) else field.kind
        return level.unit is not None and unit in UNITS[: UNITS.index(level.unit) + 1]

    def place_finder(self, state: State) -> Callable[[tuple[Any, ...]], Place]:
        """Returns the function that gives the place of a file from its values of the fields."""
        matches = [(level, self.field_index(state, level)) for level in state.partitioning.levels]

        def place(partition: tuple[Any, ...]) -> Place:
            folder = (
                None if index is None else _folder_value(level, self.fields[index], partition[index])
                for level, index in matches
            )
            return Place(tuple(folder), partition)

        return place


def _is_added_column(field: PartitionField, level: Level) -> bool:
    return field.kind == "identity" and field.source == (level.added_column,)


def _folder_value(level: Level, field: PartitionField, value: Any) -> FolderValue:
    # An added column already has the value of the folder, except that a date comes as a number.
    if value is None or level.unit is None or (_is_added_column(field, level) and level.unit != "day"):
        return cast("FolderValue", value)
    start = _start_of("day" if field.kind == "identity" else field.kind, value)
    return level.period_of(start) if start else None


def _start_of(unit: str, count: int) -> datetime | None:
    """Returns the time `count` units after the start of 1970; None if it is not in the years 1 to 9999."""
    epoch = datetime(1970, 1, 1)
    with suppress(ValueError, OverflowError):
        if unit == "hour":
            return epoch + timedelta(hours=count)
        if unit == "day":
            return epoch + timedelta(days=count)
        years, months = divmod(count, 12) if unit == "month" else (count, 0)
        return datetime(epoch.year + years, epoch.month + months, 1)
    return None
