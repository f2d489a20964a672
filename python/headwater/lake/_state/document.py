"""Reads stored JSON and checks its types, so that damage is reported with the name of the field."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, TypeVar

from headwater.errors import HeadwaterError, StorageError

_T = TypeVar("_T")

JsonObject = dict[str, Any]


def to_text(fields: JsonObject) -> str:
    """Returns compact JSON. The keys keep their order, because in a schema that is the order of the columns."""
    return json.dumps(fields, separators=(",", ":"))


class Document:
    """A stored JSON object. Each method raises a `StorageError` if its field is missing or has another type."""

    def __init__(self, fields: object, path: str) -> None:
        if not isinstance(fields, dict):
            raise _damaged(path)
        self.fields: JsonObject = fields
        self._path = path

    @staticmethod
    def parse(text: str, path: str) -> Document:
        try:
            return Document(json.loads(text), path)
        except ValueError:
            raise _damaged(path) from None

    def with_fields(self, fields: JsonObject) -> Document:
        return Document(fields, self._path)

    def invalid(self, name: str) -> StorageError:
        return _damaged(f"{self._path}.{name}")

    def is_null(self, name: str) -> bool:
        if name not in self.fields:
            raise self.invalid(name)
        return self.fields[name] is None

    def value(self, name: str, kind: type[_T]) -> _T:
        return self._checked(name, self.fields.get(name), kind)

    def optional(self, name: str, kind: type[_T]) -> _T | None:
        return None if self.is_null(name) else self.value(name, kind)

    def added(self, name: str, kind: type[_T]) -> _T | None:
        """Returns a field that was added to the format later, and so may be absent."""
        return self.optional(name, kind) if name in self.fields else None

    def parsed(self, name: str, parse: Callable[[str], _T]) -> _T:
        """Returns what `parse` makes of a text field, such as the member of an enum."""
        with self.checking(name):
            return parse(self.value(name, str))

    @contextmanager
    def checking(self, name: str) -> Iterator[None]:
        """Reports a field as damaged if the block fails to convert it."""
        try:
            yield
        except (HeadwaterError, ValueError):
            raise self.invalid(name) from None

    def array(self, name: str, kind: type[_T]) -> tuple[_T, ...]:
        return tuple(self._checked(name, item, kind) for item in self.value(name, list))

    def optional_array(self, name: str, kind: type[_T]) -> tuple[_T, ...] | None:
        return None if self.is_null(name) else self.array(name, kind)

    def by_name(self, name: str, kind: type[_T]) -> dict[str, _T]:
        return {key: self._checked(name, item, kind) for key, item in self.value(name, dict).items()}

    def by_partition(self, name: str, kind: type[_T]) -> dict[int, _T]:
        items = self.by_name(name, kind)
        if not all(key.isdecimal() for key in items):
            raise self.invalid(name)
        return {int(key): item for key, item in items.items()}

    def group(self, name: str) -> Document:
        return Document(self.fields.get(name), f"{self._path}.{name}")

    def groups(self, name: str) -> list[Document]:
        return [Document(item, f"{self._path}.{name}") for item in self.value(name, list)]

    def _checked(self, name: str, value: Any, kind: type[_T]) -> _T:
        # For `isinstance`, a boolean would be an integer.
        if type(value) is not kind:
            raise self.invalid(name)
        return value


def _damaged(path: str) -> StorageError:
    return StorageError(
        f"the metadata of the table is damaged: `{path}` is missing or invalid",
        hint="undo the change if another program has edited it, or export to a new table",
    )
