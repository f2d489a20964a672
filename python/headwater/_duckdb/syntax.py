"""Translates DuckDB's syntax tree into a `Query`.

CTEs and views become subqueries. Names are in lower case. Whatever is not listed here is not understood.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Any

from headwater._duckdb.query import (
    CLOCKS,
    STATE,
    Condition,
    Expression,
    Input,
    Limit,
    Output,
    Path,
    Purpose,
    Query,
    SetOperation,
    Star,
)
from headwater._duckdb.script import defines_view, split_query
from headwater._duckdb.tree import (
    NOT_UNDERSTOOD,
    arguments_of,
    conjuncts,
    constant_of,
    deserialize,
    nodes,
    parts_of,
    path_of,
    query_of,
    serialize,
)

# The CTEs that a name can mean. None is one that is defined later.
_Scope = Mapping[str, Query | None]

_GROUPING = {"group_expressions", "group_sets", "having", "qualify"}
_CLAUSES = {"type", "cte_map", "select_list", "from_table", "where_clause", "aggregate_handling", "modifiers"}
_OPERATORS = {
    "COMPARE_EQUAL": "=",
    "COMPARE_LESSTHAN": "<",
    "COMPARE_LESSTHANOREQUALTO": "<=",
    "COMPARE_GREATERTHAN": ">",
    "COMPARE_GREATERTHANOREQUALTO": ">=",
}
_MIRRORED = str.maketrans("<>", "><")
# Table functions that cannot read a topic, besides those that begin with `read_`.
_GENERATORS = {"range", "generate_series", "unnest", "json_each", "json_tree", "glob"}
# Functions that turn one row into any number of rows.
_UNNESTING = {"unnest", "unlist", "generate_subscripts", "regexp_split_to_table"}
# The name of a function in the definition of a macro.
_CALL = re.compile(r'(\w+)"?\(')
# Functions whose value may differ if we evaluate them before the statement does.
VOLATILE = {
    *("random", "setseed", "uuid", "uuidv4", "uuidv7", "gen_random_uuid", "nextval", "currval", "setval", "error"),
    *("current_connection_id", "current_query", "current_query_id", "current_transaction_id", "sleep_ms"),
    *("stats", "vector_type", "write_log"),
}
_builtin_scalars: set[str] = set()


class Parser:
    """Parses the statements of a connection, which has these `views` (by their `CREATE` statements) and `macros`.

    Unless it `finds_scalars` in DuckDB's catalog, it takes each function for a possible aggregate.
    """

    def __init__(self, connection: Any, views: Mapping[str, str], macros: set[str], *, finds_scalars: bool) -> None:
        self._connection = connection
        self._views = views
        self._macros = macros
        self._finds_scalars = finds_scalars

    def parse(self, statement: str) -> Query | None:
        """Returns the query that a statement runs; None if it has none, or if any part is not understood."""
        before, text = split_query(statement)
        try:
            query = self._parse(text)
        except NOT_UNDERSTOOD:
            return None
        purpose = Purpose.DEFINE if defines_view(before) else Purpose.READ
        return Query((Input(query),), purpose=purpose) if before else query

    def _parse(self, text: str) -> Query:
        [statement] = serialize(self._connection, text)["statements"]
        _require(self._macros.isdisjoint(_functions(statement)))
        return self._query(statement["node"], {})

    def _query(self, node: Any, outer: _Scope) -> Query:
        definitions = {each["key"].lower(): each["value"] for each in node["cte_map"]["map"]}
        scope = {**outer, **dict.fromkeys(definitions)}
        for name, cte in definitions.items():
            # In its own definition, the name of a CTE still has its earlier meaning.
            visible = {**outer, **{other: query for other, query in scope.items() if other != name}}
            query = self._query(query_of(cte), visible)
            scope[name] = Query((Input(query),)) if cte["aliases"] else query
        if node["type"] == "SET_OPERATION_NODE":
            return self._set_operation(node, scope)
        _require(node["type"] == "SELECT_NODE" and {name for name in node if node[name]} <= _CLAUSES | _GROUPING)
        subqueries = tuple(self._subquery(each, scope) for each in _subqueries(node))
        query = _select(node, self._inputs(node["from_table"], scope), subqueries)
        if query.keeps_rows and self._are_scalar(_functions([node["select_list"], _orders(node)])):
            return replace(query, may_aggregate=False)
        return query

    def _set_operation(self, node: Any, scope: _Scope) -> Query:
        _require(not _subqueries(node["modifiers"]))
        parts = tuple(self._query(part, scope) for part in parts_of(node))
        is_union_all = node["setop_all"] and node["setop_type"] in ("UNION", "UNION_BY_NAME")
        return Query(
            (Input(SetOperation(parts, is_union_all)),),
            outputs=(Star(),),
            keeps_rows=not _other_modifiers(node),
            may_aggregate=False,
            is_sorted=bool(_orders(node)),
            limit=_limit_of(node),
        )

    def _are_scalar(self, functions: set[str]) -> bool:
        return not functions or (self._finds_scalars and functions <= self._scalar_functions)

    @cached_property
    def _scalar_functions(self) -> set[str]:
        # Listing the functions takes longer than a small query. Without macros, they are the same for all connections.
        if self._macros:
            return self._list_scalar_functions()
        if not _builtin_scalars:
            _builtin_scalars.update(self._list_scalar_functions())
        return _builtin_scalars

    def _list_scalar_functions(self) -> set[str]:
        """Returns the scalar functions, and the macros that call nothing else."""
        catalog = "SELECT DISTINCT lower(function_name), function_type, macro_definition FROM duckdb_functions()"
        functions = self._connection.execute(catalog).fetchall()
        others = _UNNESTING | {name for name, kind, _ in functions if kind in ("aggregate", "macro")}
        scalars = {name for name, kind, _ in functions if kind == "scalar"}
        macros = [(name, definition.lower()) for name, kind, definition in functions if kind == "macro"]
        unsafe = {name for name, definition in macros if others.intersection(_CALL.findall(definition))}
        safe_macros = {name for name, _ in macros} - unsafe
        return scalars | safe_macros

    def _subquery(self, node: Any, scope: _Scope) -> Query:
        query = self._query(node["subquery"]["node"], scope)
        return replace(query, outputs=()) if node["subquery_type"] == "EXISTS" else query

    def _inputs(self, node: Any, scope: _Scope) -> tuple[Input, ...]:
        """Returns the tables and subqueries of a `FROM` clause."""
        _require(not node["sample"])
        if node["type"] == "JOIN":
            _require(not node["alias"] and node["ref_type"] != "NATURAL")
            left = self._inputs(node["left"], scope)
            right = self._inputs(node["right"], scope)
            is_regular = node["ref_type"] in ("REGULAR", "CROSS")
            if not (is_regular and node["join_type"] in ("INNER", "LEFT", "RIGHT", "FULL")):
                right = tuple(each._replace(can_filter=False) for each in right)
                if not is_regular:
                    left = tuple(each._replace(can_filter=False) for each in left)
            return left + right
        relation = self._relation(node, scope)
        if node.get("column_name_alias"):
            relation = Query((Input(relation),))
        alias = node["alias"] or node.get("table_name", "")
        return (Input(relation, alias.lower()),)

    def _relation(self, node: Any, scope: _Scope) -> Query | str:
        match node:
            case {"type": "EMPTY" | "EXPRESSION_LIST"}:
                return Query(())
            case {"type": "SUBQUERY"}:
                return self._query(node["subquery"]["node"], scope)
            case {"type": "BASE_TABLE", "schema_name": "", "catalog_name": ""}:
                return self._named(node["table_name"].lower(), scope)
            case {"type": "SHOW_REF", "show_type": "SHOW"}:
                return Query((Input(self._named(node["table_name"].lower(), scope)),), purpose=Purpose.DESCRIBE)
            case {"type": "SHOW_REF", "show_type": "DESCRIBE" | "SUMMARY" as kind, "query": dict(query)}:
                purpose = Purpose.DESCRIBE if kind == "DESCRIBE" else Purpose.READ
                return Query((Input(self._query(query, scope)),), purpose=purpose)
        return _table_function(node["function"])

    def _named(self, name: str, scope: _Scope) -> Query | str:
        if name in scope:
            cte = scope[name]
            _require(cte is not None)
            return cte or name
        if name not in self._views:
            return name
        before, text = split_query(self._views[name])
        query = self._parse(text)
        # The view may rename its columns.
        return Query((Input(query),)) if ")" in before else query


def _table_function(call: Any) -> Query | str:
    name = call["function_name"].lower()
    if name == "current_state":
        [topic] = map(constant_of, arguments_of(call))
        _require(topic is not None)
        return STATE + str(topic).lower()
    _require(name in _GENERATORS or name.startswith("read_"))
    return Query(())


def _select(node: Any, inputs: tuple[Input, ...], subqueries: tuple[Query, ...]) -> Query:
    items = node["select_list"]
    orders = _orders(node)
    other_modifiers = _other_modifiers(node)
    keys = [order["expression"] for order in orders]
    outputs = tuple(map(_output, items))
    clauses = node | {"select_list": [], "modifiers": other_modifiers}

    groups = any(node[clause] for clause in _GROUPING) or node["aggregate_handling"] != "STANDARD_HANDLING"
    has_window = any(each.get("class") == "WINDOW" for each in _own([items, keys]))
    keeps_rows = not (groups or has_window or other_modifiers or _UNNESTING & _functions([items, keys]))
    # `ORDER BY ALL` looks like a star, but means the columns of the result.
    uses_unnamed = _has_unnamed([clauses, [each for each in items + keys if not _is_star(each)]])
    star_only_passes_on = keeps_rows and len(inputs) == 1 and all(map(path_of, keys))
    # A sort key that is just an alias does not mean the column of that name.
    aliases = {(item["alias"].lower(),) for item in items}
    clocks = CLOCKS if len(inputs) == 1 else ()
    return Query(
        inputs,
        outputs=outputs,
        conditions=tuple(
            condition for part in conjuncts(node["where_clause"]) for condition in _conditions(part, clocks)
        ),
        columns=frozenset(_paths([clauses, items, [key for key in keys if path_of(key) not in aliases]])),
        free_names=_free_names(node) - {each.alias for each in inputs},
        uses_all=uses_unnamed or (any(map(_is_star, items)) and not star_only_passes_on),
        merged=_merged_columns(node),
        subqueries=subqueries,
        keeps_rows=keeps_rows,
        is_sorted=bool(orders),
        descending=_descending_column(orders[0], outputs) if orders else None,
        limit=_limit_of(node),
    )


def _merged_columns(node: Any) -> frozenset[str]:
    """Returns the columns of `JOIN … USING`."""
    names: set[str] = set()
    for each in _own(node):
        names.update(name.lower() for name in each.get("using_columns", ()))
    return frozenset(names)


def _free_names(node: Any) -> frozenset[str]:
    parameters = _paths([each["lhs"] for each in _own(node) if each.get("class") == "LAMBDA"])
    paths = {path_of(each) for each in _own(node)} - parameters
    names = {path[0] for path in paths if path and len(path) == 1}
    # In `a + 1 AS a`, the name does not mean the alias.
    aliases = {item["alias"].lower() for item in node["select_list"] if (item["alias"].lower(),) not in _paths(item)}
    return frozenset(names.difference(CLOCKS, aliases))


def _orders(node: Any) -> list[Any]:
    orders = []
    for modifier in node["modifiers"]:
        if modifier["type"] == "ORDER_MODIFIER":
            orders += modifier["orders"]
    return orders


def _other_modifiers(node: Any) -> list[Any]:
    """Returns the modifiers besides `ORDER BY` and a constant `LIMIT`, such as `DISTINCT`."""
    return [each for each in node["modifiers"] if each["type"] != "ORDER_MODIFIER" and not _limit(each)]


def _limit_of(node: Any) -> Limit | None:
    for modifier in node["modifiers"]:
        if limit := _limit(modifier):
            return limit
    return None


def _limit(modifier: Any) -> Limit | None:
    """Returns a `LIMIT` with a constant number of rows."""
    if modifier["type"] != "LIMIT_MODIFIER" or modifier.get("limit_type", "ROW_COUNT") != "ROW_COUNT":
        return None
    if not modifier["limit"] or _paths(modifier) or not _is_repeatable(modifier):
        return None
    return Limit(tuple(Expression(count) for count in (modifier["limit"], modifier["offset"]) if count))


def _descending_column(order: Any, outputs: Sequence[Output | Star]) -> Path | None:
    """Returns the column of the inputs whose largest values a sort key puts first."""
    if order["type"] != "DESCENDING" or order["null_order"] == "NULLS FIRST":
        return None
    if any(isinstance(output, Star) and output.has_changes for output in outputs):
        return None
    key = order["expression"]
    if key["class"] == "CONSTANT":
        return _column_at(constant_of(key), outputs)
    # In `ORDER BY`, an output hides the column of the same name.
    named = [output.column for output in outputs if isinstance(output, Output) and (output.name,) == path_of(key)]
    if not named:
        return path_of(key)
    return named[0] if len(named) == 1 else None


def _column_at(position: object, outputs: Sequence[Output | Star]) -> Path | None:
    """Returns the column that `ORDER BY 1` means. After a star, the positions are unknown."""
    for number, output in enumerate(outputs, 1):
        if isinstance(output, Star):
            return None
        if number == position:
            return output.column
    return None


def _output(item: Any) -> Output | Star:
    if _is_star(item):
        return Star(item["relation_name"].lower() or None, frozenset(map(str.lower, item["exclude_list"])))
    if _has_unnamed(item):
        return Star(has_changes=True)
    path = path_of(item)
    default_name = path[-1] if path else ""
    return Output(item["alias"].lower() or default_name, path)


def _conditions(node: Any, clocks: Sequence[str]) -> Iterator[Condition]:
    """Yields what one part of a `WHERE` clause requires."""
    columns = {path for path in _paths(node) if path[0] not in clocks}
    if len(columns) != 1 or not _is_repeatable(node):
        yield Condition(None, Expression(node))
        return
    [column] = columns
    condition = Condition(column, Expression(node, column))
    comparisons = [
        condition._replace(operator=operator, values=tuple(map(Expression, values)), is_decoded=not path_of(subject))
        for subject, operator, values in _comparisons(node)
        if column in (path_of(subject), _decoded(subject)) and column not in _paths(values)
    ]
    yield from comparisons or [condition]


def _comparisons(node: Any) -> list[tuple[Any, str, list[Any]]]:
    """Returns each way to read a condition as a subject, an operator, and values of which one must match."""
    if operator := _OPERATORS.get(node["type"]):
        return [
            (node["left"], operator, [node["right"]]),
            (node["right"], operator.translate(_MIRRORED), [node["left"]]),
        ]
    if node["type"] == "COMPARE_BETWEEN":
        return [(node["input"], ">=", [node["lower"]]), (node["input"], "<=", [node["upper"]])]
    if node["type"] == "COMPARE_IN":
        subject, *values = node["children"]
        return [(subject, "=", values)]
    return []


def to_sql(connection: Any, expressions: Sequence[Expression], column: Path | None = None) -> tuple[str, set[str]]:
    """Returns the expressions with commas between them, and the names of their parameters. Renames their column."""
    tree = serialize(connection, "SELECT 1")
    items = json.loads(json.dumps([each.tree for each in expressions]))
    for item, expression in zip(items, expressions, strict=True):
        for node in nodes(item):
            if expression.column and path_of(node) == expression.column:
                node["column_names"] = column
    tree["statements"][0]["node"]["select_list"] = items
    parameters = {node["identifier"].lower() for node in nodes(items) if node.get("class") == "PARAMETER"}
    return deserialize(connection, tree).removeprefix("SELECT "), parameters


def _require(is_understood: object) -> None:
    if not is_understood:
        raise ValueError("not understood")


def _own(tree: Any) -> Iterator[dict[str, Any]]:
    """Yields the nodes of a tree without those of the queries inside it."""
    return nodes(tree, ("subquery", "query", "cte_map"))


def _subqueries(tree: Any) -> list[Any]:
    return [node for node in _own(tree) if node.get("class") == "SUBQUERY"]


def _paths(tree: Any) -> set[Path]:
    """Returns all names that may mean a column or a whole row, also those in `a.lower()`, `t.*` and `USING (a)`."""
    found = set()
    for node in nodes(tree):
        receiver = [node.get("catalog"), node.get("schema")] if node.get("schema") not in (None, "", "main") else []
        names = [*receiver, node.get("relation_name"), *node.get("using_columns", ()), *node.get("exclude_list", ())]
        found |= {path_of(node), *((name.lower(),) for name in names if name)}
    return {path for path in found if path}


def _functions(tree: Any) -> set[str]:
    return {node["function_name"].lower() for node in nodes(tree) if "function_name" in node}


def _decoded(node: Any) -> Path | None:
    """Returns the column in `decode(column)`."""
    arguments = arguments_of(node) if node.get("function_name") == "decode" else []
    return path_of(arguments[0]) if len(arguments) == 1 else None


def _is_star(node: Any) -> bool:
    """Returns whether this is `*` or `ALL`, without changes other than `EXCLUDE`."""
    changes = ("alias", "expr", "replace_list", "rename_list", "qualified_exclude_list")
    return node["class"] == "STAR" and not any(node[change] for change in changes)


def _has_unnamed(tree: Any) -> bool:
    return any(node.get("class") in ("STAR", "POSITIONAL_REFERENCE") for node in _own(tree))


def _is_repeatable(tree: Any) -> bool:
    """Returns whether an expression has the same value outside of its query."""
    kinds = {node.get("class") for node in nodes(tree)}
    has_receiver = any(node.get("schema") not in (None, "", "main") for node in nodes(tree))
    return not (
        has_receiver or kinds & {"SUBQUERY", "STAR", "POSITIONAL_REFERENCE", "COLLATE"} or VOLATILE & _functions(tree)
    )
