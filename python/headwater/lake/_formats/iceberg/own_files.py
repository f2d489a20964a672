"""Finds the files that exports have written to the location of an Iceberg table, also those that no snapshot lists.

A file is ours if its name is signed for this table, and it is exactly where an export would put a file of that name.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from itertools import takewhile
from posixpath import basename

from pyiceberg.serializers import Compressor
from pyiceberg.table import Table as PyIcebergTable

from headwater.errors import StorageError
from headwater.lake._formats.iceberg.files import list_locations, local_path
from headwater.lake._stores.file_names import is_own_data_path, is_own_name, new_name

MANIFEST_SUFFIX = ".avro"
_METADATA_FILE = re.compile(r"/\d+-[0-9a-f-]{36}(\.gz)?\.metadata\.json")


def new_manifest_name(table: PyIcebergTable, prefix: str) -> str:
    """Returns the name for a manifest or a list of manifests. `prefix` has no dash."""
    return f"{prefix}-{new_name(f'{table.metadata.table_uuid}/{prefix}')}{MANIFEST_SUFFIX}"


def own_manifests(table: PyIcebergTable) -> set[str]:
    """Returns our manifests and lists of manifests. They have the folders and the extreme values of rows."""
    provider = table.location_provider()

    def is_own(name: str) -> bool:
        prefix, _, signed = name.removesuffix(MANIFEST_SUFFIX).partition("-")
        return name.endswith(MANIFEST_SUFFIX) and is_own_name(signed, f"{table.metadata.table_uuid}/{prefix}")

    found = list_locations(table.io, provider.metadata_path)
    return {each for each in found if is_own(basename(each)) and provider.new_metadata_location(basename(each)) == each}


def unlisted_metadata_files(table: PyIcebergTable) -> set[str]:
    """Returns the metadata files of a table in a catalog that its history lacks, such as those of failed commits.

    They have the names of fields, which can be email addresses. The catalog names them, so only their content shows
    the table.
    """
    folder = table.location_provider().metadata_path
    listed = {basename(each.metadata_file) for each in table.metadata.metadata_log}

    def is_of_table(location: str) -> bool:
        with suppress(FileNotFoundError), table.io.new_input(location).open() as stream:
            content = Compressor.get_compressor(location).stream_decompressor(stream).read()
            return str(table.metadata.table_uuid).encode() in content
        return False

    found = [each for each in list_locations(table.io, folder) if _METADATA_FILE.fullmatch(each.removeprefix(folder))]
    return {each for each in found if basename(each) not in listed and is_of_table(each)}


def own_data_files(table: PyIcebergTable) -> set[str]:
    """Returns our data files of a table in a catalog."""
    provider = table.location_provider()
    table_id = str(table.metadata.table_uuid)
    folder = f"{provider.data_path}/"
    if not provider.new_data_location("file").startswith(folder):
        raise StorageError(f"the table's location provider puts files outside `{folder}`")

    def is_own(location: str) -> bool:
        # The provider may put a hash before our path, with a slash or a dash.
        relative = location.removeprefix(folder)
        paths = (relative[start.end() :] for start in re.finditer("^|[/-]", relative))
        signed = (path for path in paths if is_own_data_path(table_id, f"data/{path}"))
        return location in map(provider.new_data_location, signed)

    return set(filter(is_own, list_locations(table.io, provider.data_path)))


def delete_empty_folders(locations: Iterable[str]) -> None:
    """Deletes the local folders of deleted files, which are named after values of rows, unless they have others."""
    for parent in {path.parent for path in filter(None, map(local_path, locations))}:
        with suppress(OSError):
            for folder in takewhile(lambda each: "=" in each.name, [parent, *parent.parents]):
                folder.rmdir()
