"""Gets DuckDB's syntax tree, and reads the parts that differ between its releases. Names are in lower case."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from typing import Any

from headwater._duckdb.query import Path

# What a reader of the tree raises for a statement that it does not understand.
NOT_UNDERSTOOD = (LookupError, RecursionError, TypeError, ValueError)


def serialize(connection: Any, text: str) -> Any:
    return json.loads(_call(connection, "json_serialize_sql", text))


def deserialize(connection: Any, tree: Any) -> str:
    return _call(connection, "json_deserialize_sql", json.dumps(tree))


def _call(connection: Any, function: str, text: str) -> str:
    # A parameter would make DuckDB import pandas.
    literal = text.replace("'", "''")
    [(result,)] = connection.execute(f"SELECT {function}('{literal}')").fetchall()
    return str(result)


def nodes(tree: Any, skipped: Sequence[str] = ()) -> Iterator[dict[str, Any]]:
    pending = [tree]
    while pending:
        node = pending.pop()
        if isinstance(node, list):
            pending += node
        elif isinstance(node, dict):
            pending += [child for name, child in node.items() if type(child) in (dict, list) and name not in skipped]
            yield node


def path_of(node: Any) -> Path | None:
    """Returns the parts of a name such as `t.a.b`; None for other expressions."""
    return tuple(map(str.lower, node["column_names"])) if node.get("class") == "COLUMN_REF" else None


def arguments_of(call: Any) -> list[Any]:
    return [each["expression"] for each in call["arguments"]] if "arguments" in call else list(call["children"])


def constant_of(node: Any) -> object:
    """Returns the value of an integer or a string; None for other expressions."""
    if node["class"] != "CONSTANT":
        return None
    if "literal" not in node:
        return node["value"].get("value")
    text = node["literal"].get("text")
    return int(text) if node["literal"]["kind"] == "INTEGER" else text


def parts_of(operation: Any) -> list[Any]:
    """Returns the queries of a set operation or a recursive CTE."""
    return operation.get("children") or [operation["left"], operation["right"]]


def query_of(cte: Any) -> Any:
    return cte.get("query_node") or cte["query"]["node"]


def casts_to_instant(cast: Any) -> bool:
    target = json.dumps([cast.get("type_expr"), cast.get("cast_type")]).lower()
    return "timestamptz" in target or "timestamp with time zone" in target


def conjuncts(condition: Any) -> list[Any]:
    """Returns the parts of a condition that must all be true."""
    if condition is None:
        return []
    if condition["type"] != "CONJUNCTION_AND":
        return [condition]
    return [part for child in condition["children"] for part in conjuncts(child)]
