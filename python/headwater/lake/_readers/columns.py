"""The columns of a scan with `lake=`, which are named and ordered as in a scan of the topic alone."""

from __future__ import annotations

from collections.abc import Sequence

import pyarrow as pa
import pyarrow.compute as pc

from headwater._clients.read_options import METADATA
from headwater._headwater import TableColumns
from headwater._sources.names import ACTION, IS_TOMBSTONE, OPTIONAL_COLUMNS, TOMBSTONE
from headwater._sources.projection import Projection, selected
from headwater.lake._readers.snapshot import Snapshot, needed_fields
from headwater.lake._records.inference import ERROR_COLUMNS


class ScanColumns:
    """The columns that a scan can select from a snapshot."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._state = snapshot.result_state
        self._record = snapshot.record
        self._plan = snapshot.tail.plan
        self._fields = TableColumns(snapshot.fields_text)
        # Whether `__tombstone` follows from `__action`, because the table lacks it.
        self.derives_tombstones = ACTION in self._fields.names and TOMBSTONE not in self._fields.names

    def optional(self) -> list[str]:
        optional = (*OPTIONAL_COLUMNS, self._record.key, self._record.headers)
        names = [name for name in self._fields.names if name in optional]
        return [*names, TOMBSTONE] if self.derives_tombstones else names

    def projection(self, chosen: Sequence[str] | None, *, with_metadata: bool) -> Projection:
        state = self._state
        schema = pa.schema(self._fields)
        on_request = {ACTION, *(state.reading.original_columns if state.reading.has_fields else ())}
        names = [
            name
            for name in state.fields.names
            if name not in on_request or name in (state.reading.columns.chosen or ())
        ]
        if self.derives_tombstones:
            schema = schema.append(pa.field(TOMBSTONE, pa.bool_()))
        if state.reading.columns.chosen is None:
            names = [name for name in names if name not in METADATA]
            # Most libraries need at least one column, also for an empty topic.
            if with_metadata or not names:
                names += [name for name in METADATA if name in schema.names]
            # A table adds new columns at its end, but a scan has all fields first.
            order = [*state.record, *OPTIONAL_COLUMNS, *ERROR_COLUMNS]
            names.sort(key=lambda name: order.index(name) if name in order else -1)
            inferred = self._plan.value_schema if chosen is None and ACTION in schema.names else None
            if inferred and inferred.has_tombstones and TOMBSTONE not in names:
                names.append(TOMBSTONE)
        return Projection(schema, selected(names, chosen, self._record))

    def sources(self, projection: Projection) -> list[str]:
        """Returns the stored columns that the selected ones come from."""
        names = self._fields.names
        return [*dict.fromkeys(name if name in names else ACTION for name in projection.sources)]

    def typed(self, names: Sequence[str]) -> TableColumns:
        return needed_fields(self._fields, names)

    def projected(self, rows: pa.RecordBatch, projection: Projection) -> pa.RecordBatch:
        """Turns rows with the `sources` of a projection into those of the scan."""
        rows = _with_header_lists(rows, self._state.record.headers)
        if self.derives_tombstones and TOMBSTONE in projection.sources:
            rows = rows.append_column(TOMBSTONE, pc.equal(rows[ACTION], IS_TOMBSTONE).fill_null(False))
        return projection.apply(rows)


def _with_header_lists(rows: pa.RecordBatch, column: str) -> pa.RecordBatch:
    """Gives an empty list to the rows that were exported before the first header."""
    index = rows.schema.get_field_index(column)
    if index < 0 or not rows[index].null_count:
        return rows
    return rows.set_column(index, rows.field(index), rows[index].fill_null(pa.scalar([], rows[index].type)))
