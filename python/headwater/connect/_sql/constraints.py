"""Decides whether the constraints between the rows of a table can hold for a topic.

Such a constraint needs the changes of different rows in their original order. A topic has that order only within one
partition, and never shares it with the topic of another table. The sink does not hold changes back until they fit,
because they can wait for each other, as when two rows swap a unique value.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from headwater.connect._sql.database import MARK, Database, quote, quote_table
from headwater.connect._sql.postgres import Postgres
from headwater.errors import ConfigError

_INSUFFICIENT_PRIVILEGE = "42501"


def check_foreign_keys(database: Database, table: str, *, changes_rows: bool) -> None:
    """Rejects foreign keys from the table, and also those to it if the sink updates and deletes rows."""
    if found := database.foreign_keys(table, with_incoming=changes_rows):
        name, child = found[0]
        raise ConfigError(
            f"the foreign key `{name}` of `{child}` cannot hold, because related rows can arrive in any order",
            hint="set `replica = true` to skip foreign keys, cascades and triggers, or drop the foreign key",
        )


def check_unique(
    database: Database, table: str, key: Sequence[str], written: Iterable[str], partition_count: int
) -> None:
    """Rejects the unique constraints whose values can move between the rows of upserts from different partitions.

    `written` has the columns that the records are known to fill. Values that the table generates itself never move.
    """
    if not key or partition_count == 1:
        return
    for name, columns, has_generator in database.unique_constraints(table):
        folded = set(map(database.fold, columns))
        has_key = folded.issuperset(map(database.fold, key))
        is_generated = has_generator and folded.isdisjoint(map(database.fold, written))
        if not (has_key or is_generated):
            raise ConfigError(
                f"the constraint `{name}` of `{table}` cannot hold, because the topic has {partition_count} partitions,"
                " so a row can get a value before another row has given it up",
                hint=unique_hint(database),
            )


def judges_rows(database: Database, table: str, key: Sequence[str]) -> bool:
    """Returns whether the table has a rule, or a unique constraint that an upsert with this key can violate."""
    folded = set(map(database.fold, key))
    return database.has_rules(table) or any(
        not folded.issubset(map(database.fold, columns)) for _, columns, _ in database.unique_constraints(table)
    )


def unique_hint(database: Database) -> str:
    """Returns what to do about a unique constraint besides the key."""
    other = ", or make it `DEFERRABLE` and set `replica = true`" if isinstance(database, Postgres) else ""
    return f"replace the constraint with an index that is not unique{other}"


def act_as_replica(database: Database, table: str) -> None:
    """Turns off foreign keys, deferrable constraints and triggers until the transaction ends."""
    if not isinstance(database, Postgres):
        raise ConfigError("`replica` needs PostgreSQL", hint="remove it: in SQLite, the sink never checks foreign keys")
    if database.value(f"select relkind = 'v' from pg_class where oid = to_regclass({MARK})", quote_table(table)):
        # Without its `INSTEAD OF` trigger, a view would discard the rows.
        raise ConfigError(f"`replica` needs a table, but `{table}` is a view", hint="write to the table of the view")
    try:
        database.execute("set local session_replication_role = replica")
    except database.driver.Error as error:
        if error.pgcode != _INSUFFICIENT_PRIVILEGE:
            raise
        grant = f"GRANT SET ON PARAMETER session_replication_role TO {quote(database.connection.info.user)}"
        raise ConfigError(
            "`replica` needs the permission to set `session_replication_role`",
            hint=f"run `{grant}`; before PostgreSQL 15, connect as a superuser",
        ) from None
