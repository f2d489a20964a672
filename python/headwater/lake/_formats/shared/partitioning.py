"""Finds the folders of an export in the partitioning of an Iceberg or Delta table, which its owner may have chosen."""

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
class StoredPartitioning:
    """The fields by which a table with these columns divides its rows."""

    columns: pa.Schema
    fields: Sequence[PartitionField] = ()

    def fitted(self, state: State, level: Level) -> Level | None:
        """Returns a level in the form that the table has, if it does. Days can go to a spare column of dates."""
        if self.field_of(state, level) is not None:
            return level
        taken = state.all_columns.names
        free = [each.source[0] for each in self.fields if self._is_by_date(each)]
        free = [name for name in free if name not in taken and name.isascii() and name.isidentifier()]
        return replace(level, added_column=free[0]) if level.unit == "day" and len(free) == 1 else None

    def _is_by_date(self, by: PartitionField) -> bool:
        is_column = len(by.source) == 1 and by.source[0] in self.columns.names
        return is_column and by.kind in ("identity", "day") and self.columns.field(by.source[0]).type == pa.date32()

    def field_of(self, state: State, level: Level) -> int | None:
        """Returns the position of the field that gives each value of a level separate files."""
        source = (state.column_of(level.source),)
        added = (level.added_column,)
        for at, by in enumerate(self.fields):
            if by.kind == "identity" and by.source == added:
                return at
            if level.unit is None:
                if by.kind == "identity" and by.source == source:
                    return at
            elif by.source in (source, added):
                unit = "day" if self._is_by_date(by) else by.kind
                if unit in UNITS[: UNITS.index(level.unit) + 1]:
                    return at
        return None

    def place_finder(self, state: State) -> Callable[[tuple[Any, ...]], Place]:
        """Returns the function that gives the place of a file from its values of the fields."""
        levels = state.partitioning.levels
        positions = [self.field_of(state, level) for level in levels]

        def value(level: Level, at: int | None, partition: tuple[Any, ...]) -> FolderValue:
            if at is None or partition[at] is None:
                return None
            by = self.fields[at]
            # The added column of any other unit already has the value of the folder.
            is_stored_form = by.kind == "identity" and by.source == (level.added_column,) and level.unit != "day"
            if level.unit is None or is_stored_form:
                return cast("FolderValue", partition[at])
            start = _start_of("day" if by.kind == "identity" else by.kind, partition[at])
            return level.period_of(start) if start else None

        pairs = list(zip(levels, positions, strict=True))
        return lambda partition: Place(tuple(value(level, at, partition) for level, at in pairs), partition)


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
