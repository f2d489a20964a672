"""One commit of rows to an Iceberg table.

Streams read `append` snapshots and skip `replace` snapshots. So a commit with both rewritten files and new rows has two
snapshots, and the first one still has the old offsets. If a column gets another type, that is an `overwrite` snapshot,
which stops streams: the column has a new id, so they would read null.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import chain
from typing import Any, NamedTuple

import pyarrow as pa
from pyiceberg import manifest, transforms
from pyiceberg.table import Table as PyIcebergTable
from pyiceberg.table import update
from pyiceberg.table.snapshots import Operation

from headwater._headwater import TableColumns
from headwater.errors import HeadwaterError, StorageError
from headwater.lake._errors import ConflictError
from headwater.lake._formats.errors import unsupported_error
from headwater.lake._formats.iceberg.backend import Backend
from headwater.lake._formats.iceberg.columns import (
    column_changes,
    column_errors,
    partition_changes,
    partition_fields,
    with_ids,
)
from headwater.lake._formats.iceberg.manifests import SnapshotWriter, manifest_entry
from headwater.lake._formats.iceberg.snapshots import (
    POSITION_PROPERTY,
    count_rows,
    delete_files,
    delete_unused_files,
    expired_snapshots,
)
from headwater.lake._formats.iceberg.updates import Updates, snapshot_removal
from headwater.lake._formats.iceberg.version import Version
from headwater.lake._formats.shared import KEPT_SECONDS, STATE_PROPERTY
from headwater.lake._formats.shared.partitioner import SharedPartitioner
from headwater.lake._messages import warn
from headwater.lake._state.document import to_text
from headwater.lake._state.state import State
from headwater.lake._stores.file_names import new_data_path
from headwater.lake._tables.files import DataFile, NewFile, replaced_files
from headwater.lake._tables.table import Transaction

# The newest format that pyiceberg writes.
FORMAT_VERSION_MAX = 2


class _Step(NamedTuple):
    """One snapshot. Its rows end at the offsets of `state`."""

    operation: Operation
    state: State
    added: Sequence[NewFile]
    removed: Sequence[DataFile]


class IcebergTransaction(Transaction):
    """Collects changes of the columns and new snapshots, and commits them once. `on_commit` gets each new version."""

    def __init__(
        self, backend: Backend, version: Version, state: State, on_commit: Callable[[PyIcebergTable], None]
    ) -> None:
        assert version.table is not None
        self.uploads: list[str] = []
        self._writers: list[SnapshotWriter] = []
        self._backend = backend
        self._version = version
        self._base = loaded = version.table
        self._on_commit = on_commit
        _check_writable(backend.name, loaded)
        self._change = change = version.schema.change_for(state)
        # A retyped column gets a new id. Readers then fail if an earlier partitioning has the old one as its source.
        earlier = chain.from_iterable(partition_fields(spec, loaded.schema()) for spec in loaded.specs().values())
        version.schema.check_not_retyped(change, [each.source for each in earlier if each.source])
        with column_errors():
            columns = column_changes(loaded.metadata, change)
            draft = backend.with_credentials(loaded, columns.applied_to(loaded.metadata))
            self._definition = columns + partition_changes(draft, change)
            self._metadata = self._definition.applied_to(loaded.metadata)
        schema = self._metadata.schema()
        self.partitioner = SharedPartitioner(version.schema, state, partition_fields(self._metadata.spec(), schema))
        # From a struct instead of a list, pyarrow 18 would drop the ids inside maps.
        self.columns = TableColumns(pa.schema(list(with_ids(pa.struct(change.columns), schema.as_struct()))))
        self.file_columns = self.columns

    def commit(self, state: State, files: Sequence[NewFile], removed: Sequence[DataFile] = ()) -> None:
        before = self._version.schema.state
        rewritten = [file for file in files if file.replaces]
        added = [file for file in files if not file.replaces]
        steps = []
        if rewritten:
            assert before is not None
            operation = Operation.OVERWRITE if self._change.retyped else Operation.REPLACE
            steps.append(_Step(operation, before, [file for file in rewritten if file.rows], replaced_files(files)))
        if added or removed or not rewritten or before is None or before.position != state.position:
            steps.append(_Step(Operation.OVERWRITE if removed else Operation.APPEND, state, added, removed))
        self._commit(state, steps)

    def remove(self, state: State, files: Sequence[DataFile]) -> None:
        self._commit(state, [_Step(Operation.DELETE, state, [], files)])

    def _commit(self, state: State, steps: Sequence[_Step]) -> None:
        backend = self._backend
        backend.claim()
        base = backend.with_credentials(self._base)
        denied = "ask for the right to write to its location"
        properties = Updates((update.SetPropertiesUpdate(updates={STATE_PROPERTY: state.to_text()}),))
        try:
            with backend.conflict_if_outdated(base), backend.errors("write the files of", denied):
                snapshots = self._write_snapshots(base, steps)
            committed = backend.commit(backend.with_credentials(base), self._definition + snapshots + properties)
        except ConflictError:
            with suppress(HeadwaterError, OSError), backend.errors("delete files of"):
                self._discard_manifests()
            raise
        self._on_commit(committed)
        may_delete = backend.deletable(committed, state)
        if may_delete and committed.properties.get("gc.enabled", "true").lower() != "false":
            self._clean_up(committed, state, may_delete)

    def _discard_manifests(self) -> None:
        """Deletes the manifests of a rejected commit, which may have values of rows that the other writer has erased.

        A request that was sent twice can conflict with itself after it has succeeded. So keep the listed files.
        """
        table = self._backend.load()
        if table is None:
            return
        paths = {path for writer in self._writers for path in writer.paths}
        earlier = {snapshot.snapshot_id for snapshot in self._base.snapshots()}
        for snapshot in table.snapshots():
            if snapshot.snapshot_id not in earlier:
                paths -= {snapshot.manifest_list, *(each.manifest_path for each in snapshot.manifests(table.io))}
        delete_files(table, paths)

    def _write_snapshots(self, base: PyIcebergTable, steps: Sequence[_Step]) -> Updates:
        before = self._version.schema.state
        has_new_ids = bool(self._change.retyped and before and not before.is_provisional)
        retypings = self._version.retypings + has_new_ids
        rows = count_rows(base)
        head = base.current_snapshot()
        # An update replaces the whole branch, including the retention that the owner has set for it.
        branch = base.refs()["main"].model_dump() if "main" in base.refs() else {}
        changes: list[Any] = []
        for sequence_number, (operation, state, added, removed) in enumerate(
            steps, self._metadata.next_sequence_number()
        ):
            entries = self._upload(added, state)
            rows += sum(file.rows for file in added) - sum(file.rows for file in removed)
            position = state.position.to_json() | {"retypings": retypings, "rows": rows}
            writer = SnapshotWriter(self._backend.with_credentials(base, self._metadata), head, sequence_number)
            self._writers.append(writer)
            paths = {file.path for file in removed}
            head = writer.write(operation, entries, paths, {POSITION_PROPERTY: to_text(position)})
            reference = branch | {"ref-name": "main", "type": "branch", "snapshot-id": head.snapshot_id}
            changes += [
                update.AddSnapshotUpdate(snapshot=head),
                update.SetSnapshotRefUpdate.model_validate(reference),
                update.SetPropertiesUpdate(
                    updates={POSITION_PROPERTY: to_text(position | {"snapshot_id": head.snapshot_id})}
                ),
            ]
        return Updates(tuple(changes))

    def _upload(self, files: Sequence[NewFile], state: State) -> list[manifest.DataFile]:
        """Stores files, and returns their entries."""
        located = {}
        for file in files:
            path = new_data_path(str(self._metadata.table_uuid), f"data/{state.folder_path(file.folder)}")
            located[self._backend.data_location(self._base, path)] = file
        # The upload may take the local files away.
        entries = [manifest_entry(file, url, self._change.columns, self._metadata) for url, file in located.items()]
        self._backend.upload({url: file.local for url, file in located.items()})
        self.uploads += located
        return entries

    def _clean_up(self, table: PyIcebergTable, state: State, may_delete: Callable[[str], bool]) -> None:
        """Removes old snapshots and their files. The commit is complete without this."""
        try:
            if state.is_current_state and (expired := expired_snapshots(table.metadata, KEPT_SECONDS)):
                table = self._backend.commit(table, snapshot_removal(expired))
                self._on_commit(table)
            with self._backend.errors("delete files of"):
                delete_files(table, [path for writer in self._writers for path in writer.unlisted])
                delete_unused_files(table, self._base.metadata.snapshots, may_delete)
        except StorageError as error:
            if not error.retriable:
                hint = (
                    "expire its snapshots with another program; the table property `gc.enabled=false` ends this warning"
                )
                warn(f"replaced files stay in the table's location: {error.message}", hint=hint)


def _check_writable(name: str, table: PyIcebergTable) -> None:
    if table.format_version > FORMAT_VERSION_MAX:
        raise unsupported_error(name, f"pyiceberg cannot write version {table.format_version} of the format")
    if unknown := [each for each in table.spec().fields if isinstance(each.transform, transforms.UnknownTransform)]:
        raise unsupported_error(name, f"pyiceberg cannot compute its partition field `{unknown[0].name}`")
