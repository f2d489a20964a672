"""How pyiceberg accesses files: buckets through `BucketStore`, and local writes with a sync.

pyiceberg's own clients would each find an endpoint, a CA and credentials by their own rules. They are only used if a
catalog has settings for its storage that `FROM_CATALOG` lacks, such as a signer.
"""

from __future__ import annotations

import io
import re
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from pyarrow.fs import FileSelector
from pyiceberg.io import PY_IO_IMPL, FileIO, InputFile, OutputFile, load_file_io
from pyiceberg.io.pyarrow import PyArrowFile, PyArrowFileIO

from headwater._headwater import is_bucket_url
from headwater.errors import StorageError
from headwater.lake._stores.bucket import BucketStore
from headwater.lake._stores.disk import make_directory, sync
from headwater.lake._stores.scratch import scratch_directory
from headwater.lake._stores.store import StorageOptions

# The property of a `TableFileIO` that holds its `Buckets`.
BUCKETS = "headwater.buckets"
# The storage options for the properties of a catalog. Later entries take precedence.
FROM_CATALOG = {
    "glue.region": "aws_default_region",
    "s3.endpoint": "aws_endpoint_url",
    "s3.path-style-access": None,
    "client.region": "aws_region",
    "client.access-key-id": "aws_access_key_id",
    "client.secret-access-key": "aws_secret_access_key",
    "client.session-token": "aws_session_token",
    "s3.region": "aws_region",
    "s3.access-key-id": "aws_access_key_id",
    "s3.secret-access-key": "aws_secret_access_key",
    "s3.session-token": "aws_session_token",
}


class Buckets:
    """Opens the buckets of one table, and keeps their connections and credentials from one commit to the next."""

    def __init__(self, storage_options: StorageOptions, home: BucketStore | None = None) -> None:
        self._given = storage_options
        self._home = home
        self._open: dict[str, tuple[StorageOptions, BucketStore]] = {}

    def find(self, url: str, properties: Mapping[str, Any]) -> tuple[BucketStore, str] | None:
        """Returns the store of a file and its path there; None if only pyiceberg understands the properties."""
        if self._home and url.startswith(f"{self._home.location}/"):
            return self._home, url.removeprefix(f"{self._home.location}/")
        scheme, _, authority, path = url.split("/", 3)
        if scheme.startswith("s3"):
            scopes = "s3|client"
        elif scheme.startswith("g"):
            scopes = "gcs"
        else:
            scopes = "adls"
        if not self._given and any(re.match(rf"({scopes})\.", name) for name in properties.keys() - FROM_CATALOG):
            return None
        own = {option: properties[name] for name, option in FROM_CATALOG.items() if option and name in properties}
        root = f"{scheme}//{authority}"
        options = self._given or own
        if root not in self._open or self._open[root][0] != options:
            self._open[root] = options, BucketStore(root, options)
        return self._open[root][1], path

    def properties(self) -> dict[str, Any]:
        """Returns the properties with which pyiceberg creates a `TableFileIO` for these buckets."""
        return {PY_IO_IMPL: f"{__name__}.{TableFileIO.__name__}", BUCKETS: self}


def with_own_files(properties: dict[str, Any], storage_options: StorageOptions) -> dict[str, Any]:
    """Returns the properties of a catalog with `TableFileIO`, unless the user has chosen a client for its buckets."""
    is_local = properties.get("warehouse", "").startswith(("file:", "/", "."))
    if PY_IO_IMPL in properties and not (is_local or storage_options):
        return properties
    return properties | Buckets(storage_options).properties()


def local_path(location: str) -> Path | None:
    path = Path(re.sub("^file:(//)?", "", location))
    return path if path.is_absolute() else None


def list_locations(client: FileIO, folder: str) -> list[str]:
    """Returns the files at any depth below a folder, which pyiceberg's interface cannot do."""
    if isinstance(client, TableFileIO):
        if (found := client._object(folder)) is not None:
            return [folder + path.removeprefix(found.path) for path in found.store.paths(found.path)]
        client = client._default_io(folder)
    # This import is slow, and only a purge needs it.
    from pyiceberg.io.fsspec import FsspecFileIO

    if isinstance(client, FsspecFileIO):
        system = client.new_input(folder)._fs
        system.invalidate_cache()
        return [folder + path.removeprefix(system._strip_protocol(folder)) for path in system.find(folder)]
    if not isinstance(client, PyArrowFileIO):
        raise StorageError(f"pyiceberg's `{type(client).__name__}` cannot list `{folder}`")
    scheme, host, root = client.parse_location(folder, client.properties)
    files = client.fs_by_scheme(scheme, host)
    entries = files.get_file_info(FileSelector(root, allow_not_found=True, recursive=True))
    # The paths of the entries begin with a normal form of `root`.
    start = len(files.normalize_path(root))
    return [folder + entry.path[start:] for entry in entries if entry.is_file]


class TableFileIO(PyArrowFileIO):
    def __init__(self, properties: dict[str, Any]) -> None:
        super().__init__(properties)
        self._default_by_scheme: dict[str, FileIO] = {}

    def _object(self, location: str) -> _Object | None:
        if not is_bucket_url(location):
            return None
        found = self.properties[BUCKETS].find(location, self.properties)
        return _Object(location, *found) if found else None

    def _default_io(self, location: str) -> FileIO:
        """Returns the client that pyiceberg itself would use for a location."""
        scheme, _, _ = self.parse_location(location, self.properties)
        if scheme not in self._default_by_scheme:
            properties = {name: value for name, value in self.properties.items() if name not in (PY_IO_IMPL, BUCKETS)}
            client = PyArrowFileIO(properties) if scheme == "file" else load_file_io(properties, location)
            self._default_by_scheme[scheme] = client
        return self._default_by_scheme[scheme]

    def new_input(self, location: str) -> Any:
        found = self._object(location)
        return self._default_io(location).new_input(location) if found is None else found

    def new_output(self, location: str) -> Any:
        found = self._object(location)
        if found is not None:
            return found
        scheme, host, path = self.parse_location(location, self.properties)
        if scheme != "file":
            return self._default_io(location).new_output(location)
        return _SyncedFile(location, path, self.fs_by_scheme(scheme, host))

    def delete(self, location: str | InputFile | OutputFile) -> None:
        url = location if isinstance(location, str) else location.location
        found = self._object(url)
        if found is None:
            self._default_io(url).delete(url)
        else:
            found.store.delete(found.path)


class _Object(InputFile, OutputFile):
    def __init__(self, location: str, store: BucketStore, path: str) -> None:
        super().__init__(location)
        self.store = store
        self.path = path
        self.size: int | None = None

    def __len__(self) -> int:
        return self.store.size(self.path) if self.size is None else self.size

    def exists(self) -> bool:
        with suppress(FileNotFoundError):
            self.store.size(self.path)
            return True
        return False

    def open(self, seekable: bool = True) -> Any:
        return self.store.open(self.path)

    def create(self, overwrite: bool = False) -> Any:
        """Needs no check for an existing object, because each name has a random part."""
        return _Upload(self)

    def to_input_file(self) -> InputFile:
        return self


class _Upload:
    """Collects the content of an object in a temporary file. Only `close` stores it."""

    def __init__(self, target: _Object) -> None:
        self._target = target
        self._stack = ExitStack()
        self._local = self._stack.enter_context(scratch_directory(None)).new_path()
        self._file = self._stack.enter_context(self._local.open("wb"))
        self.write = self._file.write
        self.tell = self._file.tell

    def close(self) -> None:
        with self._stack:
            if not self._file.closed:
                self._target.size = self._file.tell()
                self._file.close()
                self._target.store.upload({self._target.path: self._local})

    def __enter__(self) -> _Upload:
        return self

    def __exit__(self, error: object, *_: object) -> None:
        if error:
            self._stack.close()
        else:
            self.close()


class _SyncedWriter(io.BufferedWriter):
    def close(self) -> None:
        if not self.closed:
            super().close()
            sync(Path(self.name))
            sync(Path(self.name).parent)


class _SyncedFile(PyArrowFile):
    """Is synced when it is closed, so that a commit never names a file that a power failure can lose."""

    def __init__(self, location: str, path: str, file_system: Any) -> None:
        super().__init__(location, path, file_system)
        self._local = Path(path)

    def create(self, overwrite: bool = False) -> Any:
        make_directory(self._local.parent)
        return _SyncedWriter(io.FileIO(self._local, "w" if overwrite else "x"))
