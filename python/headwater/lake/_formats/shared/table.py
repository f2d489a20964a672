"""The base of the tables that other programs also write to. It protects the values that those have added."""

from __future__ import annotations

from contextlib import suppress

import pyarrow as pa
import pyarrow.parquet as pq

from headwater.lake._formats.shared.nested_types import (
    as_struct,
    leaves,
)
from headwater.lake._formats.shared.schema import SharedSchema
from headwater.lake._messages import listed
from headwater.lake._tables.arrow import table_schema
from headwater.lake._tables.table import DataFile, Table


class SharedTable(Table):
    schema: SharedSchema

    def __init__(self, name: str) -> None:
        self.name = name
        self.schema = SharedSchema.of(name)
        # The results of `_foreign_column` for the current columns, by the path of the file.
        self._foreign_columns: dict[str, str | None] = {}

    def _set_schema(self, new: SharedSchema) -> None:
        old = self.schema
        has_same_columns = new.state and old.state and new.state.columns == old.state.columns
        if not (has_same_columns and new.columns.equals(old.columns, check_metadata=True)):
            self._foreign_columns = {}
        self.schema = new

    def why_not_replaceable(self, file: DataFile) -> str | None:
        if file.obstacle:
            return file.obstacle
        if file.path not in self._foreign_columns:
            # The reader of the rows reports a missing or damaged file.
            with suppress(FileNotFoundError, pa.ArrowInvalid), self.storage.open(file) as source:
                self._foreign_columns[file.path] = self._foreign_column(pq.read_metadata(source))
        column = self._foreign_columns.get(file.path)
        return f"it has values in `{column}`, a column that another program has added or changed" if column else None

    def _foreign_column(self, footer: pq.FileMetaData) -> str | None:
        """Returns the fields whose values a copy would lose or misplace, because the export reads files by name."""
        assert self.state is not None
        own = {path for path, _ in leaves(as_struct(table_schema(self.state)))}
        stored = dict(leaves(as_struct(self.schema.columns)))
        added = self.state.partitioning.added_columns
        by_id = {id: path for path, id in stored.items() if id}
        found = []
        for at, (path, id) in enumerate(leaves(as_struct(footer.schema.to_arrow_schema()))):
            # Iceberg finds a field by its id, and Delta by its path.
            by_path = path if path in stored else None
            in_table = by_id.get(id) if id and by_id else by_path
            expected = path if path in own else None
            if in_table == expected or (in_table is None and path[0] in added):
                continue
            chunks = (footer.row_group(group).column(at) for group in range(footer.num_row_groups))
            if not all(chunk.is_stats_set and chunk.statistics.null_count == chunk.num_values for chunk in chunks):
                found.append(".".join(in_table or path))
        return listed(found) or None
