"""Finds the names of the columns among the first rows of a CSV file."""

from __future__ import annotations

import re
from collections.abc import Sequence
from statistics import median_high
from typing import NamedTuple

from headwater._files.options import FileOptions
from headwater.errors import MisuseError

_NUMBER = re.compile(r"[-+]?[.,]?\d[\d.,]*([eE][-+]?\d+)?")
_YEAR = re.compile(r"(1[89]|2[01])\d\d")
_DATE = re.compile(r"\d{4}-\d\d-\d\d|\d\d?[./]\d\d?[./]\d{4}")

# The fields of one row.
Row = Sequence[str]


class Header(NamedTuple):
    """The layout of a file, as `Header` in headwater-arrow has it."""

    names: list[str]
    is_named: list[bool]
    separator: str
    is_spaced: bool
    line: list[str]


def find_header(rows: Sequence[Row], head: str, separator: str, options: FileOptions) -> tuple[Header, int]:
    """Returns the header, and how many of the rows come before the data.

    Some row must have text. `head` is the start of the file, which also has the blank lines.
    """
    if options.columns:
        index = 0
        count = 1 if options.header_line else 0
    else:
        index = 0 if options.header_line else _below_titles(rows)
        count = index + 1
    given = [name.strip() for name in options.columns or rows[index]]
    if not options.columns and not options.header_line and _looks_like_data(given):
        raise MisuseError(
            f"the row `{separator.join(rows[index])[:100]}` looks like data, not like the names of the columns",
            hint="name the columns with `columns`, or give the line that has the names with `header_line`",
            arguments={"columns": None, "header_line": None},
        )
    if not options.delimiter and not options.columns and _has_spaced_columns(rows[index:]):
        raise MisuseError(
            f"cannot tell whether `{given[0][:100]}` is one column, or several with spaces between them",
            hint='choose `delimiter=" "` if single spaces separate the fields, or `delimiter=","` for one column',
            arguments={"delimiter": None},
        )
    is_spaced = any(field.startswith(" ") for field in rows[index][1:])
    if index and not _is_set_apart(head, index, separator) and not _has_numbers(rows[index + 1 :]):
        raise MisuseError(
            f"cannot tell whether `{separator.join(rows[0])[:100]}` is a title, or has the names of the columns",
            hint="give the line that has the names with `header_line`; if there is only one column, also set "
            "`delimiter` to a character that the file does not have",
            arguments={"header_line": None, "delimiter": None},
        )
    line = [name.strip() for name in rows[index]] if count else given
    if all(not name or _NUMBER.fullmatch(name) for name in line):
        line = []
    return Header(_distinct(given), [bool(name) for name in given], separator, is_spaced, line), count


def _below_titles(rows: Sequence[Row]) -> int:
    """Returns the index of the first row that has more than half as many fields with text as a typical row."""
    if all(map(str.strip, rows[0])) and len(rows[0]) == max(map(len, rows)):
        return 0
    counts = [sum(bool(field.strip()) for field in row) for row in rows]
    typical = median_high(filter(None, counts))
    for index, (row, count) in enumerate(zip(rows, counts, strict=True)):
        # pandas and R give the column of the row names no name.
        if count and 2 * (count + (not row[0].strip())) > typical:
            return index
    return 0


def _is_set_apart(head: str, titles: int, separator: str) -> bool:
    """Returns whether the first rows are marked as titles: by an empty row, as comments, or as Excel's `sep=`."""
    lines = head.lstrip("\r\n").splitlines()[: titles + 1]
    return any(not line.replace(separator, "").strip() or line.startswith(("#", "sep=")) for line in lines)


def _has_numbers(rows: Sequence[Row]) -> bool:
    """A row of text is only known to be a header if there are numbers or dates below it."""
    return any(_NUMBER.fullmatch(field.strip()) or _DATE.match(field.strip()) for row in rows for field in row)


def _has_spaced_columns(rows: Sequence[Row]) -> bool:
    """Returns whether all rows are one field with the same number of words, and some words are numbers."""
    if any(len(row) > 1 for row in rows):
        return False
    words = [row[0].split() for row in rows if row and row[0].strip()]
    has_numbers = any(_NUMBER.fullmatch(word) for row in words[1:] for word in row)
    return has_numbers and len(words[0]) > 1 and len(set(map(len, words))) == 1


def _looks_like_data(names: Row) -> bool:
    """Numbers are only taken for names if they are years, or if they count the columns."""
    numbers = [name for name in names if _NUMBER.fullmatch(name)]
    are_years = len(numbers) > 1 and all(map(_YEAR.fullmatch, numbers)) and not _NUMBER.fullmatch(names[0])
    are_positions = len(numbers) > 1 and numbers == list(map(str, range(len(numbers))))
    return bool(_DATE.match(names[0])) or (bool(numbers) and not are_years and not are_positions)


def _distinct(given: Row) -> list[str]:
    names: dict[str, None] = {}
    taken = set(given)
    for position, name in enumerate(given, 1):
        base = chosen = name or f"column{position}"
        number = 1
        while chosen in names or (chosen != name and chosen in taken):
            number += 1
            chosen = f"{base}_{number}"
        names[chosen] = None
    return list(names)
