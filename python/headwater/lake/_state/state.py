"""Everything that a later export needs to continue a table, as immutable values.

Each group writes and reads its JSON by hand, so that renaming something in Python never changes the format.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field, replace
from typing import Any

from headwater._clients.types import Offsets
from headwater._headwater import Inference, TableColumns
from headwater._sources.names import RecordColumns
from headwater._sources.order import Truncation
from headwater.lake._state.coverage import Coverage, Flaw
from headwater.lake._state.document import Document, JsonObject, to_text
from headwater.lake._state.earlier_formats import in_format
from headwater.lake._state.partitioning import Folder, Partitioning, folder_name, free_folder_column
from headwater.lake._state.reading import Reading

# Increased by every change that an earlier version would misread, or drop when it stores the state again.
# `earlier_formats.py` then needs a conversion from the previous one.
FORMAT_VERSION = 5


def select_columns(columns: TableColumns, names: Collection[str]) -> TableColumns:
    return columns.without(list({*columns.names} - {*names}))


def types_by_name(columns: TableColumns) -> dict[str, str]:
    return {".".join(path): type for path, type in columns.types().items()}


@dataclass(frozen=True)
class Position:
    """Where a table ends in its topic. `Offsets` describes the fields."""

    offsets: dict[int, int] = field(default_factory=dict)
    topic_id: str | None = None
    last_records: dict[int, str] = field(default_factory=dict)

    @staticmethod
    def of(checkpoint: Offsets) -> Position:
        return Position(dict(checkpoint), checkpoint.topic_id, checkpoint.last_records)

    @property
    def checkpoint(self) -> Offsets:
        return Offsets(self.offsets, self.topic_id, self.last_records)

    def to_json(self) -> JsonObject:
        return {
            "topic_id": self.topic_id,
            "offsets": dict(sorted(self.offsets.items())),
            "last_records": dict(sorted(self.last_records.items())),
        }

    @staticmethod
    def from_json(stored: Document) -> Position:
        return Position(
            offsets=stored.by_partition("offsets", int),
            topic_id=stored.optional("topic_id", str),
            last_records=stored.by_partition("last_records", str),
        )


@dataclass(frozen=True)
class Schema:
    """The columns of a table, and what decides how they may change.

    A *field* has the name that it has in the records, and a *column* the name that it has in the table. They differ if
    readers of the table would confuse two names, such as `id` and `ID`.
    """

    # Without the columns that are added for folders.
    columns: TableColumns = field(default_factory=TableColumns)
    # The same under the names of their fields; None if all names are equal.
    original_columns: TableColumns | None = None
    # What inference has seen so far.
    inference: Inference | None = None
    # The type of the first records, if the fields are chosen and the table has no column `__type`.
    record_type: str | None = None
    # The columns with numbers that a wider type would round.
    fixed_columns: tuple[str, ...] = ()
    # The types of the JSON fields whose columns someone else has added, in the syntax of a value schema.
    declared_types: dict[str, str] = field(default_factory=dict)
    # The columns that someone else has dropped or renamed. The export never adds them again.
    lost_columns: tuple[str, ...] = ()
    # The type in which each timestamp and duration was last read. `columns` have neither its unit nor its zone.
    time_types: dict[str, str] = field(default_factory=dict)

    @property
    def fields(self) -> TableColumns:
        """The columns under the names that they have in the records and in a scan."""
        return self.original_columns or self.columns

    @property
    def record_types(self) -> list[str]:
        """The record types that the rows are known to have."""
        if self.record_type:
            return [self.record_type]
        return self.inference.record_types if self.inference else []

    @property
    def is_from_records(self) -> bool:
        """Whether the columns follow schemas that the records name, such as those of Avro."""
        return bool(self.inference and self.inference.has_schemas)

    def columns_of(self, fields: TableColumns) -> TableColumns:
        """Returns the columns that hold some of `fields`."""
        pairs = zip(self.fields.names, self.columns.names, strict=True)
        wanted = set(fields.names)
        return self.columns.without([column for name, column in pairs if name not in wanted])

    def to_json(self) -> JsonObject:
        return {
            "columns": self.columns.to_text(),
            "fields": self.original_columns.to_text() if self.original_columns else None,
            "inferred": json.loads(self.inference.to_text()) if self.inference else None,
            "record_type": self.record_type,
            "fixed": self.fixed_columns,
            "declared": self.declared_types,
            "lost": self.lost_columns,
            "time_types": self.time_types,
        }

    @staticmethod
    def from_json(stored: Document) -> Schema:
        inference = None
        if not stored.is_null("inferred"):
            with stored.checking("inferred"):
                inference = Inference(to_text(stored.group("inferred").fields))
        return Schema(
            columns=stored.parsed("columns", TableColumns),
            original_columns=None if stored.is_null("fields") else stored.parsed("fields", TableColumns),
            inference=inference,
            record_type=stored.optional("record_type", str),
            fixed_columns=stored.array("fixed", str),
            declared_types=stored.by_name("declared", str),
            lost_columns=stored.array("lost", str),
            time_types=stored.by_name("time_types", str),
        )


@dataclass(frozen=True)
class Current:
    """What a current-state table needs to apply the next changes."""

    # The last truncation of the source table in each partition. Older rows may still follow in other partitions.
    truncations: tuple[Truncation, ...] = ()
    # Whether a zero byte at the start of a key begins a schema id; None until a key has such a byte.
    has_key_schemas: bool | None = None

    def to_json(self) -> JsonObject:
        truncations = [
            {"partition": each.partition, "offset": each.offset, "time_ms": each.time, "timestamp_ms": each.timestamp}
            for each in self.truncations
        ]
        return {"truncations": truncations, "framed_keys": self.has_key_schemas}

    @staticmethod
    def from_json(stored: Document) -> Current:
        truncations = tuple(
            Truncation(
                partition=each.value("partition", int),
                offset=each.value("offset", int),
                time=each.value("time_ms", int),
                timestamp=each.value("timestamp_ms", int),
            )
            for each in stored.groups("truncations")
        )
        return Current(truncations, stored.optional("framed_keys", bool))


@dataclass(frozen=True)
class State:
    """What a commit stores together with its files."""

    topic: str
    position: Position
    reading: Reading
    partitioning: Partitioning
    schema: Schema = field(default_factory=Schema)
    coverage: Coverage = field(default_factory=Coverage)
    # None if the table has all records, and not only the last row of each key.
    current: Current | None = None
    # The group with which the table has last held the retention of its topic.
    group: str | None = None
    # Whether the formats and the columns are only guesses, because there was no record to take them from. The first
    # records replace them. After that, the formats stay, and the columns only widen.
    is_provisional: bool = False

    @property
    def offsets(self) -> dict[int, int]:
        return self.position.offsets

    @property
    def columns(self) -> TableColumns:
        return self.schema.columns

    @property
    def fields(self) -> TableColumns:
        return self.schema.fields

    @property
    def record(self) -> RecordColumns:
        return self.reading.record

    @property
    def is_new(self) -> bool:
        """Whether the table has had no commit yet."""
        return not self.columns.names

    @property
    def is_current_state(self) -> bool:
        """Whether the table keeps only the last row of each key, instead of a row for each record."""
        return self.current is not None

    @property
    def all_columns(self) -> TableColumns:
        """`columns`, and then those that are added for folders."""
        columns = self.columns
        for level in self.partitioning.levels:
            if level.added_column:
                columns = columns.with_level(level.added_column, self.column_of(level.source), level.unit)
        return columns

    @property
    def folder_columns(self) -> list[str]:
        """The column of each level of folders."""
        return [level.added_column or self.column_of(level.source) for level in self.partitioning.levels]

    @property
    def fixed_fields(self) -> list[str]:
        """The fields whose numbers do not widen. That includes integers with folders, which cannot have fractions."""
        by_value = [level.source for level in self.partitioning.levels if not level.unit]
        types = self.fields.types() if by_value else {}
        return [*self.schema.fixed_columns, *(name for name in by_value if types.get((name,)) == "long")]

    def column_of(self, name: str) -> str:
        """Returns the name that a field has in the table."""
        if self.schema.original_columns is None:
            return name
        return dict(zip(self.fields.names, self.columns.names, strict=True)).get(name, name)

    def folder_path(self, folder: Folder) -> str:
        """Returns the path of a folder with a final slash; nothing if the table is not partitioned."""
        return "".join(f"{name}/" for name in map(folder_name, self.folder_columns, folder))

    def with_flaw(self, flaw: Flaw) -> State:
        return replace(self, coverage=self.coverage.with_flaw(flaw))

    def with_deleted_rows_in(self, folders: Iterable[Folder]) -> State:
        coverage = self.coverage
        for folder in set(folders):
            coverage = coverage.with_deleted_rows(self.partitioning.days_of(folder))
        return replace(self, coverage=coverage)

    def after_rollback(self) -> State:
        """Returns the state from which a table continues after its topic was truncated or recreated."""
        if self.current:
            return replace(self, current=replace(self.current, truncations=()))
        return self.with_flaw(Flaw.REPEATED_OFFSETS)

    def with_fields(self, fields: TableColumns) -> State:
        """Returns the state with wider `fields`. Existing columns keep their names."""
        partitioning = self.partitioning.for_fields(fields, self.fields)
        reserved = partitioning.added_columns
        if not partitioning.levels:
            # In a table without decoded fields, the folder stands for the column of the topic.
            taken = fields.names if self.reading.is_decoded else []
            name = partitioning.topic_column or free_folder_column(self.record.topic, taken)
            partitioning = replace(partitioning, topic_column=name)
            reserved = [name] if self.reading.is_decoded else []
        columns = fields.distinct(self.columns, reserved)
        schema = replace(self.schema, columns=columns, original_columns=None if fields == columns else fields)
        return replace(self, schema=schema, partitioning=partitioning)

    def __reduce__(self) -> tuple[Any, ...]:
        return State.from_text, (self.to_text(),)

    def to_text(self) -> str:
        return to_text(self.to_json())

    @staticmethod
    def from_text(text: str) -> State:
        return State.from_json(Document.parse(text, "state"))

    def to_json(self) -> JsonObject:
        coverage = self.coverage
        optional = {
            "group": self.group,
            "dead_letters": [span.to_json() for span in coverage.dead_letters],
            "deleted_days": [day.isoformat() for day in coverage.deleted_days or ()],
        }
        return {
            "version": FORMAT_VERSION,
            "topic": self.topic,
            "position": self.position.to_json(),
            "first_offsets": coverage.first_offsets,
            "reading": self.reading.to_json(is_provisional=self.is_provisional),
            "schema": self.schema.to_json(),
            "partitioning": self.partitioning.to_json(),
            "flaws": sorted(flaw.value for flaw in coverage.flaws),
            "current_state": self.current.to_json() if self.current else None,
        } | {name: value for name, value in optional.items() if value}

    @staticmethod
    def from_json(stored: Document) -> State:
        stored = in_format(stored, FORMAT_VERSION)
        reading = stored.group("reading")
        return State(
            topic=stored.value("topic", str),
            position=Position.from_json(stored.group("position")),
            reading=Reading.from_json(reading),
            schema=Schema.from_json(stored.group("schema")),
            partitioning=Partitioning.from_json(stored.group("partitioning")),
            coverage=Coverage.from_json(stored),
            current=None if stored.is_null("current_state") else Current.from_json(stored.group("current_state")),
            group=stored.added("group", str),
            is_provisional=reading.value("provisional", bool),
        )
