"""The warning of exports, and the errors that an export handles itself."""

from __future__ import annotations

from headwater.errors import HeadwaterError, StorageError


class ExportWarning(HeadwaterError, RuntimeWarning):
    """A warning with a hint, whose arguments the command line spells as flags."""


class ConflictError(StorageError):
    """Another writer has changed the table."""

    def __init__(self) -> None:
        super().__init__("another writer has changed the table", hint="try again", retriable=True)


class MissingFileError(StorageError):
    """The newest version of the table lists a file that does not exist."""


class FileChangedError(StorageError):
    """An export has merged, rewritten or deleted a file after a scan has listed it."""


class TooManyChangesError(Exception):
    """The changes of a commit need too much memory. Those of the first `records` records would fit."""

    def __init__(self, records: int) -> None:
        self.records = records
