"""The warning of exports, and the errors that an export handles itself."""

from __future__ import annotations

from typing import Any

from headwater._process import user_warnings
from headwater.errors import HeadwaterError, StorageError


class ExportWarning(HeadwaterError, RuntimeWarning):
    """A warning with a hint, whose arguments the command line spells as flags."""


def warn(message: str, **details: Any) -> None:
    user_warnings.warn(ExportWarning(message, **details))


class ConflictError(StorageError):
    """Another writer has changed the table."""

    def __init__(self) -> None:
        super().__init__("another writer has changed the table", hint="try again", retriable=True)


class MissingFileError(StorageError):
    """The newest version of the table lists a file that does not exist."""


class TooManyChangesError(Exception):
    """The changes of a commit need too much memory. Those of the first `records` records would fit."""

    def __init__(self, records: int) -> None:
        self.records = records
