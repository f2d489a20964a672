"""The fields that a table drops or hashes. The package `_rules` applies this to rows."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from headwater._headwater import TableColumns
from headwater.errors import MisuseError
from headwater.lake._state.document import Document, JsonObject

SECRET_VARIABLE = "HEADWATER_HASH_SECRET"


@dataclass(frozen=True)
class Rules:
    """Each field is a path with dots, in which a list stands for its elements."""

    dropped: frozenset[str] = frozenset()
    hashed: frozenset[str] = frozenset()
    # What the table stores, although it may be a copy of one of those; see `_rules`.
    kept: frozenset[str] = frozenset()
    # Identifies the secret of the hashes.
    fingerprint: str | None = None

    def __bool__(self) -> bool:
        return bool(self.dropped or self.hashed)

    @property
    def paths(self) -> frozenset[str]:
        return self.dropped | self.hashed

    def drops(self, path: str) -> bool:
        return any(covers(rule, path) for rule in self.dropped)

    def hashes(self, path: str) -> bool:
        return any(covers(rule, path) for rule in self.hashed) and not self.drops(path)

    def keeps(self, path: str) -> bool:
        return any(covers(rule, path) for rule in self.kept)

    def removes(self, path: str) -> bool:
        """Returns whether this field is dropped or hashed."""
        return any(covers(rule, path) for rule in self.paths)

    def removes_part_of(self, path: str) -> bool:
        """Returns whether this field, or one inside it, is dropped or hashed."""
        return any(covers(path, rule) for rule in self.paths)

    def applies_to(self, path: str) -> bool:
        """Returns whether a rule applies to this field, or removes one inside it."""
        return self.removes(path) or self.keeps(path) or self.removes_part_of(path)

    def with_more(self, given: Rules) -> Rules:
        """Returns both. A table never loses a rule, because a forgotten option must not reveal a field."""
        if self.fingerprint and given.fingerprint not in (None, self.fingerprint):
            raise other_secret_error()
        fingerprint = self.fingerprint or given.fingerprint
        return Rules(self.dropped | given.dropped, self.hashed | given.hashed, self.kept | given.kept, fingerprint)

    def to_json(self) -> JsonObject:
        stored: JsonObject = {
            "drop": sorted(self.dropped),
            "hash": sorted(self.hashed),
            "fingerprint": self.fingerprint,
        }
        return stored | ({"keep": sorted(self.kept)} if self.kept else {})

    @staticmethod
    def from_json(stored: Document) -> Rules:
        return Rules(
            dropped=frozenset(stored.array("drop", str)),
            hashed=frozenset(stored.array("hash", str)),
            kept=frozenset(stored.array("keep", str) if "keep" in stored.fields else ()),
            fingerprint=stored.optional("fingerprint", str),
        )


def covers(rule: str, path: str) -> bool:
    """Returns whether a rule names a field, or one that has it inside."""
    return path == rule or path.startswith(f"{rule}.")


def field_names(columns: TableColumns) -> Iterator[tuple[tuple[str, ...], str]]:
    """Yields the path and the type of the fields of all levels. The elements of a list or a map have its path."""
    types = columns.types()

    def is_named(path: tuple[str, ...]) -> bool:
        return types.get(path[:-1]) not in ("array", "map") and types.get(path[:-2]) != "map"

    for path, type in types.items():
        yield tuple(name for at, name in enumerate(path, 1) if is_named(path[:at])), type


def field_paths(columns: TableColumns, of_types: Sequence[str] | None = None) -> set[str]:
    """Returns the fields of all levels as rules name them."""
    return {".".join(names) for names, type in field_names(columns) if of_types is None or type in of_types}


def filtered_field(path: Sequence[str]) -> list[str]:
    """Returns the field that a path in a filter names, without the positions in lists. Empty for the whole value."""
    names = path[path[0] in ("__value", "$") :]
    return [name for at, name in enumerate(names) if not (at and name.isdecimal())]


def other_secret_error() -> MisuseError:
    return MisuseError(
        f"the table was hashed with another secret than that in `{SECRET_VARIABLE}`",
        hint="use the secret of its first export, or export to a new table",
    )
