"""Finds the table at a location."""

from __future__ import annotations

import os
from typing import Any, get_args

from headwater._process.extras import require
from headwater._process.platforms import is_litter
from headwater.errors import MisuseError
from headwater.lake._formats.parquet.table import ParquetDirectory
from headwater.lake._state.state import State
from headwater.lake._stores.disk import make_directory
from headwater.lake._stores.store import OWN_FOLDER, StorageOptions, Store
from headwater.lake._stores.urls import store_at
from headwater.lake._tables.table import Format, Table

Location = str | os.PathLike[str]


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
    _check_format(format)
    if catalog is not None and (format not in (None, "iceberg") or "." not in name or "/" in name):
        # A URL may contain credentials.
        shown = "a URL" if "://" in name else f"`{name}`"
        raise MisuseError(f"a catalog needs the format iceberg and a name like `NAMESPACE.TABLE`, got {shown}")
    if catalog is None:
        table = _in_store(store_at(name, storage_options), format, storage_options)
    else:
        _require_iceberg()
        from headwater.lake._formats.iceberg.in_catalog import CatalogBackend
        from headwater.lake._formats.iceberg.table import IcebergTable

        table = IcebergTable(CatalogBackend(name, catalog, storage_options))
    table.refresh()
    return table


def open_lake(
    location: Location, format: Format | None, catalog: Any, storage_options: StorageOptions
) -> tuple[str, Any]:
    """Creates the folder for many tables, or checks their namespace. Returns its absolute location and the catalog."""
    name = os.fspath(location)
    _check_format(format)
    if catalog is None:
        store = store_at(name, storage_options)
        if OWN_FOLDER in store.names(""):
            raise MisuseError(
                f"`{store.location}` is a table, but many topics need a folder for their tables",
                hint="choose its parent, or a new directory",
            )
        if store.root:
            # Create the folder now. A table that created it would remove it after a failure, while another needs it.
            make_directory(store.root)
        return store.location, None
    if format not in (None, "iceberg") or not name or "/" in name:
        raise MisuseError("with many topics, a catalog needs the format iceberg and the name of a namespace")
    _require_iceberg()
    from headwater.lake._formats.iceberg.catalogs import open_catalog

    return name, open_catalog(catalog, storage_options)


def absolute_location(location: Location, catalog: Any, storage_options: StorageOptions) -> str:
    """Returns a text that is the same for all spellings of a location, and in every working directory."""
    if catalog is None:
        return store_at(os.fspath(location), storage_options).location
    return f"{getattr(catalog, 'name', catalog)}/{location}"


def _check_format(format: Format | None) -> None:
    if format not in (None, *get_args(Format)):
        *first, last = (f"`{each}`" for each in get_args(Format))
        raise MisuseError(f"`format` expects {', '.join(first)} or {last}, got {format!r}", arguments={"format": None})


def has_table(store: Store) -> bool:
    """Returns whether a table has been begun at this location. Its export may have failed before a commit."""
    return any(store.names(OWN_FOLDER, name) for name in ("format", "error")) or bool(store.names("", "_delta_log"))


def _in_store(store: Store, format: Format | None, storage_options: StorageOptions) -> Table:
    # List the files before reading the format, because an exporter that creates the table writes the format first.
    others = sorted(name for name in store.names("") if name != OWN_FOLDER and not is_litter(name))
    # Another program may have created an empty Delta table.
    found = store.format() or ("delta" if "_delta_log" in others else None)
    if others and not found:
        raise MisuseError(
            f"`{store.location}` contains `{others[0]}`",
            hint="a table needs its own directory, such as a new one inside this",
        )
    if found and format and found != format:
        raise MisuseError(f"the table `{store.location}` has the format {found}, not {format}")
    match found or format:
        case "delta":
            require("pyarrow", "delta")
            from headwater.lake._formats.delta.table import DeltaTable

            return DeltaTable(store)
        case "iceberg":
            _require_iceberg()
            from headwater.lake._formats.iceberg.in_directory import DirectoryBackend
            from headwater.lake._formats.iceberg.table import IcebergTable

            return IcebergTable(DirectoryBackend(store, storage_options))
        case _:
            return ParquetDirectory(store)


def _require_iceberg() -> None:
    require("pyarrow", "iceberg")
    require("pyiceberg", "iceberg")
