"""The base of the sources that build their rows with pyarrow."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterator, Sequence
from functools import cached_property

import pyarrow as pa
import pyarrow.compute as pc

from headwater._sources.names import ALL_FIELDS, KEY_ERRORS, VALUE_ERRORS, RecordColumns
from headwater._sources.source import Source
from headwater.errors import HeadwaterError, MisuseError


class Projection:
    """Selects columns and nested fields of rows with this schema."""

    def __init__(self, schema: pa.Schema, columns: Sequence[str]) -> None:
        self._schema = schema
        self._paths = {name: _path(schema, name) for name in columns}

    @property
    def sources(self) -> list[str]:
        return list(dict.fromkeys(path[0] for path in self._paths.values()))

    @cached_property
    def schema(self) -> pa.Schema:
        return pa.schema(_field(self._schema, path).with_name(name) for name, path in self._paths.items())

    def only(self, names: Sequence[str] | None) -> Projection:
        return self if names is None else Projection(self._schema, names)

    def apply(self, rows: pa.RecordBatch) -> pa.RecordBatch:
        columns = [pc.struct_field(rows[top], inner) if inner else rows[top] for top, *inner in self._paths.values()]
        return pa.record_batch(columns, self.schema) if columns else rows.select([])


def _field(schema: pa.Schema, path: Sequence[str]) -> pa.Field:
    """Returns a field with its metadata, which marks JSON in pyarrow 18."""
    field = schema.field(path[0])
    for name in path[1:]:
        field = field.type.field(name)
    return field.with_nullable(True)


class ProjectedSource(Source):
    """A source whose batches are those of pyarrow."""

    @property
    @abstractmethod
    def projection(self) -> Projection:
        """Selects the columns."""

    @property
    def columns(self) -> list[str]:
        return list(self.projection.schema.names)

    def __arrow_c_schema__(self) -> object:
        return self.projection.schema.__arrow_c_schema__()

    def __arrow_c_stream__(
        self, requested_schema: object | None = None, failures: list[Exception] | None = None
    ) -> object:
        def batches() -> Iterator[pa.RecordBatch]:
            try:
                yield from self.batches()
            except HeadwaterError as error:
                if failures is not None:
                    failures.append(error)
                raise

        return pa.RecordBatchReader.from_batches(self.projection.schema, batches()).__arrow_c_stream__(requested_schema)


def selected(available: list[str], columns: Sequence[str] | None, record: RecordColumns) -> list[str]:
    """Applies the argument `columns` as a scan of a topic does: expands `ALL_FIELDS`, and adds the error columns."""
    if columns is None:
        return available
    fields = record.from_value(available)
    names = []
    for name in columns:
        if name == ALL_FIELDS and fields:
            names += fields
        else:
            names.append(name)
    top_level = [name.split(".")[0] for name in names]
    for error_columns, is_selected in (
        (VALUE_ERRORS, bool(record.from_value(top_level))),
        (KEY_ERRORS, record.key in top_level),
    ):
        if is_selected and not {*error_columns} & {*names}:
            names += [name for name in error_columns if name in available]
    return names


def _path(schema: pa.Schema, name: str) -> list[str]:
    path = [name] if name in schema.names else name.split(".")
    type = pa.struct(schema)
    for step in path:
        if not pa.types.is_struct(type) or type.get_field_index(step) < 0:
            raise MisuseError(f"unknown column `{name}`", hint=f"available columns: {', '.join(schema.names)}")
        type = type.field(step).type
    return path
