"""Classifies DuckDB's errors, and adds what it cannot know about topics."""

from __future__ import annotations

import re
import shlex
from itertools import pairwise

from headwater._arguments.spelling import nearest
from headwater._duckdb.query import STATE
from headwater._duckdb.script import keyword, tokens, words
from headwater.errors import QueryError

# By a pattern in DuckDB's message.
_HINTS = {
    r"is not an? table|Can only \w+ (from )?base table|is of type View": "topics and views are read-only",
    r"argument types '[^']*BLOB|\w -> BLOB": (
        "keys and undecoded values are bytes unless all are text; `decode(…)` converts those that are, and "
        '`key_format="int"` or another format decodes binary keys'
    ),
    r"argument types 'decode\(VARCHAR": "this column is already text, so leave out `decode`",
    r"has \d+ columns but \d+ values|Column name/value mismatch": (
        "`*` includes the columns of the record that a statement names; to leave one out, write `* EXCLUDE (__offset)`"
    ),
    r"Malformed JSON": (
        "compare a field of the type VARCHAR as in `name = 'text'`, and one of the type JSON as in "
        "`(name->>'$') = 'text'`"
    ),
    r'column "value" not found': 'each field of the values is a column; `value_format="bytes"` decodes nothing',
    r'column "(key|topic|partition|offset|timestamp|headers)" not found': (
        "in a decoded topic, the columns of the record begin with `__`, as in `__key` and `__offset`"
    ),
    r'column "__(key|topic|partition|offset|timestamp|headers)" not found': (
        "in a topic that is not decoded, the columns of the record have no `__`, as in `key` and `timestamp`"
    ),
    r"Referenced column .* not found": "`DESCRIBE your_topic` lists the columns; write text in single quotes",
    r"Referenced table .* not found": 'write a field whose name has a dot in double quotes, as in "host.name"',
    r"types '(date_|time_bucket|year|month|day|hour|strftime)[^']*VARCHAR": (
        "a field is text unless all its values are ISO 8601 times; convert it with `try_cast` or `strptime`"
    ),
}
_INDEPENDENT_OF_RECORDS = re.compile(r"^Catalog Error|must appear in the GROUP BY clause")
_MAY_DEPEND_ON_RECORDS = re.compile(r"^(Binder|Conversion|Out of Range) Error|Malformed JSON")
_ARGUMENTS = {"value_format": "bytes", "key_format": "int", "value_schema": None, "tables": None}


def is_independent_of_records(error: Exception) -> bool:
    """Returns whether a statement would fail with any fields and types, such as one with an unknown function."""
    return _INDEPENDENT_OF_RECORDS.search(str(error)) is not None


def may_depend_on_records(error: Exception) -> bool:
    """Returns whether a further field or another type may prevent an error."""
    return _MAY_DEPEND_ON_RECORDS.search(str(error)) is not None and not is_independent_of_records(error)


def describe_missing_types(error: Exception) -> str:
    """Returns why an error does not end a statement yet."""
    return f"other records may have more fields or types; a sample gives: {str(error).splitlines()[0]}"


def without_position(error: Exception) -> Exception:
    """Returns the error of one of our own queries without its text, which the user has never seen."""
    return type(error)(str(error).partition("\n\nLINE ")[0])


def explained(message: str, text: str, topics: list[str]) -> QueryError:
    """Returns the error for DuckDB's `message` about the statement `text`."""
    message = message.replace(STATE, "")
    # DuckDB does not know all topics, so it suggests its system tables.
    message = re.sub(r'\nDid you mean "(pg_|pragma_|duckdb_|sqlite_|information_schema).*', "", message)
    return with_hint(message, _syntax_hint(message, text, topics) or _hint(message, text, topics))


def with_hint(message: str, hint: str | None) -> QueryError:
    # A list of all variants of a function would push the hint out of sight.
    message = re.sub(r"\n\s*Candidate functions:(\n\t.*)*", "", message) if hint else message
    return QueryError(message.strip(), hint=hint, arguments=_ARGUMENTS)


def _syntax_hint(message: str, text: str, topics: list[str]) -> str | None:
    if text.strip() in topics:
        return f'to read the topic, write: SELECT * FROM "{text.strip()}"'
    if text.endswith(".sql") and len(text.split()) == 1:
        return f"to run a file, use `headwater sql < {shlex.quote(text)}`"
    without_quoted = "".join(" " if token.startswith(("'", '"')) else token for token in tokens(text))
    unquoted = words(without_quoted)
    for before, word in pairwise(["", *unquoted]):
        is_keyword = f'near "{word}"' in message and before.lower() in ("from", "join")
        if word in topics and (is_keyword or not word.isidentifier()):
            return f'write the name of the topic in double quotes: "{word}"'
    keywords = ["", *map(keyword, tokens(text)), ""]
    for before, word, after in zip(keywords, keywords[1:], keywords[2:], strict=False):
        if word == "offset" and before != "." and not (after.isdigit() or after in ("?", "$", "(")):
            return 'OFFSET is a keyword of SQL, so write `__offset`, or for a field or a raw topic: "offset"'
    if ("emit", "changes") in pairwise(keywords):
        return "a query reads the records that exist now; `headwater.streams` follows new ones"
    return None


def _hint(message: str, text: str, topics: list[str]) -> str | None:
    if "Table with name" not in message:
        return next((hint for pattern, hint in _HINTS.items() if re.search(pattern, message)), None)
    given = words(text)
    for word in given:
        similar = nearest(word, topics, similarity_min=0.8)
        if similar and similar not in given:
            return f"did you mean the topic `{similar}`?"
    return '`SHOW TABLES` lists the topics; in Python, pass a DataFrame as `tables={"name": frame}`'
