"""Stops a statement whose comparisons would silently give a wrong result:

    a time without a zone and an instant    the result depends on a zone that the user has not chosen
    whole rows with an added column         `DISTINCT *` and `EXCEPT` would find no equal rows

It gives each column its `marks`, and follows them through DuckDB's syntax tree as DuckDB resolves names. A value that
it cannot follow has no marks. A statement without a tree, such as `UPDATE`, is judged by the names in it.

DuckDB's bound plan would save resolving names, but it does not show whether a column was named or came with a star.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import cache, cached_property, partial
from itertools import pairwise, zip_longest
from typing import Any, NamedTuple

import duckdb

from headwater._duckdb import marks, tree
from headwater._duckdb.marks import INSTANT, NONE, Kind, Mark, Marks, union
from headwater._duckdb.query import STATE, Path
from headwater._duckdb.script import (
    created_table,
    defined_name,
    keyword,
    quoted,
    split_query,
    tokens,
    with_pivot_values,
)
from headwater._duckdb.tree import arguments_of, constant_of, path_of
from headwater._duckdb.views import Macro, Views
from headwater._sources.names import DECODED

# A statement that compares whole rows has one of these words.
_SET_KEYWORDS = {"distinct", "union", "except", "intersect", "natural"}
ROW_KEYWORDS = {*_SET_KEYWORDS, "group", "partition", "pivot", "pivot_wider"}


class _Column(NamedTuple):
    name: str
    marks: Marks
    table: str = ""
    # Whether a join has merged it with a column of the left side.
    is_merged: bool = False


_Columns = list[_Column]


class _Scope(NamedTuple):
    """What the names in an expression can mean."""

    # The innermost first: the inputs of a query, its aliases, and then those of the enclosing queries.
    levels: tuple[_Columns, ...]
    # A CTE is only checked if it is used.
    ctes: Mapping[str, Callable[[], _Columns]]

    def inside(self, *levels: _Columns) -> _Scope:
        return self._replace(levels=(*levels, *self.levels))

    def find(self, path: Path) -> Marks:
        """Returns the marks of a name. A column that is named is compared on purpose, unlike a part of a whole row."""
        for columns in self.levels:
            for at, table in ((1, path[0]), (0, None)):
                for column in columns:
                    if path[at : at + 1] == (column.name,) and table in (None, column.table):
                        return _named(marks.field(column.marks, path[at + 1 :]))
            if row := [column for column in columns if (column.table,) == path]:
                return union(marks.within(column.name, column.marks) for column in row)
        return INSTANT if path[0] in marks.CLOCK_NAMES else NONE


_EMPTY = _Scope((), {})


class Comparisons:
    """Checks one statement, whose topics have their rows.

    Args:
        added: the columns that each topic has only because the statement names them, by the name of its view. Also
            those that a table has got in this way.
        needs_zone: whether times without a zone are ambiguous.
    """

    def __init__(self, views: Views, added: Mapping[str, Collection[str]], params: Any, *, needs_zone: bool) -> None:
        self._views = views
        self._connection = views.connection
        self._added = added
        self._needs_zone = needs_zone
        values = (
            params.items()
            if isinstance(params, Mapping)
            else enumerate(params if isinstance(params, Sequence) else (), 1)
        )
        self._parameters = {str(name).lower(): marks.of_parameter(f"${name}", value) for name, value in values}

    def check(self, statement: str) -> list[str]:
        """Raises a `QueryError` for the first wrong comparison. Returns the added columns of the statement's query.

        A view, a macro or a prepared statement is checked where it is used.
        """
        if defined_name(statement) and not created_table(statement):
            return []
        try:
            columns = self._text(split_query(statement)[1])
        except tree.NOT_UNDERSTOOD:
            self._check_names(statement)
            return []
        return [column.name for column in columns if column.marks != _named(column.marks)]

    def _check_names(self, statement: str) -> None:
        """Assumes that a statement compares everything that it names."""
        names = self._views.used_names(statement)
        tables = {name.lower() for (name,) in self._connection.execute("SHOW TABLES").fetchall()} & names
        columns: _Columns = []
        for table in sorted(tables):
            with suppress(*tree.NOT_UNDERSTOOD):
                columns += self._table(table, _EMPTY)
        values = [marks.flattened(column.marks, names) for column in columns if column.name in names]
        values += [*self._parameters.values(), *map(marks.of_clock, names)]
        values += map(self._variable, names if "getvariable" in names else ())
        self._compare(values, verb="is in one statement with")
        keywords = [keyword(token) for token in tokens(statement)]
        has_star = any(word == "*" and before in ("select", "distinct", ".") for before, word in pairwise(keywords))
        if has_star and "exclude" not in keywords:
            for operation in sorted(_SET_KEYWORDS.intersection(keywords)):
                marks.require_no_added(operation.upper(), (column.marks for column in columns))

    def _text(self, text: str, scope: _Scope = _EMPTY) -> _Columns:
        [statement] = tree.serialize(self._connection, with_pivot_values(text))["statements"]
        return self._query(statement["node"], scope)

    def _query(self, node: Any, scope: _Scope) -> _Columns:
        for cte in node["cte_map"]["map"]:
            columns = cache(partial(self._cte, cte["value"], scope))
            scope = scope._replace(ctes={**scope.ctes, cte["key"].lower(): columns})
        return self._select(node, scope) if node["type"] == "SELECT_NODE" else self._set_operation(node, scope)

    def _cte(self, cte: Any, scope: _Scope) -> _Columns:
        return _renamed(self._query(tree.query_of(cte), scope), cte["aliases"])

    def _set_operation(self, node: Any, scope: _Scope) -> _Columns:
        left, *others = tree.parts_of(node)
        first = self._query(left, scope)
        if name := node.get("cte_name"):
            scope = scope._replace(ctes={**scope.ctes, name.lower(): partial(_renamed, first, node["aliases"])})
        parts = [first, *(self._query(part, scope) for part in others)]
        operation = node.get("setop_type", "UNION").replace("_", " ")
        if operation.endswith("BY NAME"):
            groups = list(_by_name([column for part in parts for column in part]).values())
        else:
            groups = [[column for column in group if column] for group in zip_longest(*parts)]
        columns = [_Column(group[0].name, _merged(group)) for group in groups]
        is_all = node.get("setop_all") or node.get("union_all")
        if not (is_all and operation.startswith("UNION")):
            marks.require_no_added(operation, (column.marks for column in columns))
            for group in groups:
                self._compare([column.marks for column in group])
        return columns

    def _select(self, node: Any, outer: _Scope) -> _Columns:
        inputs = _with_constants(self._from(node["from_table"], outer), node["where_clause"])
        outputs: _Columns = []
        scope = outer.inside(inputs, outputs)
        # The outputs that `GROUP BY ALL` is sure to group by.
        plain: _Columns = []
        for item in node["select_list"]:
            path = path_of(item)
            if item["class"] == "STAR":
                columns = self._star(item, scope)
            else:
                columns = [_Column(item["alias"].lower() or (path[-1] if path else ""), self._value(item, scope))]
            outputs += columns
            plain += columns if path or item["class"] == "STAR" else []
        # In `SELECT *, __offset`, the user wants that column.
        named = {path[-1] for path in map(path_of, node["select_list"]) if path}
        outputs = _without_added(outputs, named)
        self._visit([node[name] for name in ("where_clause", "having", "qualify", "modifiers")], scope)
        self._compare_rows("GROUP BY", node["group_expressions"], scope)
        if node["aggregate_handling"] == "FORCE_AGGREGATES":
            marks.require_no_added("GROUP BY ALL", (column.marks for column in _without_added(plain, named)))
        for modifier in node["modifiers"]:
            if modifier["type"] == "DISTINCT_MODIFIER" and not modifier["distinct_on_targets"]:
                marks.require_no_added("DISTINCT", (column.marks for column in outputs))
        return outputs

    def _star(self, star: Any, scope: _Scope) -> _Columns:
        table = star["relation_name"].lower()
        columns = [each for each in scope.levels[0] if (each.table == table if table else not each.is_merged)]
        if table and not columns:
            struct = scope.find((table,))
            names = sorted({mark.path[0] for mark in struct if mark.path})
            columns = [_Column(name, marks.field(struct, (name,))) for name in names]
        if (selector := star["expr"]) and selector["class"] == "STAR":
            return self._star(selector, scope)
        if selector:
            pattern = constant_of(selector)
            columns = [each for each in columns if isinstance(pattern, str) and _matches(pattern, each.name)]
        excluded = {("", name.lower()) for name in star["exclude_list"]}
        excluded |= {(each["table"].lower(), each["column"].lower()) for each in star["qualified_exclude_list"]}
        replaced = {each["key"].lower(): self._value(each["value"], scope) for each in star["replace_list"]}
        renamed = {each["key"]["column"].lower(): each["value"].lower() for each in star["rename_list"]}
        return [
            _Column(renamed.get(each.name, each.name), replaced.get(each.name, each.marks))
            for each in _without_added(columns, renamed)
            if excluded.isdisjoint({("", each.name), (each.table, each.name)})
        ]

    def _from(self, node: Any, scope: _Scope) -> _Columns:
        if node["type"] == "JOIN":
            return self._join(node, scope)
        columns = _renamed(self._relation(node, scope), node.get("column_name_alias", ()))
        table = (node["alias"] or node.get("table_name", "")).lower()
        return [_Column(column.name, column.marks, table) for column in columns]

    def _join(self, node: Any, scope: _Scope) -> _Columns:
        left = self._from(node["left"], scope)
        right = self._from(node["right"], scope.inside(left))
        self._visit(node["condition"], scope.inside(left + right))
        merged = set(map(str.lower, node["using_columns"]))
        left = _without_added(left, merged)
        if is_natural := node["ref_type"] == "NATURAL":
            merged = _by_name(left).keys() & _by_name(right).keys()
        groups = [group for name, group in _by_name(left + right).items() if name in merged]
        for group in groups:
            self._compare([column.marks for column in group])
        if is_natural:
            marks.require_no_added("NATURAL JOIN", map(_merged, groups))
        if node["join_type"] in ("SEMI", "ANTI"):
            return left
        return left + [column._replace(is_merged=column.is_merged or column.name in merged) for column in right]

    def _relation(self, node: Any, scope: _Scope) -> _Columns:
        match node:
            case {"type": "SUBQUERY"}:
                return self._query(node["subquery"]["node"], scope)
            case {"type": "BASE_TABLE"}:
                return self._table(node["table_name"].lower(), scope, [node["catalog_name"], node["schema_name"]])
            case {"type": "TABLE_FUNCTION"}:
                return self._table_function(node["function"], scope)
            case {"type": "EXPRESSION_LIST"}:
                rows = [[self._value(each, scope) for each in row] for row in node["values"]]
                return [_Column(f"col{at}", union(values)) for at, values in enumerate(zip(*rows, strict=True))]
            case {"type": "PIVOT"}:
                return self._pivot(node, scope)
            case {"type": "SHOW_REF", "show_type": "SUMMARY", "query": dict(query)}:
                self._query(query, scope)
        return []

    def _pivot(self, node: Any, scope: _Scope) -> _Columns:
        """Returns the columns that group the rows. Without `GROUP BY`, these are all that the pivot does not use."""
        columns = self._from(node["source"], scope)
        parts = [node["aggregates"], node["pivots"]]
        self._visit(parts, scope.inside(columns))
        if groups := set(map(str.lower, node["groups"])):
            return [each for each in _without_added(columns, groups) if each.name in groups]
        used = {path[-1] for path in map(path_of, tree.nodes(parts)) if path}
        columns = [each for each in columns if each.name not in used]
        if not node["unpivot_names"]:
            marks.require_no_added("PIVOT", (column.marks for column in columns))
        return columns

    def _variable(self, name: str) -> Marks:
        [kind] = self._connection.sql("SELECT getvariable(?)", params=[name]).types
        return marks.of_type(name, kind)

    def _table(self, name: str, scope: _Scope, qualifiers: Sequence[str] = ()) -> _Columns:
        if name in scope.ctes and not any(qualifiers):
            return scope.ctes[name]()
        if definition := self._user_views.get(name):
            before, text = split_query(definition)
            head = definition.removesuffix(text).partition("(")[2] if ")" in before else ""
            return _renamed(self._text(text), [token.strip('" ') for token in tokens(head)[:-2:2]])
        if name not in self._added and re.search(r"[./]", name):
            # A file, which DuckDB would have to read twice.
            return []
        try:
            table = self._connection.sql("FROM " + ".".join(quoted(part) for part in [*qualifiers, name] if part))
        except (duckdb.CatalogException, duckdb.BinderException):
            return []
        columns = []
        for column, kind in zip(table.columns, table.types, strict=True):
            found = marks.of_type(column, kind)
            if column in self._added.get(name, ()):
                found |= {Mark(Kind.ADDED, column, constant=name if column == DECODED.topic else None)}
            columns.append(_Column(column.lower(), found))
        return columns

    def _table_function(self, call: Any, scope: _Scope) -> _Columns:
        name = call["function_name"].lower()
        arguments = arguments_of(call)
        values = [self._value(each, scope) for each in arguments]
        text = constant_of(arguments[0]) if arguments else None
        if name in ("current_state", "query_table") and isinstance(text, str):
            return self._table((STATE if name == "current_state" else "") + text.lower(), scope)
        if name == "query" and isinstance(text, str):
            return self._text(text, scope)
        if name in self._macros:
            return self._macro(self._macros[name], values)
        return [_Column(name, union(values))] if name in ("unnest", "range", "generate_series") else []

    def _macro(self, macro: Macro, values: Sequence[Marks]) -> _Columns:
        return self._text(macro.query, _EMPTY.inside(list(map(_Column, macro.parameters, values))))

    def _value(self, node: Any, scope: _Scope) -> Marks:
        """Checks an expression, and returns its marks."""
        match node:
            case {"class": "COLUMN_REF"}:
                found = scope.find(path_of(node) or ())
            case {"class": "PARAMETER"}:
                found = self._parameters.get(node["identifier"].lower(), NONE)
            case {"class": "STAR"}:
                found = union(column.marks for column in self._star(node, scope))
            case {"class": "CAST", "child": child}:
                found = self._value(child, scope) or marks.of_text(tree.casts_to_instant(node) and constant_of(child))
            case {"class": "FUNCTION" | "WINDOW"}:
                found = self._call(node, scope)
            case {"class": "CASE", "case_checks": checks}:
                self._visit([each["when_expr"] for each in checks], scope)
                found = self._any_of([node["else_expr"], *(each["then_expr"] for each in checks)], scope)
            case {"type": "OPERATOR_COALESCE" | "OPERATOR_UNPACK" | "OPERATOR_TRY" | "ARRAY_CONSTRUCTOR"}:
                found = self._any_of(node["children"], scope)
            case {"type": "STRUCT_EXTRACT" | "ARRAY_EXTRACT", "children": [child, index]}:
                whole = self._value(child, scope)
                found = marks.field(whole, (str(constant_of(index)).lower(),)) or whole
            case {"class": "SUBQUERY", "subquery_type": "SCALAR"}:
                found = self._subquery(node, scope)
            case _:
                self._condition(node, scope)
                found = NONE
        return found

    def _condition(self, node: Any, scope: _Scope) -> None:
        """Checks a comparison, or another expression whose result has no marks."""
        match node:
            case {"class": "SUBQUERY", "child": child}:
                self._compare([self._subquery(node, scope), self._value(child, scope) if child else NONE])
            case {"class": "COMPARISON"}:
                self._compare([self._value(node["left"], scope), self._value(node["right"], scope)])
            case {"class": "BETWEEN"}:
                self._compare([self._value(node["input"], scope), self._any_of([node["lower"], node["upper"]], scope)])
            case {"type": "COMPARE_IN" | "COMPARE_NOT_IN", "children": [subject, *others]}:
                self._compare([self._value(subject, scope), self._any_of(others, scope)])
            case _:
                self._visit(list(node.values()), scope)

    def _any_of(self, expressions: Sequence[Any], scope: _Scope) -> Marks:
        return union(self._value(each, scope) for each in expressions)

    def _subquery(self, node: Any, scope: _Scope) -> Marks:
        return union(column.marks for column in self._query(node["subquery"]["node"], scope))

    def _call(self, node: Any, scope: _Scope) -> Marks:
        name = node["function_name"].lower()
        arguments = arguments_of(node)
        # In `at.date_trunc('day')`, the column looks like a schema.
        receiver = tuple(part.lower() for part in (node["catalog"], node["schema"]) if part not in ("", "main"))
        values = [scope.find(receiver)] if receiver else []
        for argument in arguments:
            inner = scope
            if argument["class"] == "LAMBDA":
                paths = filter(None, map(path_of, tree.nodes(argument["lhs"])))
                inner = scope.inside([_Column(path[0], union(values)) for path in paths])
            values.append(self._value(argument, inner))
        self._visit([node.get(part) for part in ("filter", "filter_expr", "order_bys", "orders")], scope)
        self._compare_rows("PARTITION BY", node.get("partitions", ()), scope)
        if node.get("distinct"):
            self._compare_rows("DISTINCT", [each for each in arguments if each["class"] != "STAR"], scope)
        if name in self._macros:
            return union(column.marks for column in self._macro(self._macros[name], values))
        if name == "getvariable" and isinstance(variable := constant_of(arguments[0]), str):
            return self._variable(variable)
        if name == "struct_pack":
            names = (each["alias"].lower() or (path_of(each) or ("",))[-1] for each in arguments)
            return union(map(marks.within, names, values))
        if name in ("strptime", "try_strptime") and (path := path_of(arguments[0])):
            form = constant_of(arguments[-1])
            is_local = isinstance(form, str) and "z" not in form.lower()
            return frozenset({Mark(Kind.LOCAL, path[-1])}) if is_local else NONE
        self._compare(marks.compared_in(name, values))
        return marks.of_call(name, values)

    def _visit(self, part: Any, scope: _Scope) -> None:
        """Checks all expressions in a part of the tree."""
        if isinstance(part, dict) and "class" in part:
            self._value(part, scope)
        elif isinstance(part, dict | list):
            for each in part.values() if isinstance(part, dict) else part:
                self._visit(each, scope)

    def _compare_rows(self, operation: str, expressions: Sequence[Any], scope: _Scope) -> None:
        marks.require_no_added(operation, [self._value(each, scope) for each in expressions])

    def _compare(self, values: Sequence[Marks], verb: str = "is compared with") -> None:
        if self._needs_zone and (time := marks.ambiguous_time(values)):
            # A new cursor has DuckDB's default, which is the zone of this machine.
            with self._connection.cursor() as cursor:
                [(zone,)] = cursor.execute("SELECT current_setting('TimeZone')").fetchall()
            raise marks.missing_zone(time, verb, zone)

    @cached_property
    def _user_views(self) -> dict[str, str]:
        return self._views.user_views()

    @cached_property
    def _macros(self) -> dict[str, Macro]:
        return self._views.user_macros()


def _named(found: Marks) -> Marks:
    return frozenset(mark for mark in found if mark.kind is not Kind.ADDED or mark.path)


def _without_added(columns: _Columns, names: Collection[str]) -> _Columns:
    return [each._replace(marks=_named(each.marks)) if each.name in names else each for each in columns]


def _merged(group: _Columns) -> Marks:
    """Returns the marks of columns that become one. If one side names an added column, the user wants to compare it."""
    found = union(column.marks for column in group)
    named = {column.name for column in group if column.marks == _named(column.marks)}
    return frozenset(mark for mark in found if mark.kind is not Kind.ADDED or mark.name not in named)


def _by_name(columns: _Columns) -> dict[str, _Columns]:
    groups: dict[str, _Columns] = {}
    for column in columns:
        groups.setdefault(column.name, []).append(column)
    return groups


def _renamed(columns: _Columns, names: Sequence[str]) -> _Columns:
    renamed = [_Column(name.lower(), _named(each.marks)) for name, each in zip(names, columns, strict=False)]
    return renamed + columns[len(names) :]


def _matches(pattern: str, name: str) -> bool:
    with suppress(re.error):
        return re.search(pattern, name, re.IGNORECASE) is not None
    return False


def _with_constants(columns: _Columns, where: Any) -> _Columns:
    """Notes the added columns to which a condition leaves one value, as `__partition = 0` does."""
    constants: dict[Path | None, str] = {}
    for condition in tree.conjuncts(where):
        match condition:
            case {"type": "OPERATOR_IS_NULL" | "OPERATOR_NOT" as kind, "children": [subject]}:
                constants[path_of(subject)] = kind
            case {"type": "COMPARE_EQUAL", "left": left, "right": right}:
                for subject, value in ((left, right), (right, left)):
                    if value["class"] in ("CONSTANT", "PARAMETER"):
                        constants[path_of(subject)] = f"{value.get('identifier')} {constant_of(value)}"
    noted = []
    for column in columns:
        constant = constants.get((column.table, column.name)) or constants.get((column.name,))
        found = frozenset(mark._replace(constant=constant or mark.constant) for mark in column.marks)
        noted.append(column._replace(marks=found))
    return noted
