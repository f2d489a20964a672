"""The base of the sources that build their rows with pyarrow."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterator, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from headwater._scan.source import KEY_COLUMNS, RECORD_COLUMNS, Source
from headwater.errors import HeadwaterError, MisuseError


class Projection:
    """Applies the argument `columns` of a scan to rows with this schema. Without it, the rows get the `defaults`."""

    def __init__(self, schema: pa.Schema, columns: list[str] | None, defaults: list[str]) -> None:
        self._schema = schema
        self._paths = {name: _path(schema, name) for name in _selected(defaults, columns)}

    @property
    def sources(self) -> list[str]:
        return list(dict.fromkeys(path[0] for path in self._paths.values()))

    @property
    def schema(self) -> pa.Schema:
        return self.apply(
            pa.record_batch([pa.nulls(0, field.type) for field in self._schema], self._schema.names)
        ).schema

    def only(self, names: Sequence[str] | None) -> Projection:
        return self if names is None else Projection(self._schema, None, list(names))

    def apply(self, rows: pa.RecordBatch) -> pa.RecordBatch:
        columns = {
            name: pc.struct_field(rows[top], inner) if inner else rows[top]
            for name, (top, *inner) in self._paths.items()
        }
        return pa.record_batch(columns) if columns else rows.select([])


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

    def stream(self, requested_schema: object | None, failures: list[Exception]) -> object:
        def batches() -> Iterator[pa.RecordBatch]:
            try:
                yield from self.batches()
            except HeadwaterError as error:
                failures.append(error)
                raise

        return pa.RecordBatchReader.from_batches(self.projection.schema, batches()).__arrow_c_stream__(requested_schema)


def _selected(available: list[str], columns: list[str] | None) -> list[str]:
    """Selects columns as a scan of a topic does: `value` stands for all fields, and adds the error columns."""
    if columns is None:
        return available
    fields = [name for name in available if name not in RECORD_COLUMNS + KEY_COLUMNS]
    names = [each for name in columns for each in (fields if name == "value" and fields else [name])]
    parts = {"key" if name.split(".")[0] in KEY_COLUMNS else "value" for name in names if name not in RECORD_COLUMNS}
    for part in sorted(parts, reverse=True):
        if not {*(reports := (f"{part}_error", f"{part}_raw"))} & {*names}:
            names += [name for name in reports if name in available]
    return names


def _path(schema: pa.Schema, name: str) -> list[str]:
    path, type = [name] if name in schema.names else name.split("."), pa.struct(schema)
    for step in path:
        if not pa.types.is_struct(type) or type.get_field_index(step) < 0:
            raise MisuseError(f"unknown column `{name}`", hint=f"available columns: {', '.join(schema.names)}")
        type = type.field(step).type
    return path
