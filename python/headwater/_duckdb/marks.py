"""What makes a value unfit for a comparison, and the errors for it. `comparisons` follows these marks."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Sequence
from datetime import date
from enum import Enum
from itertools import combinations
from typing import Any, NamedTuple

from headwater._duckdb.query import Path
from headwater.errors import QueryError


class Kind(Enum):
    # A date or a time without a zone, or a value that is computed from one.
    LOCAL = "local"
    # The same for the current time, or another time with a zone.
    INSTANT = "instant"
    # A column of the record that is only in a star because the statement names it elsewhere.
    ADDED = "added"


class Mark(NamedTuple):
    kind: Kind
    # The column of a table that it comes from.
    name: str = ""
    # The field of a struct that it applies to. A list has the marks of its elements.
    path: Path = ()
    # Describes the value of an added column, if all rows have the same one.
    constant: str | None = None
    # Whether a time has passed through `epoch`, which ignores the zone of the session.
    is_epoch: bool = False


Marks = frozenset[Mark]
NONE: Marks = frozenset()
INSTANT: Marks = frozenset({Mark(Kind.INSTANT)})

CLOCK_NAMES = {"current_timestamp", "current_date", "current_time", "localtimestamp", "localtime"}
_INSTANTS = {
    *("now", "ago", "today", "transaction_timestamp", "get_current_timestamp", "get_current_time", "current_date"),
    *("current_localtime", "current_localtimestamp", "to_timestamp", "make_timestamptz", "uuid_extract_timestamp"),
}
_DIFFERENCES = {"-", "subtract", "age", "date_diff", "datediff", "date_sub", "datesub"}
_CHOICES = {"greatest", "least", "nullif"}
# Functions that pass on the marks of their first argument, and those that pass on all. Others, like `count`, do not.
_OF_FIRST = re.compile(
    r"min|max|first|last|any_value|arbitrary|arg_?(min|max)\w*|(min|max)_by|avg|mean|median|mode|\w*quantile\w*|lag|lead"
    r"|(first|last|nth)_value|list|array_agg|unnest|list_(extract|element|min|max|first|last|sort|filter|distinct)"
)
_OF_ALL = re.compile(
    r"[+*/]|//|add|date_add|date_?trunc|date_?part|time_bucket|strftime|(iso)?year|quarter|month|week\w*|day\w*"
    r"|hour|minute|last_day|round|floor|trunc|if|ifnull|list_value|row|hash|md5|to_json"
)
# The end of a time with an offset or the name of a zone.
_ZONE = re.compile(r":\d\d(\.\d+)?\s*[a-z+-]", re.IGNORECASE)


def union(values: Iterable[Marks]) -> Marks:
    return NONE.union(*values)


def within(name: str, marks: Marks) -> Marks:
    """Returns the marks of a struct that has this field."""
    return frozenset(mark._replace(path=(name, *mark.path)) for mark in marks)


def field(marks: Marks, path: Path) -> Marks:
    """Returns the marks of a field of a struct."""
    return frozenset(mark._replace(path=mark.path[len(path) :]) for mark in marks if mark.path[: len(path)] == path)


def flattened(marks: Marks, fields: Collection[str]) -> Marks:
    """Returns the marks of a value and of these fields in it."""
    return frozenset(mark._replace(path=()) for mark in marks if all(name in fields for name in mark.path))


def of_clock(name: str) -> Marks:
    """Returns the marks of a keyword or a function, if it gives an instant."""
    return INSTANT if name in CLOCK_NAMES or name in _INSTANTS or name == "timestamptz" else NONE


def of_type(name: str, kind: Any) -> Marks:
    """Returns the marks of a column with this type of DuckDB."""
    if kind.id == "struct":
        return union(within(inner.lower(), of_type(f"{name}.{inner}", child)) for inner, child in kind.children)
    if kind.id in ("list", "array", "map"):
        return of_type(name, kind.children[1 if kind.id == "map" else 0][1])
    if kind.id != "date" and not kind.id.startswith("timestamp"):
        return NONE
    return INSTANT if "zone" in kind.id or "tz" in kind.id else frozenset({Mark(Kind.LOCAL, name)})


def of_parameter(name: str, value: object) -> Marks:
    if isinstance(value, list | tuple):
        return union(of_parameter(name, each) for each in value[:1])
    if not (isinstance(value, date) or type(value).__name__ == "datetime64"):
        return NONE
    return INSTANT if getattr(value, "tzinfo", None) else frozenset({Mark(Kind.LOCAL, name)})


def of_text(text: object) -> Marks:
    """Returns the marks of a constant that is cast to a time with a zone."""
    return INSTANT if isinstance(text, str) and _ZONE.search(text) else NONE


def of_call(function: str, arguments: Sequence[Marks]) -> Marks:
    """Returns the marks of the result of a built-in function."""
    if function in _INSTANTS:
        return INSTANT
    if function == "timezone":
        # `AT TIME ZONE` names the zone.
        return INSTANT if _times(arguments[-1], Kind.LOCAL) else NONE
    if function.startswith("epoch"):
        return frozenset(mark._replace(is_epoch=True) for mark in union(arguments))
    if function in ("-", "subtract"):
        # The difference of two times is a duration.
        return NONE if all(arguments) else union(arguments)
    if _OF_FIRST.fullmatch(function):
        return union(arguments[:1])
    return union(arguments) if function in _CHOICES or _OF_ALL.fullmatch(function) else NONE


def compared_in(function: str, arguments: Sequence[Marks]) -> Sequence[Marks]:
    """Returns the values that a built-in function compares with each other."""
    if function == "age" and len(arguments) == 1:
        return [*arguments, INSTANT]
    return arguments if function in _DIFFERENCES | _CHOICES else ()


def ambiguous_time(values: Sequence[Marks]) -> Mark | None:
    """Returns the mark of a time without a zone that is compared with an instant among these values."""
    for pair in combinations(values, 2):
        for one, other in (pair, pair[::-1]):
            if (local := _times(one, Kind.LOCAL)) and _times(other, Kind.INSTANT):
                return min(local, key=lambda mark: mark.name)
    return None


def _times(marks: Marks, kind: Kind) -> list[Mark]:
    return [mark for mark in marks if mark.kind is kind and not mark.path]


def missing_zone(time: Mark, verb: str, local_zone: str) -> QueryError:
    cast = f"; also write `epoch({time.name}::TIMESTAMPTZ)`" if time.is_epoch else ""
    return QueryError(
        f"`{time.name}` has no time zone, but {verb} the current time or another time with a zone",
        hint=f"if it is local time, as from `datetime.now()`, begin the query with `SET TimeZone = '{local_zone}';`, "
        f"and otherwise with its zone, such as 'UTC'{cast}",
    )


def require_no_added(operation: str, columns: Iterable[Marks]) -> None:
    """Raises a `QueryError` if an added column can decide which rows are equal in an operation."""
    deciding: set[str] = set()
    for marks in columns:
        added = {(mark.name, mark.constant) for mark in marks if mark.kind is Kind.ADDED}
        names = [name for name, _ in added]
        deciding.update(name for name, constant in added if constant is None or names.count(name) > 1)
    if deciding:
        listed = ", ".join(sorted(deciding))
        raise QueryError(
            f"`{operation}` would also compare {listed}, because a topic has each column of the record that the "
            "statement names",
            hint=f"select `* EXCLUDE ({listed})` from each topic, or list the columns to compare",
        )
