"""Reads the files of a table, and then the topic from its offsets. A `Scan` with `lake=` passes its calls here."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from itertools import chain
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import Scan, TableColumns
from headwater._query.parts import KEY_COLUMNS, RECORD_COLUMNS, Where, narrow, partitions
from headwater._types import Offsets
from headwater.errors import HeadwaterError, MisuseError, StorageError
from headwater.lake._files import read
from headwater.lake._formats import Location, open_existing
from headwater.lake._selection import Bound, Selection
from headwater.lake._source import Source
from headwater.lake._table import DataFile, State, Table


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


class _Parts(NamedTuple):
    table: Table
    files: list[DataFile]
    tail: Scan
    # The state that the table would have after an export of the tail.
    whole: State


class UnionScan:
    """Implements a `Scan` with `lake=`. Its first use fixes the rows."""

    can_split = True

    def __init__(self, topic: str, target: Any, location: Location, catalog: Any, **options: Any) -> None:
        self.failure: HeadwaterError | None = None
        # The files, the tail and the state that another process has fixed.
        self._fixed: tuple[list[DataFile], Scan, str] | None = None
        self._location, self._catalog = location, catalog
        self._columns: list[str] | None = options.pop("columns")
        self._batch_size: int = options["batch_size"]
        self._bounds, self._partitions = (options.pop("start"), options.pop("end")), options.pop("partitions")
        self._source = Source(topic, target, options.pop("on_data_loss"), options)

    @cached_property
    def _table(self) -> tuple[Table, State]:
        return open_existing(self._location, self._catalog)

    @cached_property
    def _selection(self) -> Selection:
        start, end = self._bounds
        return Selection(self._resolved(*start), self._resolved(*end), self._partitions)

    def _resolved(self, offsets: Any, time_ms: int | None) -> Bound:
        """Resolves a position that Rust has parsed. The table may have offsets that the topic has deleted."""
        state = self._table[1]
        if (
            isinstance(offsets, Offsets)
            and offsets.topic_id
            and not self._source.has_same_offsets(state, offsets.topic_id)
        ):
            self._source.report([f"the offsets belong to a topic with the id {offsets.topic_id}, not {state.topic_id}"])
            return Bound(None, time_ms)
        if not isinstance(offsets, tuple):
            return Bound(offsets, time_ms)
        (before_end,) = offsets
        return Bound({at: max(end - before_end, 0) for at, end in self._source.ends(state).items()}, time_ms)

    @cached_property
    def _parts(self) -> _Parts:
        table, state = self._table
        if self._fixed:
            return _Parts(table, *self._fixed[:2], State.from_json(self._fixed[2]))
        files = sorted(table.files(), key=lambda file: file.path)
        state, ends = self._source.compare(state, table.gap, self._selection.offsets)
        self._check_selection(self._source.ends(state))
        _fields(state.columns, self._selection.columns)
        firsts = {}
        for partition, offset in state.offsets.items():
            wanted = self._selection.offsets(partition)
            firsts[partition] = min(max(offset, wanted.start), ends[partition])
        # The tail has the records that are both in the period of the table and in that of the scan.
        given = self._selection.start.time_ms, self._selection.end.time_ms
        starts, stops = ([time for time in pair if time is not None] for pair in zip(state.times, given, strict=True))
        times = min([max(starts), *stops]) if starts else None, min(stops, default=None)
        return _Parts(table, files, *self._source.read(replace(state, offsets=firsts, times=times), ends))

    def _check_selection(self, ends: dict[int, int]) -> None:
        start, end, topic = self._selection.start, self._selection.end, self._source.topic
        if unknown := {*(self._selection.partitions or ()), *start.named, *end.named} - ends.keys():
            raise MisuseError(
                f"the table has no partition {min(unknown)}", hint=f"it has the partitions {sorted(ends)}"
            )
        ranges = [self._selection.microseconds, *map(self._selection.offsets, ends)]
        if any(wanted.start > wanted.stop for wanted in ranges):
            raise MisuseError("the start lies after the end")
        named = [*start.named.items(), *end.named.items()]
        if isinstance(start.offsets, int):
            named.append((max(ends, key=ends.__getitem__), start.offsets))
        beyond = [(at, offset) for at, offset in named if offset > ends[at]]
        self._source.report(
            [f"{topic}-{at}: there is no offset {offset}, it ends at {ends[at]}" for at, offset in beyond]
        )

    @cached_property
    def _projection(self) -> Projection:
        columns = self._parts.whole.columns
        return Projection(pa.schema(columns), self._columns, columns.names)

    @property
    def schema(self) -> pa.Schema:
        return self._projection.schema

    def _history(self, selection: Selection, names: Sequence[str]) -> Iterator[pa.RecordBatch]:
        table, files, _, whole = self._parts
        columns = _fields(whole.columns, [*names, *selection.columns])
        for file in files:
            if whole.partition_by == "timestamp" and file.day and not selection.has_day(file.day):
                continue
            try:
                yield from map(selection.apply, map(pa.record_batch, read(table, file, columns)))
            except FileNotFoundError:
                raise StorageError(
                    f"`{file.path}` was merged or deleted after the scan began", hint="scan again"
                ) from None

    def batches(self) -> Iterator[pa.RecordBatch]:
        whole = self._parts.whole.columns
        # A batch without columns would lose its number of rows.
        needed = _fields(whole, self._projection.sources or whole.names[:1])
        tail = (pa.record_batch(rows.convert(needed)) for rows in self.tail()._rows(with_records=False))
        try:
            for rows in map(self._projection.apply, chain(self._history(self._selection, needed.names), tail)):
                yield from (rows.slice(first, self._batch_size) for first in range(0, len(rows), self._batch_size))
        except HeadwaterError as error:
            self.failure = error
            raise

    def stream(self, requested_schema: object | None) -> object:
        return pa.RecordBatchReader.from_batches(self.schema, self.batches()).__arrow_c_stream__(requested_schema)

    def partitions(self) -> list[int]:
        chosen = self._selection.partitions
        return [number for number in partitions(self.tail()) if chosen is None or number in chosen]

    def narrow(self, columns: Sequence[str] | None, where: Where) -> UnionScan:
        part, tail = UnionScan.__new__(UnionScan), self.tail()
        vars(part).update(vars(self))
        part._projection = self._projection.only(columns)
        part._selection = self._selection.within(where, self.partitions())
        decoded = [name for name in part._projection.sources if name in tail.columns]
        part._parts = self._parts._replace(tail=narrow(tail, decoded or None, where))
        return part

    def __getstate__(self) -> dict[str, Any]:
        """Fixes the files, but leaves out the open table."""
        _, files, tail, whole = self._parts
        names = ("_location", "_catalog", "_batch_size", "_selection", "_projection")
        return {name: getattr(self, name) for name in names} | {
            "failure": None,
            "_fixed": (files, tail, whole.to_json()),
        }

    def tail(self) -> Scan:
        return self._parts.tail

    def count(self) -> int:
        if self._selection.columns:
            return sum(map(len, self._history(self._selection, []))) + self.tail().count()
        return sum(file.rows for file in self._parts.files) + self.tail().count()

    def end_offsets(self) -> Offsets:
        start, end, partitions = self._selection.start, self._selection.end, self._selection.partitions
        ends = {at: offset for at, offset in self.tail().end_offsets.items() if partitions is None or at in partitions}
        if end.time_ms is not None:
            left_out = Selection(Bound(start.offsets, end.time_ms), Bound(end.offsets), partitions)
            for rows in self._history(left_out, ["partition", "offset"]):
                for first in pa.table(rows).group_by("partition").aggregate([("offset", "min")]).to_pylist():
                    ends[first["partition"]] = min(ends[first["partition"]], first["offset_min"])
        return Offsets(ends, self._parts.whole.topic_id)


def _fields(columns: TableColumns, names: Sequence[str]) -> TableColumns:
    if missing := set(names) - set(columns.names):
        raise MisuseError(f"the table was exported without the column `{min(missing)}`, which this selection needs")
    return columns.without([name for name in columns.names if name not in names])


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
