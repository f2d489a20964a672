"""Keeps a publication of ours from making the application's statements fail.

PostgreSQL publishes any table. It then rejects each `UPDATE` and `DELETE` of a table or a partition that has no replica
identity, and since version 18 of one whose identity has a generated column (`CheckCmdReplicaIdentity`). Its other two
rules are about column lists and row filters, which our publications do not have.
"""

from __future__ import annotations

from collections.abc import Iterable

from headwater.connect._connector import START_AGAIN, PipelineError
from headwater.connect._sql.database import MARK, quote_table
from headwater.connect._sql.postgres import Postgres
from headwater.errors import ConfigError

# Returns the tables whose updates a publication would prevent: the OID, the name of the table or of one of its
# partitions, and the generated column if that is why.
# Partitions do not inherit the replica identity. Unlike `pg_partition_tree`, this waits for no lock.
_UNPUBLISHABLE = f"""with recursive tree(root, id) as (select id, id from unnest({MARK}::oid[]) id union all
        select root, inhrelid from tree, pg_inherits, pg_class c
        where inhparent = id and c.oid = inhrelid and relispartition)
    select distinct on (root) root, nspname || '.' || relname, generated
    from tree join pg_class c on c.oid = id join pg_namespace n on n.oid = relnamespace
    left join pg_index on indrelid = id and indisvalid and indimmediate
        and case relreplident when 'd' then indisprimary when 'i' then indisreplident end,
    lateral (select min(attname::text) as generated from pg_attribute
        where attrelid = id and attgenerated <> '' and not attisdropped
        and (relreplident = 'f' or attnum = any((indkey::int2[])[:indnkeyatts - 1]))
        and {MARK} and current_setting('server_version_num')::int >= 180000) g
    where (relreplident <> 'f' and indrelid is null or generated is not null) and ({{}}) order by 1, 2"""
_IS_PUBLISHED_KIND = "relkind = 'r' and relpersistence = 'p'"


def check_identity(database: Postgres, table: str, oid: int, *, is_ours: bool) -> None:
    """Checks a table before it is published. `is_ours` says whether the pipeline creates the publication."""
    sql = f"""select 1 from pg_class c where oid = {MARK} and relkind = 'p'
        and not exists (select from pg_index where indrelid = c.oid and indisprimary and indimmediate)"""
    if is_ours and database.value(sql, oid):
        raise ConfigError(
            f"a new partition of `{table}` would have no replica identity, so PostgreSQL would reject its updates once "
            "the table is published",
            hint="add a primary key that is not deferrable. Or give each partition, also later ones, `REPLICA IDENTITY "
            "FULL`, and name your own `publication`",
        )
    for _, name, generated in database.execute(_UNPUBLISHABLE.format("true"), [oid], is_ours):
        problem, remedy = _describe(name, generated)
        raise ConfigError(f"{problem}, so PostgreSQL would reject its updates once it is published", hint=remedy)


def withdraw_if_harmful(database: Postgres, publication: str, oids: Iterable[int]) -> None:
    """Removes the tables from our publication whose updates fail after a schema change, and stops the pipeline."""
    harmful = database.execute(_UNPUBLISHABLE.format(_IS_PUBLISHED_KIND), list(oids), True).fetchall()
    if not harmful:
        return
    sql = f"""select prrelid::regclass::text from pg_publication_rel, pg_publication p
        where prpubid = p.oid and pubname = {MARK} and prrelid = {MARK}"""
    for oid, _, _ in harmful:
        if table := database.value(sql, publication, oid):
            database.execute(f"alter publication {publication} drop table only {table}")
    (_, name, generated), *others = harmful
    problem, remedy = _describe(name, generated)
    more = "".join(f". `{other}` was removed too" for _, other, _ in others)
    raise PipelineError(
        f"{problem}, so PostgreSQL would reject its updates. It was removed from the publication{more}",
        hint=f"{remedy}; {START_AGAIN}",
    )


def _describe(table: str, generated: str | None) -> tuple[str, str]:
    alter = f"ALTER TABLE {quote_table(table)} REPLICA IDENTITY"
    if generated:
        problem = f"the replica identity of `{table}` has the generated column `{generated}`"
        return problem, f"give it a primary key of other columns, and run `{alter} DEFAULT`"
    return f"`{table}` has no replica identity", f"add a primary key, or run `{alter} FULL`"
