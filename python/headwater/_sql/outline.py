"""Decides whether a query that has read only some records can rely on a schema from a sample.

DuckDB simplifies a query with the types of its columns. If `price` is an integer, it answers `price % 1 <> 0` without
reading a record. So records may only stay unread for a reason that no field can change: a limit, or a condition on
the record's metadata alone.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator
from typing import Any

# The parser takes these for columns.
_CLOCKS = ("current_date", "current_timestamp")


class Outline:
    """The syntax tree of a statement."""

    def __init__(self, connection: Any, statement: str) -> None:
        # A parameter would make DuckDB import pandas.
        literal = statement.replace("'", "''")
        [(tree,)] = connection.execute(f"SELECT json_serialize_sql('{literal}')").fetchall()
        try:
            self._query: dict[str, Any] = json.loads(tree)["statements"][0]["node"]
        except (LookupError, RecursionError, ValueError):
            self._query = {}

    @property
    def is_query(self) -> bool:
        """Whether it changes nothing, so that it can run again."""
        return bool(self._query)

    @property
    def only_lists_rows(self) -> bool:
        """Whether it selects columns without computing anything from them."""
        return all(part["class"] in ("STAR", "COLUMN_REF") for part in _expressions(self._query.get("select_list")))

    def skips_by_metadata(self, table: str, fields: Collection[str], metadata: Collection[str]) -> bool:
        """Returns whether it reads one table directly, and no condition combines fields with metadata."""
        query, source = self._query, self._query.get("from_table", {})
        if source.get("table_name", "").lower() != table.lower() or source.get("column_name_alias"):
            return False
        if query["cte_map"]["map"] or any(part["class"] == "SUBQUERY" for part in _expressions(query)):
            return False
        groups = [{name.lower() for name in names} for names in (fields, [*metadata, *_CLOCKS])]
        qualifier = (source["alias"] or table).lower()
        conditions = [part for clause in ("where_clause", "having", "qualify") for part in _conjuncts(query[clause])]
        return all(any(_columns(part, qualifier) <= group for group in groups) for part in conditions)


def _expressions(tree: Any) -> Iterator[dict[str, Any]]:
    pending = [tree]
    while pending:
        if isinstance(node := pending.pop(), list):
            pending += node
        elif isinstance(node, dict):
            pending += node.values()
            if "class" in node:
                yield node


def _conjuncts(condition: Any) -> list[Any]:
    return condition["children"] if condition and condition["type"] == "CONJUNCTION_AND" else [condition]


def _columns(condition: Any, qualifier: str) -> set[str | None]:
    """Returns the columns that a condition uses, and None for those that it does not name."""
    found: set[str | None] = set()
    for part in _expressions(condition):
        if part["class"] == "COLUMN_REF":
            first, *rest = map(str.lower, part["column_names"])
            found.add(rest[0] if rest and first == qualifier else first)
        elif part["class"] in ("STAR", "POSITIONAL_REFERENCE"):
            found.add(None)
    return found
