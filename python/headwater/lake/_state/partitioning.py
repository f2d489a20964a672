"""How an export divides its rows into folders, such as `origin=JFK/time_month=2026-03/`.

Each level of folders is a column of the table. That is the field itself, or a column that the export adds: the period
of a time, or a copy of a field whose name cannot be that of a folder. `exports/folders.rs` in `headwater-arrow`
computes the added columns, and groups the rows.

The name of a folder is for other readers, and is never decoded: the metadata of a table has the values of each file.
"""

from __future__ import annotations

import re
from calendar import monthrange
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import date, datetime
from typing import Literal, NamedTuple, TypeAlias, cast, get_args

from headwater._headwater import TableColumns
from headwater._sources.names import DECODED, RecordColumns
from headwater.errors import MisuseError
from headwater.lake._state.document import Document, JsonObject

Unit: TypeAlias = Literal["hour", "day", "month", "year"]
# From the shortest to the longest.
UNITS: tuple[Unit, ...] = get_args(Unit)
# A date is text such as `2026-03-01`.
FolderValue: TypeAlias = bool | int | str | None
# The value that all rows of a file have at each level.
Folder: TypeAlias = tuple[FolderValue, ...]

# Readers turn this name of a folder into null.
NULL_FOLDER = "__HIVE_DEFAULT_PARTITION__"
# The types whose values can be folders.
VALUE_TYPES = ("string", "int", "long", "boolean")
_WITH_UNIT = re.compile(rf"({'|'.join(UNITS)})\((.+)\)", re.IGNORECASE)
# Readers skip a folder that begins with an underscore, and not all of them decode the name of its column.
_FOLDER_COLUMN = re.compile(r"[^\W_]\w*")
# Other characters than ASCII stay, because Spark does not decode their escapes as UTF-8. Windows drops a final dot, and
# DuckDB reads `NULL` as null.
_ESCAPED = re.compile(r"[^\w.\-\x80-\U0010ffff]|\.\Z|\A(?i:n(?=ull\Z))")


class Days(NamedTuple):
    """The first and the last day of a period, in UTC."""

    first: date
    last: date


@dataclass(frozen=True)
class Level:
    """One level of folders."""

    # The field that decides.
    source: str
    # None for a folder per value. Until a new table has the field, also for a time that will get days.
    unit: Unit | None = None
    # The column that the export adds for the folders; None if they are named after the column of the source.
    added_column: str | None = None

    def __str__(self) -> str:
        return f"{self.unit}({self.source})" if self.unit else self.source

    def satisfies(self, asked: Level) -> bool:
        """Returns whether `partition_by` asks for this level. A time without a unit means days."""
        return self.source == asked.source and self.unit in (asked.unit, asked.unit or "day")

    def period_of(self, moment: datetime) -> FolderValue:
        """Returns the value of the folder that has a time."""
        match self.unit:
            case "hour":
                return f"{moment.date()}-{moment.hour:02}"
            case "day":
                return moment.date().isoformat()
            case "month":
                return f"{moment.year:04}-{moment.month:02}"
            case _:
                return moment.year

    def days_of(self, period: FolderValue) -> Days | None:
        """Returns the days of a folder; None if its value is null, or is not a period."""
        try:
            numbers = [int(part) for part in str(period).split("-")]
            if self.unit == "year":
                return Days(date(numbers[0], 1, 1), date(numbers[0], 12, 31))
            year, month = numbers[:2]
            if self.unit == "month":
                return Days(date(year, month, 1), date(year, month, monthrange(year, month)[1]))
            day = date(year, month, numbers[2])
            return Days(day, day)
        except (ValueError, IndexError, OverflowError):
            return None

    def start_of_period(self, day: date) -> date:
        """Returns the first day of the folder that has `day`."""
        if self.unit == "year":
            return day.replace(month=1, day=1)
        return day.replace(day=1) if self.unit == "month" else day


@dataclass(frozen=True)
class Partitioning:
    """The folders of a table, from the outermost level."""

    levels: tuple[Level, ...] = ()
    # Without levels, the column after which the only folder of a Parquet directory is named.
    topic_column: str = ""

    def __str__(self) -> str:
        return ",".join(map(str, self.levels))

    @property
    def sources(self) -> list[str]:
        return [level.source for level in self.levels]

    @property
    def added_columns(self) -> list[str]:
        return [level.added_column for level in self.levels if level.added_column]

    @property
    def time_level(self) -> Level | None:
        """The level with the shortest periods of the first time. Retention and the bounds of a scan use it."""
        timed = [level for level in self.levels if level.unit]
        of_first = [level for level in timed if level.source == timed[0].source]
        return min(of_first, key=lambda level: UNITS.index(level.unit), default=None)

    def days_of(self, folder: Folder) -> Days | None:
        """Returns the days of a file at `time_level`; None if its rows have no time, or any."""
        level = self.time_level
        return level.days_of(folder[self.levels.index(level)]) if level else None

    def satisfies(self, asked: Partitioning) -> bool:
        return len(self.levels) == len(asked.levels) and all(map(Level.satisfies, self.levels, asked.levels))

    def for_record(self, record: RecordColumns) -> Partitioning:
        """Returns the levels for a table with these columns. `__timestamp` is always the time of the record."""
        levels = [
            replace(level, source=record.timestamp) if level.source == DECODED.timestamp else level
            for level in self.levels
        ]
        return replace(self, levels=tuple(levels))

    def for_fields(self, fields: TableColumns, earlier: TableColumns) -> Partitioning:
        """Decides the unit and the column of each level whose source is in `fields`, and not yet in `earlier`."""
        types = fields.types()
        levels = list(self.levels)
        taken = [*fields.names, *self.added_columns]
        for at, level in enumerate(levels):
            type = types.get((level.source,))
            if type is None or level.added_column or level.source in earlier.names:
                continue
            unit = level.unit or ("day" if is_time(level.source, type) else None)
            if unit or not _FOLDER_COLUMN.fullmatch(level.source):
                column = free_folder_column(f"{level.source}_{unit}" if unit else level.source, taken)
                levels[at] = Level(level.source, unit, column)
                taken.append(column)
        return replace(self, levels=tuple(levels))

    def to_json(self) -> JsonObject:
        levels = [{"source": each.source, "unit": each.unit, "column": each.added_column} for each in self.levels]
        return {"levels": levels, "topic_column": None if levels else self.topic_column}

    @staticmethod
    def from_json(stored: Document) -> Partitioning:
        levels = []
        for each in stored.groups("levels"):
            unit = each.optional("unit", str)
            if unit not in (None, *UNITS):
                raise each.invalid("unit")
            column = each.value("column", str) if unit else each.optional("column", str)
            levels.append(Level(each.value("source", str), unit, column))
        return Partitioning(tuple(levels), "" if levels else stored.value("topic_column", str))


def parse_partition_by(partition_by: str | Sequence[str] | None) -> Partitioning:
    """Returns the levels that the argument asks for, or raises a `MisuseError`."""
    names = [partition_by] if isinstance(partition_by, str) else partition_by
    if names is None:
        return Partitioning()
    if not (isinstance(names, Sequence) and all(isinstance(name, str) and name.strip() for name in names)):
        raise MisuseError(
            "`partition_by` must be the name of a column, or a list of names",
            hint='for example `["origin", "month(time)"]`',
            arguments={"partition_by": None},
        )
    return Partitioning(tuple(_parse_level(name.strip()) for name in names))


def _parse_level(text: str) -> Level:
    found = _WITH_UNIT.fullmatch(text)
    return Level(found[2].strip(), cast("Unit", found[1].lower())) if found else Level(text)


def is_time(name: str, type: str) -> bool:
    return type in ("timestamp", "timestamp_ntz", "date") or (type == "long" and name.endswith("_ms"))


def free_folder_column(wanted: str, taken: Sequence[str]) -> str:
    """Returns a name for a column of folders that readers cannot confuse with those that are `taken`."""
    name = re.sub(r"\W", "_", re.sub("^__", "record_", wanted)).lstrip("_") or "folder"
    while name.lower() in map(str.lower, taken):
        name += "_"
    return name


def value_text(value: bool | int | str) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def folder_name(column: str, value: FolderValue) -> str:
    """Returns `column=value` with escapes. Empty text gets the folder of null, because Spark rejects `column=`."""
    text = "" if value is None else value_text(value)
    escaped = _ESCAPED.sub(lambda found: f"%{ord(found[0]):02X}", text)
    return f"{column}={escaped or NULL_FOLDER}"
