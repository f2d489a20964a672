"""What the planner knows about a query. Names are in lower case."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, NamedTuple

# Begins the name of the table behind `current_state(NAME)`. No topic has a space in its name.
STATE = "current state of "
# The table with the result of the last statement.
RESULT = "headwater_result.rows"
# SQL gives these names a value unless a column has them.
CLOCKS = ("current_date", "current_timestamp")
IDENTITIES = ("user", "current_user", "session_user", "current_role", "current_catalog", "current_schema")

# The parts of a name such as `t.a.b`. It is empty if an expression is no column.
Path = tuple[str, ...]


class Expression(NamedTuple):
    """A piece of SQL that only `syntax` can read, and the name of its column, if it uses one."""

    tree: Any
    column: Path = ()


class Condition(NamedTuple):
    """A part of `WHERE`. It has a `column` if it depends on nothing else, and an `operator` if it compares that."""

    column: Path
    expression: Expression
    operator: str = ""
    # Constants, of which one must match.
    values: tuple[Expression, ...] = ()
    # Whether it compares `decode(column)`.
    is_decoded: bool = False


class Limit(NamedTuple):
    # The `LIMIT`, followed by the `OFFSET` if there is one.
    counts: tuple[Expression, ...]
    # The column whose largest values it takes. It is empty if any rows will do.
    largest: Path = ()


class Output(NamedTuple):
    """An item of `SELECT`. A star has the name `*`, and its qualifier as the `column`."""

    name: str
    # None if the item is computed.
    column: Path | None
    # Whether it may be an aggregate, or compute something from a field.
    computes: bool = False
    excluded: frozenset[str] = frozenset()


class Input(NamedTuple):
    """A subquery in `FROM`, or the name of a table."""

    relation: Query | str
    alias: str = ""
    # Whether `WHERE` can be applied before the join.
    can_filter: bool = True


@dataclass(frozen=True)
class Query:
    """A `SELECT`. With the defaults, it may do anything with all rows and columns of its inputs."""

    inputs: tuple[Input, ...]
    outputs: tuple[Output, ...] = ()
    conditions: tuple[Condition, ...] = ()
    # The names in its expressions.
    columns: frozenset[Path] = frozenset()
    # The names without a table that its own clauses use and do not define.
    free_names: frozenset[str] = frozenset()
    # Whether it uses columns without naming them. A star that only passes them on does not.
    uses_all: bool = True
    # The columns of `JOIN … USING`.
    merged: frozenset[str] = frozenset()
    # The queries in its expressions.
    subqueries: tuple[Query, ...] = ()
    # Whether it has no grouping, `DISTINCT`, window or `unnest`. Aggregates look like other functions.
    keeps_rows: bool = False
    # None if it does not sort. Otherwise its first key, if that is a column in descending order.
    order: Path | None = None
    limit: Limit | None = None
    # Whether it uses only the types of its inputs.
    is_description: bool = False
