"""The data files of a table, and where their bytes are."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path
from typing import IO, Any, NamedTuple

from headwater.lake._state.partitioning import Folder


class Place(NamedTuple):
    """The partition of the table that a file belongs to. Only files of the same place can be merged.

    The two parts differ because the owner of an Iceberg or Delta table can partition it by more than `partition_by`.
    """

    # The exact value for each level of `partition_by`. With None, the file has the column, or it is null.
    folder: Folder = ()
    # The values that Iceberg or Delta records for the file. Only that format interprets them.
    partition: tuple[Any, ...] = ()


class Restriction(NamedTuple):
    """Why the export must not replace a file that another program has written or changed, or cannot read it."""

    reason: str
    prevents_reading: bool = False


@dataclass(frozen=True)
class DataFile:
    """A file that a table lists. Only its storage interprets `path`."""

    path: str
    place: Place
    rows: int
    size: int
    # The position of its first row among the rows of its folder; 0 in a table without `order_id`.
    first_row: int = field(default=0, compare=False)
    restriction: Restriction | None = field(default=None, compare=False)

    @property
    def folder(self) -> Folder:
        return self.place.folder

    @property
    def positions(self) -> range:
        return range(self.first_row, self.first_row + self.rows)


@dataclass(frozen=True)
class NewFile:
    """A finished and synced local file. It has new records, or rows of the files that it `replaces`.

    Several files replace the same ones if the table's partitioning has changed.
    """

    local: Path
    place: Place
    rows: int
    size: int
    replaces: Sequence[DataFile] = ()

    @property
    def folder(self) -> Folder:
        return self.place.folder


def replaced_files(files: Iterable[NewFile]) -> list[DataFile]:
    return list(dict.fromkeys(chain.from_iterable(file.replaces for file in files)))


class Storage(ABC):
    """Where the data files of a table are. Only the storage interprets its paths."""

    @abstractmethod
    def open(self, file: DataFile) -> IO[bytes]:
        """Opens a file for reading."""

    @abstractmethod
    def local_path(self, file: DataFile) -> Path | None:
        """Returns the file that `open` would open; None if it is not on this machine."""

    def own_paths(self) -> set[str]:
        """Returns the data files that exporters have added, also those that no version lists.

        Empty if the table leaves no files behind, or if another program decides when they may be deleted.
        """
        return set()

    @abstractmethod
    def delete(self, paths: Iterable[str], *, keeping: Iterable[DataFile] = ()) -> None:
        """Deletes the files at these paths, except for those of `keeping`."""

    @abstractmethod
    def possibly_missing(self, files: Sequence[DataFile]) -> list[DataFile]:
        """Returns the files that may be missing, with few requests."""

    def missing(self, files: Sequence[DataFile]) -> list[DataFile]:
        """Returns the files that do not exist. A listing alone could overlook one that a writer is moving."""
        missing = []
        for file in self.possibly_missing(files):
            try:
                self.open(file).close()
            except FileNotFoundError:
                missing.append(file)
        return missing
