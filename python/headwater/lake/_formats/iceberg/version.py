"""Reads the state of the export and the list of files from a version of an Iceberg table.

The state is a table property, because snapshots expire. Each snapshot also has its offsets, so an export continues
correctly after a rollback.

A new table in a catalog is created empty. It has the state, but no position, which the first commit adds. So the next
export knows that it may replace these columns, and that no record has been exported.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, replace

from pyiceberg import manifest
from pyiceberg.serializers import FromInputFile
from pyiceberg.table import Table as PyIcebergTable

from headwater.lake._formats.errors import HAS_DELETES, foreign_rows_error, gap_from_rows, unsupported_error
from headwater.lake._formats.iceberg.columns import partition_fields, specs_without_source, with_distinct_paths
from headwater.lake._formats.iceberg.snapshots import POSITION_PROPERTY, count_rows, descends_from, history
from headwater.lake._formats.shared import STATE_PROPERTY
from headwater.lake._formats.shared.partition_fields import TablePartitioning
from headwater.lake._formats.shared.schema import SharedSchema
from headwater.lake._state.document import Document
from headwater.lake._state.state import Position, State
from headwater.lake._tables.files import DataFile, Restriction

_NOT_PARQUET = Restriction("it is not in the format Parquet", prevents_reading=True)
_LACKS_SOURCE = Restriction("it is partitioned by a column that was dropped, so another program must rewrite it first")


class IcebergSchema(SharedSchema):
    def with_names_and_partitioning(self, state: State) -> State:
        # Iceberg finds fields by their paths with dots.
        return with_distinct_paths(super().with_names_and_partitioning(state), self.columns)


@dataclass(frozen=True)
class Version:
    # None if the table does not exist.
    table: PyIcebergTable | None
    schema: IcebergSchema
    # The number of commits that changed the type of a column, which gives it a new id.
    retypings: int = 0
    # See `Table.gap`.
    gap: str | None = None


def read_version(name: str, table: PyIcebergTable | None) -> Version:
    if table is None:
        return Version(None, IcebergSchema.of(name))

    def schema(state: State | None) -> IcebergSchema:
        fields = partition_fields(table.spec(), table.schema())
        return IcebergSchema.of(name, table.schema().as_arrow(), fields, state)

    snapshots = history(table.metadata, table.current_snapshot())
    positions = (snapshot.summary[POSITION_PROPERTY] for snapshot in snapshots if snapshot.summary)
    # The position of our last commit among the ancestors of the current snapshot; None if those have expired.
    in_history = next(filter(None, positions), None)
    if not (in_history or POSITION_PROPERTY in table.properties or count_rows(table)):
        planned = table.properties.get(STATE_PROPERTY)
        planned_state = None if planned is None else State.from_text(planned)
        return Version(table, replace(schema(None), planned_state=planned_state))
    properties = _own_properties(name, table)
    state = State.from_text(properties[STATE_PROPERTY])
    last = Document.parse(properties[POSITION_PROPERTY], "position")
    current = Document.parse(in_history, "position") if in_history else last
    retypings = last.value("retypings", int)
    # A rollback keeps the newest columns, and the old files have no values for one whose type has changed.
    if current.value("retypings", int) != retypings:
        raise unsupported_error(name, "it was rolled back to a snapshot in which a column had another type")
    gap = None
    if not (in_history or descends_from(table, last.value("snapshot_id", int))):
        gap = gap_from_rows(name, count_rows(table), current.value("rows", int))
    return Version(table, schema(replace(state, position=Position.from_json(current))), retypings, gap)


def _own_properties(name: str, table: PyIcebergTable) -> dict[str, str]:
    """Returns the newest properties that include ours. Tools that manage tables remove those they do not know."""
    older = (table.io.new_input(each.metadata_file) for each in reversed(table.metadata.metadata_log))
    properties = table.properties
    with suppress(StopIteration, FileNotFoundError):
        while not {STATE_PROPERTY, POSITION_PROPERTY} <= properties.keys():
            properties = FromInputFile.table_metadata(next(older)).properties
        return properties
    raise foreign_rows_error(name)


def list_files(table: PyIcebergTable, schema: SharedSchema) -> list[DataFile]:
    """Returns the data files of the current snapshot."""
    snapshot = table.current_snapshot()
    if not (snapshot and schema.state):
        return []
    io = table.io
    found = [entry.data_file for each in snapshot.manifests(io) for entry in each.fetch_manifest_entry(io)]
    data = {file.file_path: file for file in found if file.content == manifest.DataFileContent.DATA}
    if any(file.content == manifest.DataFileContent.EQUALITY_DELETES for file in found):
        # pyiceberg cannot tell to which files they apply.
        with_deletes = set(data)
    else:
        tasks = table.scan().plan_files() if len(found) > len(data) else ()
        with_deletes = {task.file.file_path for task in tasks if task.delete_files}
    place_finders = {
        id: TablePartitioning(schema.columns, partition_fields(spec, table.schema())).place_finder(schema.state)
        for id, spec in table.specs().items()
    }
    unwritable = specs_without_source(table.metadata)
    files = []
    for path, stored in data.items():
        place = place_finders[stored.spec_id](tuple(stored.partition[i] for i in range(len(stored.partition))))
        if stored.spec_id != table.metadata.default_spec_id:
            # A file of an earlier partitioning must not be merged with a current one that has the same values.
            place = place._replace(partition=(*place.partition, f"spec {stored.spec_id}"))
        restriction = None
        if stored.file_format != manifest.FileFormat.PARQUET:
            restriction = _NOT_PARQUET
        elif path in with_deletes:
            restriction = HAS_DELETES
        elif stored.spec_id in unwritable:
            restriction = _LACKS_SOURCE
        files.append(DataFile(path, place, stored.record_count, stored.file_size_in_bytes, restriction=restriction))
    return files
