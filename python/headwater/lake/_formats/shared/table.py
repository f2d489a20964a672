"""The base of the tables that other programs also write to. It protects the values that those have added."""

from __future__ import annotations

from abc import abstractmethod
from contextlib import suppress

import pyarrow as pa
import pyarrow.parquet as pq

from headwater.lake._formats.shared.nested_types import leaves
from headwater.lake._formats.shared.schema import SharedSchema, table_schema
from headwater.lake._messages import listed
from headwater.lake._tables.files import DataFile, Storage
from headwater.lake._tables.table import Table


class SharedTable(Table):
    _foreign: _ForeignValues | None = None

    @property
    @abstractmethod
    def schema(self) -> SharedSchema: ...

    def why_not_replaceable(self, file: DataFile) -> str | None:
        if file.restriction:
            return file.restriction.reason
        if not (self._foreign and self._foreign.applies_to(self.schema)):
            self._foreign = _ForeignValues(self.schema)
        columns = self._foreign.columns_in(file, self.storage)
        return f"it has values in `{columns}`, a column that another program has added or changed" if columns else None


class _ForeignValues:
    """Finds the fields whose values a copy of a file would lose or misplace, because the export reads files by name."""

    def __init__(self, schema: SharedSchema) -> None:
        assert schema.state is not None
        self._state = schema.state
        self._columns = schema.columns
        # The results by the path of the file. Each one takes a read of its footer.
        self._known: dict[str, str] = {}

    def applies_to(self, schema: SharedSchema) -> bool:
        has_same_fields = schema.state is not None and schema.state.columns == self._state.columns
        return has_same_fields and schema.columns.equals(self._columns, check_metadata=True)

    def columns_in(self, file: DataFile, storage: Storage) -> str:
        if file.path not in self._known:
            # The reader of the rows reports a missing or damaged file.
            with suppress(FileNotFoundError, pa.ArrowInvalid), storage.open(file) as source:
                self._known[file.path] = self._search(pq.read_metadata(source))
        return self._known.get(file.path, "")

    def _search(self, footer: pq.FileMetaData) -> str:
        exported = {path for path, _ in leaves(pa.struct(table_schema(self._state)))}
        ids = dict(leaves(pa.struct(self._columns)))
        added = self._state.partitioning.added_columns
        by_id = {id: path for path, id in ids.items() if id}
        found = []
        for index, (path, id) in enumerate(leaves(pa.struct(footer.schema.to_arrow_schema()))):
            # Iceberg finds a field by its id, and Delta by its path.
            by_path = path if path in ids else None
            in_table = by_id.get(id) if id and by_id else by_path
            # A copy is exact if the table and the export take this column of the file for the same field, or for none.
            expected = path if path in exported else None
            if in_table == expected or (in_table is None and path[0] in added):
                continue
            chunks = (footer.row_group(group).column(index) for group in range(footer.num_row_groups))
            if not all(chunk.is_stats_set and chunk.statistics.null_count == chunk.num_values for chunk in chunks):
                found.append(".".join(in_table or path))
        return listed(found)
