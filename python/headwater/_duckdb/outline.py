"""Tells from the syntax of a statement which columns and records it needs, before their types are known.

DuckDB simplifies a query with the types of its columns. If `price` is an integer, it answers `price % 1 <> 0` without
reading a record. So inference may only leave out records for a reason that no field can change: a condition on the
record's metadata alone, or a limit that the result has reached.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Mapping
from typing import Any

# The parser takes these for columns.
_CLOCKS = ("current_date", "current_timestamp")


class Outline:
    """The syntax tree of a statement. Names are in lower case."""

    def __init__(self, connection: Any, statement: str) -> None:
        self._connection, tree = connection, _call(connection, "json_serialize_sql", statement)
        try:
            self._query: dict[str, Any] = json.loads(tree)["statements"][0]["node"]
        except (LookupError, RecursionError, ValueError):
            # DuckDB only serializes queries.
            self._query = {}
        for node in _nodes(self._query):
            if node.get("type") == "ORDER_MODIFIER":
                # `ORDER BY ALL` looks like a star, but only means the columns of the result.
                node["orders"] = [each for each in node["orders"] if not _is_plain_star(each["expression"])]
        self._source: dict[str, Any] = self._query.get("from_table", {})

    @property
    def columns(self) -> list[str] | None:
        """The names that may be columns whose rows it reads; None for all."""
        if self._source.get("show_type") == "DESCRIBE":
            return []
        parts = list(_expressions(self._query))
        if not self._query or any(part["class"] in ("STAR", "POSITIONAL_REFERENCE") for part in parts):
            return None
        joined = [name for node in _nodes(self._query) for name in node.get("using_columns", ())]
        return [*joined, *(name for part in parts for name in part.get("column_names", ()))]

    @property
    def may_stop_early(self) -> bool:
        """Whether it may have a limit anywhere."""
        return not self._query or any("limit" in node for node in _nodes(self._query))

    @property
    def only_table(self) -> str | None:
        """The table that a query reads directly, if it has no other, and no subquery."""
        source = self._source
        if source.get("type") != "BASE_TABLE" or self._query["cte_map"]["map"]:
            return None
        is_plain = not any(source[part] for part in ("schema_name", "column_name_alias", "sample"))
        has_subquery = any(part["class"] == "SUBQUERY" for part in _expressions(self._query))
        return source["table_name"].lower() if is_plain and not (has_subquery or self._query["sample"]) else None

    # The following methods are for a query with an `only_table`.

    def uses_only(self, columns: Collection[str]) -> bool:
        """Returns whether it uses no other columns."""
        aliases = {each["alias"].lower() for each in self._query["select_list"]}
        # Only as a whole sort key does an alias hide a column.
        keys = [order["expression"] for each in self._query["modifiers"] for order in each.get("orders", ())]
        others = [key for key in keys if key["class"] != "COLUMN_REF" or not self._used(key) <= aliases]
        rest = [each for each in self._query["modifiers"] if "orders" not in each]
        return self._used([self._query | {"modifiers": rest}, others]) <= {*columns}

    def unknown_names(self, columns: Collection[str]) -> set[str]:
        """Returns the names in its results and conditions that mean something else if there is such a column."""
        used, known = (
            self._used([self._query["select_list"], self._query["where_clause"]]),
            set(map(str.lower, columns)),
        )
        # A clock was taken for metadata, which is wrong if a field has its name.
        return {name for name in used if name and (name in known) == (name in _CLOCKS)}

    def filters_on_none_of(self, columns: Collection[str]) -> bool:
        """Returns whether it has conditions, and none of them uses one of these columns."""
        clauses = [self._query[clause] for clause in ("where_clause", "having", "qualify")]
        return any(clauses) and self._used(clauses).isdisjoint([*columns, None])

    def conditions(self, columns: Collection[str]) -> tuple[list[Any], list[Any]]:
        """Splits the `WHERE` clause into the conditions that use only these columns, and the others."""
        where = self._query["where_clause"]
        parts = [] if not where else where["children"] if where["type"] == "CONJUNCTION_AND" else [where]
        own = [part for part in parts if (used := self._used(part)) and used <= {*columns, *_CLOCKS}]
        return own, [part for part in parts if part not in own]

    @property
    def listing_limit(self) -> int | None:
        """The constant `LIMIT` of a query that lists columns, without computing, sorting or grouping anything.

        It does not include the `OFFSET`.
        """
        query = self._query
        computes = any(part["class"] not in ("STAR", "COLUMN_REF") for part in _expressions(query["select_list"]))
        groups = query["group_expressions"] or query["aggregate_handling"] != "STANDARD_HANDLING"
        if computes or groups or query["having"] or query["qualify"]:
            return None
        match query["modifiers"]:
            case [{"limit_type": "ROW_COUNT", "limit": {"literal": {"kind": "INTEGER", "text": str(rows)}}}]:
                return int(rows) if rows.isdecimal() else None
            # The form of DuckDB 1.5.
            case [{"type": "LIMIT_MODIFIER", "limit": {"value": {"type": {"id": "INTEGER"}, "value": int(count)}}}]:
                return count if count >= 0 else None
        return None

    def selecting(self, conditions: list[Any], params: Any) -> tuple[str, dict[str, Any]]:
        """Returns a query of the rows that meet these conditions, and its parameters."""
        empty = dict.fromkeys(("having", "qualify")) | {"modifiers": [], "group_expressions": [], "group_sets": []}
        star = Outline(self._connection, "FROM t")._query["select_list"]
        where = {"class": "CONJUNCTION", "type": "CONJUNCTION_AND", "children": conditions}
        query = self._query | empty | {"select_list": star, "aggregate_handling": "STANDARD_HANDLING"}
        tree = {"error": False, "statements": [{"node": query | {"where_clause": where}}]}
        given = params if isinstance(params, Mapping) else {str(at): each for at, each in enumerate(params or (), 1)}
        used = {part["identifier"].lower() for part in _expressions(conditions) if part["class"] == "PARAMETER"}
        values = {name: value for name, value in given.items() if str(name).lower() in used}
        return _call(self._connection, "json_deserialize_sql", json.dumps(tree)), values

    def _used(self, tree: Any) -> set[str | None]:
        """Returns the columns that a part of the query uses, and None for those that it does not name."""
        qualifier = (self._source["alias"] or self._source["table_name"]).lower()
        found: set[str | None] = set()
        for part in _expressions(tree):
            if part["class"] == "COLUMN_REF":
                first, *rest = map(str.lower, part["column_names"])
                found.add(rest[0] if rest and first == qualifier else first)
            elif part["class"] in ("STAR", "POSITIONAL_REFERENCE"):
                found.add(None)
        return found


def _call(connection: Any, function: str, text: str) -> str:
    # A parameter would make DuckDB import pandas.
    literal = text.replace("'", "''")
    [(result,)] = connection.execute(f"SELECT {function}('{literal}')").fetchall()
    return str(result)


def _is_plain_star(expression: dict[str, Any]) -> bool:
    return expression["class"] == "STAR" and not (expression["expr"] or expression["exclude_list"])


def _nodes(tree: Any) -> Iterator[dict[str, Any]]:
    pending = [tree]
    while pending:
        if isinstance(node := pending.pop(), list):
            pending += node
        elif isinstance(node, dict):
            pending += node.values()
            yield node


def _expressions(tree: Any) -> Iterator[dict[str, Any]]:
    return (node for node in _nodes(tree) if "class" in node)
