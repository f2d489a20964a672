"""Keeps `ON DELETE CASCADE`, `SET NULL` and `SET DEFAULT` away from the rows that another pipeline has written.

Pipelines share no order. If a parent is deleted and inserted again, a sink that is behind would delete its new
children. So such a foreign key is treated like `RESTRICT`: the deletion is deferred until the other pipeline has
deleted or changed the children, or until the parent is inserted again.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from headwater.connect._json import dumps, loads
from headwater.connect._rows import Row
from headwater.connect._sql.database import MARK, POSITIONS, Postgres, for_postgres, quote, quote_table, select_rows

_CASCADES = "confdeltype in ('c', 'n', 'd') and conparentid = 0"
# For each foreign key to a table: the child table, the join condition, and each other table that a cascade reaches.
_REACHED = f"""with recursive reached(first, child) as (
        select oid, conrelid from pg_constraint where confrelid = to_regclass({MARK}) and {_CASCADES}
        union select first, conrelid from reached join pg_constraint on confrelid = child and {_CASCADES})
    select conrelid::regclass::text, (
        select string_agg('child.' || quote_ident(c.attname) || ' = parent.' || quote_ident(p.attname), ' and ')
        from unnest(conkey, confkey) as pair(of_child, of_parent), pg_attribute c, pg_attribute p
        where (c.attrelid, c.attnum, p.attrelid, p.attnum) = (conrelid, of_child, confrelid, of_parent)
    ), nspname, relname from reached, pg_constraint k, pg_class t, pg_namespace n
    where k.oid = first and t.oid = child and n.oid = relnamespace and child <> confrelid"""


def cascades_to_itself(database: Postgres, table: str) -> bool:
    sql = f"select 1 from pg_constraint where conrelid = confrelid and conrelid = to_regclass({MARK}) and {_CASCADES}"
    return bool(database.value(sql, quote_table(table)))


def cascading_updates(database: Postgres, table: str) -> list[str]:
    """Returns the tables in which an update outside the primary key changes rows of `table`."""
    sql = f"""select distinct confrelid::regclass::text from pg_constraint k
        where conrelid = to_regclass({MARK}) and confrelid <> conrelid and confupdtype in ('c', 'n', 'd')
        and conparentid = 0 and not exists (
            select from pg_constraint where conrelid = k.confrelid and contype = 'p' and k.confkey <@ conkey)"""
    return [parent for (parent,) in database.execute(sql, quote_table(table))]


def blocked_deletions(
    database: Postgres, table: str, key_types: Mapping[str, str], rows: Sequence[Row] | None
) -> dict[int, str]:
    """Returns the reason for each of the rows, by index, that must not be deleted yet. None checks the whole table."""
    if not (reached := database.execute(_REACHED, quote_table(table)).fetchall()):
        return {}
    parents, parameters = f"{quote_table(table)} parent, (select 0 as headwater_index) given", []
    if rows is not None:
        types = {**key_types, "headwater_index": "int"}
        numbered = [replace(row, fields=row.fields | {"headwater_index": index}) for index, row in enumerate(rows)]
        parents = f"{quote_table(table)} parent join ({select_rows(types, MARK)}) given using ({quote(*key_types)})"
        parameters = [dumps(for_postgres(types, numbered))]
    # The lock keeps other pipelines from adding a child between the check and the deletion.
    database.execute(f"select count(*) from (select from {parents} for update of parent) locked", *parameters)
    reasons = {}
    for child, condition, schema, name in reached:
        if _has_pipeline(database, schema, name):
            sql = f"""select distinct headwater_index from {parents} where exists (select from {child} child
                where {condition} and (child.tableoid, child.ctid) <> (parent.tableoid, parent.ctid))"""
            reason = f"rows of `{child}` still refer to it, and `ON DELETE` could change a pipeline's rows in `{name}`"
            reasons.update({index: reason for (index,) in database.execute(sql, *parameters)})
    return reasons


def _has_pipeline(database: Postgres, schema: str, table: str) -> bool:
    """Returns whether a sink writes this table. If its position cannot be read, assumes so."""
    for positions in (f"{quote(schema)}.{POSITIONS}", POSITIONS):
        may_read = database.value(f"select has_table_privilege(to_regclass({MARK}), 'select')", positions)
        states = database.execute(f"select state from {positions}") if may_read else ()
        if may_read is False or any(loads(state).get("table") in (table, f"{schema}.{table}") for (state,) in states):
            return True
    return False
