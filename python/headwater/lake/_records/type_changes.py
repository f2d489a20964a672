"""Compares the types of two sets of columns."""

from __future__ import annotations

from headwater._headwater import TableColumns

_TEXT_OR_JSON = ("string", "variant")
_NEITHER_NUMBER_NOR_TIME = (*_TEXT_OR_JSON, "boolean", "binary", "struct", "array", "map")


def changed_types(old: TableColumns, new: TableColumns) -> list[tuple[tuple[str, ...], str, str]]:
    """Returns the path, the old type and the new type of each field whose type differs."""
    after = new.types()
    return [(path, type, after[path]) for path, type in old.types().items() if after.get(path, type) != type]


def with_wider_numbers(old: TableColumns, new: TableColumns) -> list[str]:
    """Returns the columns in which numbers get a type that may not hold all of them."""
    changes = changed_types(old, new)
    return sorted({path[0] for path, type, _ in changes if type.startswith(("long", "double", "decimal"))})


def becoming_text(old: TableColumns, new: TableColumns) -> list[str]:
    """Returns the fields whose numbers or times become text or JSON. A list or a map stands for the fields in it."""
    before = old.types()
    after = new.types()

    def new_type(path: tuple[str, ...]) -> str | None:
        """Follows an old path through the new types, in which a struct may have become text or a map."""
        found: tuple[str, ...] = ()
        for at, name in enumerate(path):
            if after.get(found) in _TEXT_OR_JSON:
                break
            is_key = after.get(found) == "map" and before[path[:at]] == "struct"
            found += ("entries", "value") if is_key else (name,)
        return after.get(found)

    def outermost(path: tuple[str, ...]) -> str:
        """Cuts a path at its first list or map."""
        return next(".".join(path[:end]) for end in range(1, len(path) + 1) if before[path[:end]] != "struct")

    numbers_and_times = [path for path, type in before.items() if type not in _NEITHER_NUMBER_NOR_TIME]
    return sorted({outermost(path) for path in numbers_and_times if new_type(path) in _TEXT_OR_JSON})
