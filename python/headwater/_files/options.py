"""The options for reading files. `Producer.send_file` documents them."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields
from typing import Any, Literal, Self, TypeAlias, get_args

from headwater._arguments.spelling import nearest
from headwater.errors import MisuseError

Paths: TypeAlias = str | os.PathLike[str] | Sequence[str | os.PathLike[str]]
FileFormat: TypeAlias = Literal["csv", "tsv", "jsonl", "json", "parquet", "text"]
ColumnType: TypeAlias = Literal["text", "int", "float", "json"]
DateOrder: TypeAlias = Literal["day-first", "month-first"]


@dataclass(frozen=True, kw_only=True)
class FileOptions:
    """The native classes check the options that are not checked here."""

    format: FileFormat | None = None
    encoding: str | None = None
    delimiter: str | None = None
    header_line: int | None = None
    columns: Sequence[str] | None = None
    types: Mapping[str, ColumnType] | None = None
    decimal: Literal[".", ","] | None = None
    date_order: DateOrder | None = None
    null: str | None = None

    def __post_init__(self) -> None:
        if self.format is not None and self.format not in get_args(FileFormat):
            raise _invalid("format", f"one of {', '.join(get_args(FileFormat))}", self.format)
        try:
            "".encode(self.encoding or "utf-8")
        except (LookupError, TypeError):
            raise _invalid("encoding", "the name of an encoding, such as cp1252", self.encoding) from None
        delimiter = self.delimiter
        if delimiter is not None and (not isinstance(delimiter, str) or len(delimiter) != 1 or delimiter in '"\r\n\0'):
            raise _invalid("delimiter", "the character between fields", delimiter)
        if self.header_line is not None and (type(self.header_line) is not int or self.header_line < 1):
            raise _invalid("header_line", "the number of a line, from 1", self.header_line)
        columns = self.columns
        if columns is not None and (isinstance(columns, str) or not all(isinstance(name, str) for name in columns)):
            raise _invalid("columns", "a list of names", columns)
        types = {} if self.types is None else self.types
        if not isinstance(types, Mapping) or not all(kind in get_args(ColumnType) for kind in types.values()):
            raise _invalid("types", f"one of {', '.join(get_args(ColumnType))} for each name", self.types)

    @classmethod
    def of(cls, given: Mapping[str, Any]) -> Self:
        """Like the constructor, but explains an unknown name."""
        known = [each.name for each in fields(cls)]
        for name in given.keys() - known:
            similar = nearest(name, known)
            hint = f"did you mean `{similar}`?" if similar else f"the options for files are {', '.join(known)}"
            raise MisuseError(f"unknown option `{name}`", hint=hint)
        return cls(**given)

    @property
    def expects_table(self) -> bool:
        """Whether an option is set that only CSV has."""
        return any((self.delimiter, self.header_line, self.columns, self.types, self.decimal))


def _invalid(name: str, expected: str, value: object) -> MisuseError:
    return MisuseError(f"`{name}` expects {expected}, got {value!r}", arguments={name: None})
