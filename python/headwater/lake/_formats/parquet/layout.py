"""The folders and the columns of the files in a Parquet directory, chosen so that other readers get the right types.

With `partition_by`, each level is a folder, and the files lack its column. The manifest has their exact values. Other
readers guess the type from all names, so beside folders such as `zip=01234`, there is `zip=_` with a file without rows.

A table without levels has the single folder `topic=NAME`, so that a merge can exchange a whole folder atomically. In a
decoded table, `topic` may be a field, so the folder is `record_topic=NAME`.
"""

from __future__ import annotations

from dataclasses import replace

from headwater._headwater import TableColumns
from headwater.lake._formats.errors import unsupported_error
from headwater.lake._state.partitioning import Folder, folder_name, free_folder_column
from headwater.lake._state.state import State
from headwater.lake._tables.table import TableSchema


class DirectorySchema(TableSchema):
    def with_names_and_partitioning(self, state: State) -> State:
        if self.state:
            return state
        # DuckDB and Spark read the folders of a boolean as text. So these get a copy, and the files keep the field.
        types = state.fields.types()
        levels = list(state.partitioning.levels)
        for index, level in enumerate(levels):
            if types.get((level.source,)) == "boolean" and not level.added_column:
                column = free_folder_column(f"{level.source}_folder", state.all_columns.names)
                levels[index] = replace(level, added_column=column)
        return replace(state, partitioning=replace(state.partitioning, levels=tuple(levels)))


def folder_path(state: State, folder: Folder) -> str:
    """Returns the path of a folder, with a final slash."""
    return state.folder_path(folder) or f"{folder_name(state.partitioning.topic_column, state.topic)}/"


def file_columns(table_name: str, state: State) -> TableColumns:
    # pyarrow rejects a column that is both in a file and in the name of its folder.
    columns = state.columns.without(state.folder_columns or [state.partitioning.topic_column])
    if not columns.names:
        raise unsupported_error(table_name, "its files need a column besides those of its folders")
    if not state.partitioning.levels:
        return columns
    return columns.with_metadata({"pandas": columns.pandas_types(state.all_columns.without(columns.names))})
