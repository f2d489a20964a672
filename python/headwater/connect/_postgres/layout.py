"""Finds the schema changes that alter the rows of a PostgreSQL table without a trace in the replication stream.

It compares the catalog with the layout that the position has stored. An event trigger would need a superuser.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TypedDict

from headwater.connect._postgres.pgoutput import Relation
from headwater.connect._sql.database import MARK
from headwater.connect._sql.postgres import Postgres

_WIDER = {("smallint", "integer"), ("smallint", "bigint"), ("integer", "bigint")}
_TREE = f"""with recursive tree(id, attached) as (select {MARK}::oid, null::text union all
        select inhrelid, i.xmin::text from tree, pg_inherits i, pg_class c
        where inhparent = id and c.oid = inhrelid and relispartition)
    select json_build_object(
        'columns', (select coalesce(json_object_agg(attnum, json_build_array(attname, xmin, atttypid::regtype)), '{{}}')
            from pg_attribute where attrelid = root.oid and attnum > 0 and not attisdropped),
        'labels', (select coalesce(json_object_agg(oid, json_build_array(enumlabel, xmin)), '{{}}') from pg_enum
            where enumtypid in (select unnest(array[t.oid, typelem, typbasetype]) from pg_attribute, pg_type t
            where attrelid = root.oid and t.oid = atttypid)),
        'key', (select (indkey::int2[])[:indnkeyatts - 1] from pg_index
            where indrelid = root.oid and (indisprimary or indisreplident) order by indisreplident desc limit 1),
        'partitions', (select coalesce(json_object_agg(id, attached), '{{}}') from tree where id <> root.oid),
        'files', (select json_object_agg(id, relfilenode) from tree, pg_class c where c.oid = id))
    from pg_class root where oid = {MARK}"""


class Layout(TypedDict):
    """The catalog's view of a table, by column number and OID."""

    # The name, the transaction that has last altered the column, and the type.
    columns: dict[str, list[str]]
    # The values of the enums that the columns use, and the transaction that has last altered each.
    labels: dict[str, list[str]]
    key: list[int] | None
    # The transaction that has attached the partition.
    partitions: dict[str, str]
    # A rewrite, `TRUNCATE` and `VACUUM FULL` give the table or partition a new file.
    files: dict[str, str]


def read_layout(database: Postgres, oid: int) -> Layout | None:
    """Returns None if the table was dropped."""
    layout: Layout | None = database.value(_TREE, oid, oid)
    return layout


def breaking_changes(database: Postgres, oid: int, old: Layout, new: Layout, compared: int) -> Iterator[str]:
    """Describes the changes after which copies must be rebuilt. `old` includes all transactions before `compared`."""
    if old["key"] != new["key"]:
        yield "the key was changed"
    for number, (name, altered, kind) in old["columns"].items():
        name_now, altered_now, kind_now = new["columns"].get(number, (name, altered, kind))
        if name_now != name:
            yield f"the column `{name}` was renamed to `{name_now}`"
        elif altered_now != altered and _rewritten(old, new) and (kind, kind_now) not in _WIDER:
            # A conversion writes every row again. `VACUUM FULL` and `CLUSTER` keep the transactions of rows.
            if _has_row(database, oid, f"age(xmin) > age('{compared}'::xid) and age('{compared}'::xid) >= 0"):
                continue
            # Rows written after the change reach the copies through their own events, so only older rows matter.
            # A changed key always matters, because no event removes the rows with the old keys.
            if int(number) in (new["key"] or ()) or _has_row(database, oid, f"age(xmin) >= age('{altered_now}'::xid)"):
                yield f"the column `{name}` was altered and the table rewritten"
    for number, (label, _) in old["labels"].items():
        label_now = new["labels"].get(number, [label])[0]
        if label_now != label:
            yield f"the enum value `{label}` was renamed to `{label_now}`"
    if old["partitions"].items() - new["partitions"].items():
        yield "a partition was detached or dropped"
    if any(_came_with_rows(database, oid, each) for each in new["partitions"].keys() - old["partitions"].keys()):
        yield "a partition with rows was attached"


def other_changes(database: Postgres, oid: int, old: Layout, new: Layout) -> Iterator[str]:
    """Describes the changes that are routine, but may also leave copies different."""
    for number in old["columns"].keys() - new["columns"].keys():
        yield f"the column `{old['columns'][number][0]}` was dropped, but copies keep its values"
    for number, (name, _, kind) in new["columns"].items():
        if number in old["columns"] and (old["columns"][number][2], kind) in _WIDER:
            yield f"the column `{name}` was widened to `{kind}`; rebuild the copies if `USING` has changed its values"
    sql = f"select atthasmissing from pg_attribute where attrelid = any({MARK}::oid[]) and attname = {MARK}"
    for number in new["columns"].keys() - old["columns"].keys():
        name = new["columns"][number][0]
        if _rewritten(old, new) or (True,) in database.execute(sql, list(new["files"]), name):
            yield f"the column `{name}` was added, and its default reaches copies only with the next change of a row"
    for number, (label, altered) in old["labels"].items():
        label_now, altered_now = new["labels"].get(number, (label, altered))
        if label_now == label and altered_now != altered:
            yield f"the enum value `{label}` was altered; if it had another name for a while, copies may have that"
    if _rewritten(old, new) - {str(oid)}:
        yield "a partition was rewritten or truncated; copies keep the rows of a partition that is truncated alone"


def undone_changes(relation: Relation, layouts: Sequence[Layout]) -> Iterator[str]:
    """Describes what the events of a table have, but neither its stored layout nor the current one."""
    names: set[str] = set()
    keys = []
    for layout in layouts:
        columns = layout["columns"]
        names.update(name for name, *_ in columns.values())
        keys.append({columns[str(number)][0] for number in layout["key"] or ()})
    for name in sorted({column.name for column in relation.columns} - names):
        yield f"some events have a column `{name}` that is gone; if it was renamed, copies have its values there"
    if not any(_has_order_of(relation, layout) for layout in layouts):
        yield "some events have their columns in another order; if columns swapped names, copies have them mixed up"
    if relation.identity and set(relation.identity) not in keys:
        yield f"some events have the key `{'`, `'.join(relation.identity)}`, which is gone, so copies may be wrong"


def _has_order_of(relation: Relation, layout: Layout) -> bool:
    numbers = {name: int(number) for number, (name, *_) in layout["columns"].items()}
    order = [numbers[column.name] for column in relation.columns if column.name in numbers]
    return order == sorted(order)


def _rewritten(old: Layout, new: Layout) -> set[str]:
    return {oid for oid, file in old["files"].items() if new["files"].get(oid, file) != file}


def _came_with_rows(database: Postgres, oid: int, partition: str) -> bool:
    """Looks for a row that was written before the partition was attached. Later rows have events."""
    sql = f"""select coalesce(pg_get_partition_constraintdef(inhrelid), 'true'),
        i.xmin, i.cmin, t.xmin from pg_inherits i, pg_type t where inhrelid = {MARK} and typrelid = inhrelid"""
    for bounds, attached, command, created in database.execute(sql, partition):
        earlier = f"xmin = '{attached}' and cmin::text::bigint < {command}"
        if created != attached:
            earlier += f" or age(xmin) > age('{attached}'::xid)"
        # Query the parent, because partitions do not inherit the right to read.
        return _has_row(database, oid, f"({bounds}) and ({earlier})")
    return False


def _has_row(database: Postgres, oid: int, condition: str) -> bool:
    table = database.value(f"select {MARK}::regclass::text", oid)
    return bool(database.value(f"select true from {table} where {condition} limit 1"))
