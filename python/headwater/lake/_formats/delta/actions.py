"""The JSON objects in the log of a Delta table, with the names that they have in Delta's protocol."""

from __future__ import annotations

from typing import Any, TypedDict

# One line of an entry, such as `{"add": {…}}`, or its content. Other programs write kinds that are unknown here.
Action = dict[str, Any]


class Protocol(TypedDict, total=False):
    minReaderVersion: int
    minWriterVersion: int
    readerFeatures: list[str]
    writerFeatures: list[str]


class Metadata(TypedDict, total=False):
    id: str
    name: str | None
    description: str | None
    createdTime: int | None
    format: dict[str, Any]
    schemaString: str
    partitionColumns: list[str]
    configuration: dict[str, str]
