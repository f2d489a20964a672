"""Splits and rewrites SQL text with DuckDB's tokenizer."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from itertools import pairwise, takewhile
from typing import Any

from headwater._duckdb.query import PLACEHOLDER, RESULT_DATABASE
from headwater._process.extras import require

# The beginning of a token: a name in double quotes, a string, or a word.
_NAME = re.compile(r""""((?:[^"]|"")*)"|'((?:[^']|'')*)'|(\w+)""")
_WORD = re.compile(r"\w+")
_PIVOTS = ("pivot", "pivot_wider")
_AFTER_PIVOT_COLUMNS = ("using", "group", "order", "limit", "offset", ")", ";", "")
_ALL_TABLES = f"""
    SELECT database, schema, name,
        if(column_names = ['{PLACEHOLDER}'], NULL, column_names) AS column_names,
        if(column_names = ['{PLACEHOLDER}'], NULL, column_types) AS column_types,
        temporary
    FROM (SHOW ALL TABLES) WHERE database <> '{RESULT_DATABASE}'
"""


@cache
def _engine() -> Any:
    """Returns DuckDB. Checking its version takes longer than splitting a statement."""
    return require("duckdb", "sql")


def tokens(text: str) -> list[str]:
    """Returns the tokens of a text, each with the spaces and comments that follow it."""
    engine = _engine()
    data = text.encode()
    starts = [start for start, kind in engine.tokenize(text) if kind != engine.token_type.comment]
    return [data[start:end].decode() for start, end in pairwise([*starts, len(data)])]


def keyword(token: str) -> str:
    """Returns the word that a token or a statement begins with, in lower case. Otherwise, its first character."""
    word = _WORD.match(token)
    return (word[0] if word else token[:1]).lower()


def words(text: str) -> list[str]:
    """Returns all parts of a text that could be the name of a topic, also those in quotes."""
    return re.findall(r"[\w.-]+", text)


def names(text: str) -> set[str]:
    """Returns the names that a statement may use, in lower case. A string can have names too, as in `query('…')`."""
    found = set()
    for before, token in pairwise(["", *tokens(text.lower())]):
        # A name after `AS` is defined, and not used.
        if keyword(before) != "as" and (name := _NAME.match(token)):
            in_quotes, string, word = name.groups("")
            found |= {in_quotes.replace('""', '"'), word, *re.findall(r"\w+", string)}
    return found - {""}


def defined_name(statement: str) -> str | None:
    """Returns the name of the view, macro or prepared statement that a statement creates, in lower case."""
    parts = tokens(statement.lower())
    keywords = [keyword(part) for part in parts]
    end = next((at for at, word in enumerate(keywords) if word in ("as", "(")), 0)
    if {"view", "macro", "function", "prepare"}.isdisjoint(keywords[:end]):
        return None
    return min(names(parts[end - 1]), default=None)


def created_table(statement: str) -> str | None:
    """Returns the name in `CREATE TABLE name AS`, in lower case."""
    parts = tokens(statement.lower())
    keywords = [keyword(part) for part in parts]
    end = keywords.index("as") if keywords[:1] == ["create"] and "as" in keywords else 0
    return min(names(parts[end - 1]), default=None) if "table" in keywords[:end] else None


def defines_view(before: list[str]) -> bool:
    """Returns whether the keywords before a query, as `split_query` returns them, create a view."""
    return before[:1] == ["create"] and "view" in before and "table" not in before


def sets_zone(statement: str) -> bool:
    """Returns whether a statement chooses the time zone. `RESET` chooses that of the machine."""
    if keyword(statement) not in ("set", "reset", "pragma"):
        return False
    code = " ".join(keyword(token.lstrip('"')) for token in tokens(statement))
    return re.match(r"\w+ ((session|global|local) )?time ?zone\b", code) is not None


def quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def without_internals(text: str) -> str:
    """Makes `SHOW ALL TABLES` and its aliases hide the table of the result, and the placeholder of an unread topic."""
    parts = tokens(text)
    keywords = [keyword(part) for part in parts]
    for start, word in enumerate(keywords):
        if word not in ("show", "describe", "desc"):
            continue
        rest = list(takewhile(lambda each: each not in (")", ";"), keywords[start + 1 :]))
        # Elsewhere, the word alone can be a name or the direction of a sort.
        begins_query = start == 0 or keywords[:start][-2:] in (["from", "("], ["join", "("])
        if rest in (["all"], ["all", "tables"]) or (begins_query and not rest):
            after = "".join(parts[start + 1 + len(rest) :])
            return "".join([*parts[:start], _ALL_TABLES, without_internals(after)])
    return text


def with_pivot_values(text: str) -> str:
    """Gives each column of a `PIVOT` a list of values. Without one, DuckDB has no syntax tree for the statement."""
    if "pivot" not in text.lower():
        return text
    parts = [*tokens(text), ""]
    keywords = [keyword(part) for part in parts]
    for pivot in (at for at, word in enumerate(keywords) if word in _PIVOTS):
        if keywords[pivot + 1] == "(" and any(
            keywords[at] == "for" for at in _outside_parentheses(keywords, pivot + 2)
        ):
            # The form of standard SQL always has the lists.
            continue
        start = None
        for at in _outside_parentheses(keywords, pivot):
            if keywords[at] in ("on", "in"):
                start = at if keywords[at] == "on" else -1
            elif start is not None and keywords[at] in (",", *_AFTER_PIVOT_COLUMNS):
                if start >= 0:
                    parts[start] += "\n("
                    parts[at] = f"\n) IN (NULL) {parts[at]}"
                if keywords[at] != ",":
                    break
                start = at
    return "".join(parts)


def _outside_parentheses(keywords: list[str], start: int) -> Iterator[int]:
    """Yields the positions from `start` on that are at its level, and the parenthesis that ends this level."""
    depth = 0
    for at, word in enumerate(keywords[start:], start):
        if depth == 0:
            yield at
        depth += (word == "(") - (word == ")")
        if depth < 0:
            return


def split_script(text: str) -> tuple[list[str], str]:
    """Returns the statements that end with `;`, and the unfinished one after them."""
    parts: list[list[str]] = [[]]
    for token in tokens(text):
        if token.startswith(";"):
            parts.append([])
        else:
            parts[-1].append(token)
    *complete, rest = map("".join, parts)
    return [statement for statement in complete if statement], rest


def statements(text: str) -> list[str]:
    complete, rest = split_script(text)
    return [*complete, rest] if rest else complete


def split_query(statement: str) -> tuple[list[str], str]:
    """Returns the keywords before the query of `COPY`, `CREATE`, `EXPLAIN` or `INSERT`, and the text of that query.

    Other statements are returned as they are, and so are those that may read a table outside of the query.
    """
    parts = tokens(statement)
    keywords = [keyword(part) for part in parts]
    start = next((at for at, word in enumerate(keywords) if word in ("select", "from", "with")), len(parts))
    end = next((at for at in _outside_parentheses(keywords, start) if keywords[at] == ")"), len(parts))
    before = [word for word in keywords[:start] if word != "("]
    match before:
        case ["copy"] | ["explain"] | ["explain", "analyze"]:
            is_query = True
        case ["create", *target, "as"]:
            is_query = {"as", "macro", "function"}.isdisjoint(target)
        case ["insert", *target]:
            is_query = {"values", "table", "pivot", "pivot_wider", "unpivot", "pivot_longer"}.isdisjoint(target)
        case _:
            is_query = False
    if is_query and keywords[end + 1 : end + 2] in ([], ["to"]):
        return before, "".join(parts[start:end])
    return [], statement
