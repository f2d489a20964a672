"""Finds the table at a location."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, get_args

from headwater._clients.types import Offsets
from headwater._process.extras import require
from headwater._process.platforms import is_litter
from headwater.errors import MisuseError
from headwater.lake._formats.directory import ParquetDirectory
from headwater.lake._state.state import State
from headwater.lake._stores.store import OWN_FOLDER, StorageOptions, Store, store_at
from headwater.lake._tables.table import Format, Table

Location = str | os.PathLike[str]


@dataclass(frozen=True)
class TableDescription:
    """What a table holds. `end_offsets` has the next offset of each partition, and `size` is in bytes."""

    topic: str
    format: Format
    end_offsets: Offsets
    records: int
    files: int
    size: int
    columns: list[str]


def describe_table(
    table: Location, *, catalog: Any = None, storage_options: Mapping[str, Any] | None = None
) -> TableDescription | None:
    """Returns what a table holds, or None if it does not exist. Needs no broker.

    Args:
        table, catalog, storage_options: as `to`, `catalog` and `storage_options` of `Exporter`.
    """
    opened = open_table(table, None, catalog, storage_options)
    if (state := opened.state) is None:
        return None
    files = opened.files()
    totals = sum(file.rows for file in files), len(files), sum(file.size for file in files)
    return TableDescription(state.topic, opened.format, state.position.checkpoint, *totals, opened.column_names())


def open_existing(location: Location, catalog: Any, storage_options: StorageOptions = None) -> tuple[Table, State]:
    table = open_table(location, None, catalog, storage_options)
    if table.state is None:
        raise MisuseError(f"there is no table at `{table.name}`", hint="`headwater.export` creates it")
    return table, table.state


def open_table(
    location: Location, format: Format | None, catalog: Any, storage_options: StorageOptions = None
) -> Table:
    """Returns the loaded table, which may not exist yet."""
    name = os.fspath(location)
    if format not in (None, *get_args(Format)):
        *first, last = (f"`{each}`" for each in get_args(Format))
        raise MisuseError(f"`format` expects {', '.join(first)} or {last}, got {format!r}", arguments={"format": None})
    if catalog is not None and (format not in (None, "iceberg") or "." not in name or "/" in name):
        # A URL may contain credentials.
        shown = "a URL" if "://" in name else f"`{name}`"
        raise MisuseError(f"a catalog needs the format iceberg and a name like `NAMESPACE.TABLE`, got {shown}")
    if catalog is None:
        table = _in_store(store_at(name, storage_options), format, storage_options)
    else:
        table = _iceberg(name, catalog, storage_options)
    table.refresh()
    return table


def _in_store(store: Store, format: Format | None, storage_options: StorageOptions) -> Table:
    # List the files before reading the format, because an exporter that creates the table writes the format first.
    others = sorted(name for name in store.names("") if name != OWN_FOLDER and not is_litter(name))
    # Another program may have created an empty Delta table.
    found = store.format() or ("delta" if "_delta_log" in others else None)
    if others and not found:
        raise MisuseError(
            f"`{store.location}` contains `{others[0]}`", hint="choose a new or empty directory for the table"
        )
    if found and format and found != format:
        raise MisuseError(f"the table `{store.location}` has the format {found}, not {format}")
    match found or format:
        case "delta":
            require("pyarrow", "delta")
            from headwater.lake._formats.delta import DeltaTable

            return DeltaTable(store)
        case "iceberg":
            return _iceberg(store.location, store, storage_options)
        case _:
            return ParquetDirectory(store)


def _iceberg(name: str, catalog: Any, storage_options: StorageOptions) -> Table:
    require("pyarrow", "iceberg")
    require("pyiceberg", "iceberg")
    from headwater.lake._formats.iceberg import IcebergTable

    return IcebergTable(name, catalog, storage_options)
