"""Files below a local directory or an S3 prefix. Every write is atomic, and durable when it returns."""

from __future__ import annotations

import errno
import fcntl
import os
import shutil
import tempfile
import uuid
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import IO

from headwater._durable import sync
from headwater._extras import require
from headwater.errors import MisuseError, StorageError
from headwater.lake._table import ConflictError

# Readers of all three formats skip a folder whose name starts with an underscore.
OWN_FOLDER = "_headwater"
# Names the format of the table; empty for Parquet, because Polars only skips empty files.
# `headwater export` looks for it too.
FORMAT_FILE = f"{OWN_FOLDER}/format"


class Store(ABC):
    """Paths are relative to `location`, with slashes."""

    location: str
    scratch: Path | None = None
    _is_claimed = False

    @abstractmethod
    def open(self, path: str) -> IO[bytes]:
        """Opens a file for reading, or raises `FileNotFoundError`."""

    @abstractmethod
    def names(self, folder: str, prefix: str = "") -> list[str]:
        """Returns the files and folders in `folder` whose names start with `prefix`."""

    @abstractmethod
    def write(self, path: str, content: bytes) -> None:
        """Creates or replaces a file."""

    @abstractmethod
    def write_if(self, path: str, content: bytes, expected: bytes | None) -> None:
        """Writes a file that has the `expected` content (None: is absent), or raises `ConflictError`."""

    @abstractmethod
    def upload(self, local: Path, path: str) -> None:
        """Stores a local file that has been synced. The local file may be gone afterwards."""

    @abstractmethod
    def move(self, source: str, path: str) -> None:
        """Moves a file, unless it is gone."""

    @abstractmethod
    def delete(self, path: str) -> None:
        """Deletes a file, unless it is gone."""

    def locked(self, folder: str) -> AbstractContextManager[object]:
        """Excludes other writers, where the store has locks. Needed to replace a file of `folder` with `write_if`."""
        return nullcontext()

    def read(self, path: str) -> bytes | None:
        with suppress(FileNotFoundError), self.open(path) as file:
            return file.read()
        return None

    def format(self) -> str | None:
        content = self.read(FORMAT_FILE)
        return None if content is None else content.decode() or "parquet"

    def claim(self, format: str) -> None:
        """Reserves the location for one format, and checks that the store rejects conflicting writes."""
        if self._is_claimed:
            return
        content = b"" if format == "parquet" else format.encode()
        with suppress(ConflictError):
            self.write_if(FORMAT_FILE, content, None)
        if self.read(FORMAT_FILE) != content:
            raise MisuseError(f"`{self.location}` holds a table of another format than {format}")
        for wrong in (None, b"another content"):
            with suppress(ConflictError):
                self.write_if(FORMAT_FILE, content, wrong)
                raise StorageError(
                    f"the server of `{self.location}` ignores conditional writes, so records could be exported twice; "
                    "upgrade it, or use an Iceberg catalog"
                )
        self._is_claimed = True


def store_at(location: str) -> Store:
    if location.startswith("s3://"):
        return S3Store(location)
    path = location.removeprefix("file://")
    if "://" in path or not path:
        raise MisuseError(f"expected a local directory or `s3://BUCKET/PREFIX`, got `{location}`")
    return LocalStore(Path(path).resolve())


def make_directory(path: Path) -> None:
    """Creates a directory and its parents durably."""
    if not path.is_dir():
        make_directory(path.parent)
        path.mkdir(exist_ok=True)
        sync(path.parent)


@contextmanager
def locked_directory(directory: Path, flags: int = 0) -> Iterator[None]:
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | flags)
        try:
            yield
        finally:
            # A forked child would otherwise keep the lock.
            fcntl.flock(descriptor, fcntl.LOCK_UN)
    finally:
        os.close(descriptor)


def remove_unfinished(parent: Path) -> None:
    """Removes the scratch directories of killed processes, which hold no lock."""
    for other in parent.glob("headwater-unfinished-*"):
        with suppress(OSError), locked_directory(other, fcntl.LOCK_NB):
            shutil.rmtree(other)


@contextmanager
def scratch_directory(parent: Path | None) -> Iterator[Path]:
    """Yields a directory for unfinished files, and removes those of killed processes."""
    parent = parent or Path(tempfile.gettempdir())
    make_directory(parent)
    remove_unfinished(parent)
    path = Path(tempfile.mkdtemp(prefix="headwater-new-", dir=parent))
    with locked_directory(path):
        path = path.rename(parent / f"headwater-unfinished-{uuid.uuid4().hex}")
        try:
            yield path
        finally:
            shutil.rmtree(path, ignore_errors=True)


class LocalStore(Store):
    def __init__(self, root: Path) -> None:
        self.root = root
        self.location = str(root)
        self.scratch = root / OWN_FOLDER

    def beside(self, purpose: str) -> Path:
        """Returns a hidden path next to the table. Inside it, readers of `**/*.parquet` would find the files."""
        return self.root.with_name(f".{self.root.name}.headwater-{purpose}")

    def open(self, path: str) -> IO[bytes]:
        return (self.root / path).open("rb")

    def names(self, folder: str, prefix: str = "") -> list[str]:
        with suppress(FileNotFoundError), os.scandir(self.root / folder) as entries:
            return [entry.name for entry in entries if entry.name.startswith(prefix)]
        return []

    @contextmanager
    def _temporary(self, content: bytes) -> Iterator[Path]:
        with scratch_directory(self.scratch) as directory:
            (directory / "file").write_bytes(content)
            sync(directory / "file")
            yield directory / "file"

    def write(self, path: str, content: bytes) -> None:
        with self._temporary(content) as temporary:
            self.upload(temporary, path)

    def write_if(self, path: str, content: bytes, expected: bytes | None) -> None:
        if self.read(path) != expected:
            raise ConflictError
        if expected is not None:
            self.write(path, content)
            return
        target = self.root / path
        make_directory(target.parent)
        with self._temporary(content) as temporary:
            try:
                os.link(temporary, target)
            except FileExistsError:
                raise ConflictError from None
        sync(target.parent)

    def upload(self, local: Path, path: str) -> None:
        target = self.root / path
        make_directory(target.parent)
        local.replace(target)
        sync(target.parent)

    def move(self, source: str, path: str) -> None:
        with suppress(FileNotFoundError):
            self.upload(self.root / source, path)

    def delete(self, path: str) -> None:
        with suppress(FileNotFoundError):
            (self.root / path).unlink()
            sync((self.root / path).parent)

    @contextmanager
    def locked(self, folder: str) -> Iterator[None]:
        with locked_directory(self.root / OWN_FOLDER):
            # The last holder may have been killed between a rename and its sync.
            sync(self.root / OWN_FOLDER)
            sync(self.root / folder)
            yield


class S3Store(Store):
    """Takes the endpoint, the region and the credentials from the usual variables and files of AWS."""

    def __init__(self, location: str) -> None:
        self.location = location.rstrip("/")
        self._bucket, _, self._prefix = f"{self.location}/".removeprefix("s3://").partition("/")
        boto3 = require("boto3", "s3")
        with self._errors(""):
            self._client = boto3.Session().client("s3")
        self.endpoint: str = self._client.meta.endpoint_url
        self.region: str = self._client.meta.region_name

    def _object(self, path: str) -> dict[str, str]:
        return {"Bucket": self._bucket, "Key": self._prefix + path}

    @contextmanager
    def _errors(self, path: str) -> Iterator[None]:
        errors, url = require("botocore.exceptions", "s3"), f"{self.location}/{path}"
        try:
            yield
        except errors.ClientError as error:
            code, status = error.response["Error"].get("Code"), error.response["ResponseMetadata"]["HTTPStatusCode"]
            if code == "NoSuchKey":
                raise FileNotFoundError(errno.ENOENT, "no such object", url) from None
            if status in (409, 412):
                raise ConflictError from None
            raise StorageError(f"cannot access `{url}`: {error}", retriable=status in (500, 502, 503, 504)) from None
        except errors.BotoCoreError as error:
            is_outage = isinstance(error, errors.ConnectionError | errors.HTTPClientError)
            hint = "check AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            raise StorageError(f"cannot access `{url}`: {error}; {hint}", retriable=is_outage) from None

    def open(self, path: str) -> IO[bytes]:
        with self._errors(path), tempfile.TemporaryFile() as copy:
            shutil.copyfileobj(self._client.get_object(**self._object(path))["Body"], copy)
            copy.flush()
            os.lseek(copy.fileno(), 0, os.SEEK_SET)
            return os.fdopen(os.dup(copy.fileno()), "rb")

    def names(self, folder: str, prefix: str = "") -> list[str]:
        parent, keys = self._prefix + (folder and f"{folder}/"), []
        with self._errors(folder):
            pages = self._client.get_paginator("list_objects_v2")
            for page in pages.paginate(Bucket=self._bucket, Prefix=parent + prefix, Delimiter="/"):
                keys += [entry["Key"] for entry in page.get("Contents", ())]
                keys += [entry["Prefix"] for entry in page.get("CommonPrefixes", ())]
        return [key.removeprefix(parent).rstrip("/") for key in keys if key != parent]

    def write(self, path: str, content: bytes) -> None:
        with self._errors(path):
            self._client.put_object(**self._object(path), Body=content)

    def write_if(self, path: str, content: bytes, expected: bytes | None) -> None:
        with self._errors(path):
            condition = {"IfNoneMatch": "*"}
            if expected is not None:
                found = self._client.get_object(**self._object(path))
                # The server decides in both cases, so that `claim` notices if it does not.
                condition = {"IfMatch": found["ETag"] if found["Body"].read() == expected else f'"{"0" * 32}"'}
            self._client.put_object(**self._object(path), Body=content, **condition)

    def upload(self, local: Path, path: str) -> None:
        with self._errors(path), local.open("rb") as file:
            self._client.put_object(**self._object(path), Body=file)

    def move(self, source: str, path: str) -> None:
        with suppress(FileNotFoundError), self._errors(path):
            self._client.copy_object(**self._object(path), CopySource=self._object(source))
        self.delete(source)

    def delete(self, path: str) -> None:
        with self._errors(path):
            self._client.delete_object(**self._object(path))
