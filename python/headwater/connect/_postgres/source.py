"""Captures the changes of PostgreSQL tables: the publication, the slot and the snapshot.

The entry `phase` of the position tells a restart what to do:

    (none)     nothing was created, so a slot with our name belongs to someone else
    snapshot   no row was committed: create the slot again, which gives a snapshot that matches it exactly
    partial    a long snapshot committed some rows: keep the slot, which has their changes, and continue after `row`
    stream     continue at the entry `at`

The entry `tables` has the OID of each table, because a name can move to another table. `layout TABLE` is what
`layout.py` compares with the catalog, and includes all transactions before the entry `compared`.
"""

from __future__ import annotations

import time
import zlib
from collections.abc import Generator, Iterator
from contextlib import closing
from dataclasses import dataclass
from itertools import chain, pairwise
from typing import Any, Literal

from headwater._arguments.durations import Duration
from headwater._runtime.waits import wait_while
from headwater.connect._connector import (
    BATCH_BYTES_MAX,
    BATCH_RECORDS_MAX,
    START_AGAIN,
    Batch,
    Context,
    PipelineError,
    Source,
)
from headwater.connect._postgres.change_events import Events, Options, topic_name, transaction_at
from headwater.connect._postgres.identity import check_identity, withdraw_if_harmful
from headwater.connect._postgres.layout import breaking_changes, other_changes, read_layout, undone_changes
from headwater.connect._postgres.pgoutput import Column, Relation, Values
from headwater.connect._postgres.replication import Stream
from headwater.connect._sql.connector import DatabaseConnector
from headwater.connect._sql.database import MARK, await_transactions, quote_table
from headwater.connect._sql.postgres import Postgres
from headwater.errors import ConfigError

SNAPSHOT_COMMIT_SECONDS = 600
_VERIFY_SECONDS = 10
_WRITERS = "select pid, transactionid::text from pg_locks where locktype = 'transactionid' and granted and pid > 0"
# Marks the publications that we may drop.
_OUR_COMMENT = "created by a Headwater pipeline"
_OUR_SLOT = f"from pg_replication_slots where slot_name = {MARK} and database = current_database()"


@dataclass(kw_only=True)
class PostgresSource(DatabaseConnector, Source):
    """Sends a consistent snapshot of tables and then each change exactly once, as Debezium's JSON events.

    Needs PostgreSQL 13 or later with `wal_level = logical`, and a user with `REPLICATION`. The server retains WAL for
    the pipeline while it is stopped, until you `reset` it.

    A new topic keeps every change for 7 days, and the last one of each row for good. For a table without a key, it
    keeps all changes. `topic_config` overrides this.

    Attributes:
        url: `postgresql://user@host:port/database`, with parameters of libpq such as `?sslmode=verify-full`.
        password: the password of the user.
        tables: names as `schema.table`, or `table` in `public`. Each needs a primary key or a replica identity.
        topic_prefix: topics are named `prefix.schema.table`; None is the name of the pipeline.
        schemas: include the schema in each record. Readers need it to decode decimals and times.
        start: "earliest" begins with a snapshot. "latest" sends only the changes after the first start.
        publication: an existing publication. None creates one, for which the user must own the tables.
        on_data_loss: "warn" continues if something else has advanced or recreated the replication slot, or if the
            topics were copied without the position.
        on_schema_change: "warn" continues after a change that has no events: a renamed or rewritten column, a new key,
            a renamed enum value, a detached partition, or an attached one with rows.
        truncates: False skips `TRUNCATE`, so copies of the table keep their rows.
    """

    tables: list[str]
    topic_prefix: str | None = None
    schemas: bool = True
    start: Literal["earliest", "latest"] = "earliest"
    publication: str | None = None
    on_data_loss: Literal["fail", "warn"] = "fail"
    on_schema_change: Literal["fail", "warn"] = "fail"
    truncates: bool = True
    interval: Duration = 0

    lag_unit = "bytes"
    # The default of `transaction.max.timeout.ms`.
    transaction_timeout = "15m"

    @property
    def _tables(self) -> list[str]:
        return sorted({table if "." in table else f"public.{table}" for table in self.tables})

    def _known_topics(self, name: str) -> list[str]:
        return [topic_name(self.topic_prefix or name, table) for table in self._tables]

    def _open(self, *, replication: bool = False) -> closing[Postgres]:
        return closing(Postgres(self.url, self.password, replication=replication))

    def identity(self) -> dict[str, Any]:
        return super().identity() | {"tables": self._tables, "topic_prefix": self.topic_prefix}

    def check(self, context: Context) -> None:
        with self._open() as database, self._open(replication=True):
            # Closing the connection rolls this back.
            database.begin()
            self._publish(database, _slot(context.name))

    def reset(self, context: Context) -> None:
        slot = _slot(context.name)
        with self._open() as database:
            if self.replaces != slot:
                _check_slot_is_ours(database, context)
                _check_slot_is_not_newer(database, context)
            _drop_slot(database, slot)
            if not self.publication and not _is_foreign_publication(database, slot):
                database.execute(f"drop publication if exists {slot}")

    def _publish(self, database: Postgres, slot: str) -> None:
        if database.value("show wal_level") != "logical":
            raise ConfigError(
                "`wal_level` is not `logical`", hint="`ALTER SYSTEM SET wal_level = logical`, and restart"
            )
        _check_commits_never_wait(database)
        if not self.tables or len({topic_name("", table) for table in self._tables}) < len(self._tables):
            raise ConfigError("`tables` must name at least one table, and no two that get the same topic")
        for table in self._tables:
            _check_table(database, table, is_ours=not self.publication)
        if not self.publication:
            if _is_foreign_publication(database, slot):
                raise ConfigError(
                    f"the publication `{slot}` exists, but no pipeline has created it",
                    hint=f'rename the pipeline, or use that publication with the setting `publication="{slot}"`',
                )
            tables = ", ".join(f"only {quote_table(table)}" for table in self._tables)
            database.execute(
                f"drop publication if exists {slot};"
                f"create publication {slot} for table {tables} with (publish_via_partition_root);"
                f"comment on publication {slot} is '{_OUR_COMMENT}'"
            )
        self._oids = {table: _oid(database, table) for table in self._tables}
        self._verify(database, slot)

    def _verify(self, database: Postgres, slot: str) -> None:
        """Checks that the tables are still published. The stream does not show that a table was recreated."""
        publication = self.publication or slot
        sql = f"select schemaname || '.' || tablename from pg_publication_tables where pubname = {MARK}"
        published = {table for (table,) in database.execute(sql, publication)}
        if missing := set(self._tables) - published:
            raise PipelineError(f"`{min(missing)}` is not in the publication `{publication}`", hint=START_AGAIN)
        for table, oid in self._oids.items():
            if _oid(database, table) != oid:
                raise PipelineError(f"`{table}` was replaced by another table with that name", hint=START_AGAIN)

    def read(self, context: Context) -> Generator[Batch, None, None]:
        slot = _slot(context.name)
        phase = context.position.get("phase")
        at = context.position.get("at", [])
        self._layouts = {name: entry for name, entry in context.position.items() if name.startswith("layout ")}
        self._compared = context.position.get("compared", 0)
        with self._open() as database, self._open(replication=True) as replication:
            _check_slot_is_ours(database, context)
            if phase and not self.publication:
                withdraw_if_harmful(database, slot, context.position["tables"].values())
            if phase in (None, "snapshot"):
                self._publish(database, slot)
                yield Batch(position={"phase": "snapshot", "tables": self._oids})
                # Creating a slot waits for open transactions. Wait here first, to tell the user for which one.
                await_transactions(lambda: set(database.execute(_WRITERS)))
                replication.execute("set idle_in_transaction_session_timeout = 0")
                _drop_slot(database, slot)
                _, lsn, exported, _ = replication.execute(f"CREATE_REPLICATION_SLOT {slot} LOGICAL pgoutput").fetchone()
                at = [int(database.value(f"select {MARK}::pg_lsn - '0/0'", lsn)), 0]
                yield from self._snapshot(database, context, at, exported)
            else:
                self._resume(database, context, slot)
            if phase == "partial":
                yield from self._snapshot(database, context, at, None)
            sql = f"""select pubinsert and pubupdate and pubdelete and pubtruncate
                from pg_publication where pubname = {MARK}"""
            if database.value(sql, self.publication) is False:
                context.warn(f"the publication `{self.publication}` leaves out inserts, updates, deletes or truncates")
            yield from self._stream(database, replication, context, at)

    def _stream(self, database: Postgres, replication: Postgres, context: Context, at: list[int]) -> Iterator[Batch]:
        slot = _slot(context.name)
        verify_at = 0.0
        compare_at = 0.0

        def events(relation: Relation) -> Events | None:
            # The server describes a table again before its first change after `ALTER TABLE`.
            described.add(relation.oid)
            self._check_relation(database, context, relation)
            return self._events(database, context, relation)

        described: set[int] = set()
        confirmed = int(database.value(f"select confirmed_flush_lsn - '0/0' {_OUR_SLOT}", slot))
        stream = Stream(events, {**context.position, "at": at}, confirmed)
        for batch in stream.batches(database, replication, slot, self.publication or slot):
            if time.monotonic() >= compare_at:
                described.update(self._oids.values())
                compare_at = time.monotonic() + _VERIFY_SECONDS
            if described and not self.publication:
                # All tables, because a change of one of them may stop the pipeline.
                withdraw_if_harmful(database, slot, self._oids.values())
            if layouts := self._compare_layouts(database, context, described):
                yield Batch(position=layouts)
            described.clear()
            yield batch
            if batch.caught_up and time.monotonic() >= verify_at:
                self._verify(database, slot)
                verify_at = time.monotonic() + _VERIFY_SECONDS

    def _check_relation(self, database: Postgres, context: Context, relation: Relation) -> None:
        """Reports a schema change that was undone before the catalog was compared."""
        for table, oid in self._oids.items():
            if oid != relation.oid:
                continue
            layouts = self._layouts.get(f"layout {table}"), read_layout(database, relation.oid)
            for change in undone_changes(relation, [layout for layout in layouts if layout]):
                context.warn(f"in `{table}`, {change}")

    def _compare_layouts(self, database: Postgres, context: Context, oids: set[int]) -> dict[str, Any]:
        """Reports the schema changes of these tables, and returns the entries of the position that change."""
        changed: dict[str, Any] = {}
        compared = self._compared
        if oids >= set(self._oids.values()):
            self._compared = database.value("select txid_snapshot_xmin(txid_current_snapshot()) % 4294967296")
        if self._compared != compared:
            changed["compared"] = self._compared
        for table, oid in self._oids.items():
            if oid not in oids:
                continue
            entry = f"layout {table}"
            old = self._layouts.get(entry)
            new = read_layout(database, oid)
            if not new or new == old:
                continue
            if changes := ", and ".join(breaking_changes(database, oid, old or new, new, compared)):
                problem = f"in `{table}`, {changes}; this has no events, so copies of the table may be wrong"
                if self.on_schema_change == "fail":
                    raise PipelineError(problem, hint=f'{START_AGAIN}, and `on_schema_change="warn"` continues')
                context.warn(problem)
            for change in other_changes(database, oid, old or new, new):
                context.warn(f"in `{table}`, {change}")
            changed[entry] = new
            self._layouts[entry] = new
        return changed

    def _resume(self, database: Postgres, context: Context, slot: str) -> None:
        self._oids = context.position["tables"]
        if sorted(self._oids) != self._tables:
            earlier = ", ".join(self._oids)
            raise PipelineError(
                f"`tables` was {earlier} at first", hint=f"use a second pipeline for others; {START_AGAIN}"
            )
        _release_slot(database, slot)
        confirmed = database.value(f"select confirmed_flush_lsn - '0/0' {_OUR_SLOT} and wal_status <> 'lost'", slot)
        if confirmed is None:
            raise PipelineError(
                f"the replication slot `{slot}` is gone or invalid, so changes are lost", hint=START_AGAIN
            )
        if database.value("select pg_current_wal_insert_lsn() - '0/0'") < context.position["at"][0]:
            raise PipelineError("the database is behind the stored position, as if it was restored", hint=START_AGAIN)
        if confirmed > context.position["at"][0]:
            problem = f"the replication slot `{slot}` is ahead of the stored position, so changes may be lost"
            if self.on_data_loss == "fail":
                raise PipelineError(problem, hint=f'{START_AGAIN}, and `on_data_loss="warn"` continues')
            context.warn(problem)

    def _events(self, database: Postgres, context: Context, relation: Relation) -> Events | None:
        """Returns the encoder of a table, or None if it is not one of ours. A renamed table keeps its topic."""
        for table, oid in self._oids.items():
            if oid == relation.oid:
                schema, _, name = table.partition(".")
                relation = relation._replace(schema=schema, name=name)
                row_filter = self._published(database, table).get("rowfilter") or "true"
                options = Options(self.topic_prefix or context.name, self.schemas, self.truncates, row_filter)
                return Events(database, context, options, relation)
        return None

    def _published(self, database: Postgres, table: str) -> dict[str, Any]:
        # As JSON, because column lists and row filters only exist since PostgreSQL 15.
        sql = f"""select to_json(p) from pg_publication_tables p
            where pubname = {MARK} and schemaname || '.' || tablename = {MARK}"""
        return database.value(sql, self.publication, table) or {}

    def _snapshot(self, database: Postgres, context: Context, at: list[int], exported: str | None) -> Iterator[Batch]:
        database.execute("begin isolation level repeatable read, read only")
        if exported:
            database.execute(f"set transaction snapshot {MARK}", exported)
        # Without row security, a policy that would hide rows is an error.
        database.execute("set local row_security = off; set local idle_in_transaction_session_timeout = 0")
        # A table that is rewritten before we reach it would appear empty.
        database.execute(f"lock {', '.join(map(quote_table, self._tables))} in access share mode")
        yield Batch(position=self._compare_layouts(database, context, set(self._oids.values())), commit=False)
        number = database.value("select txid_snapshot_xmax(txid_current_snapshot()) % 4294967296")
        # Readers compare this with the time of a truncation, so it must come from the same clock.
        micros = database.value("select (extract(epoch from now()) * 1000000)::bigint")
        transaction = transaction_at(micros, number, at[0] - 1)
        first = context.position.get("row", {}).get("table", "")
        tables = [table for table in self._tables if self.start == "earliest" and table >= first]
        rows = chain.from_iterable(self._rows(database, context, table) for table in tables)
        messages = []
        size = 0
        began = time.monotonic()
        for row, following in pairwise(chain(rows, [None])):
            assert row is not None
            events, values = row
            messages.append(events.read(values, transaction, at[0], "true" if following else "last"))
            size += len(messages[-1].value)
            if len(messages) >= BATCH_RECORDS_MAX or size >= BATCH_BYTES_MAX:
                is_due = time.monotonic() - began >= SNAPSHOT_COMMIT_SECONDS
                last = {"table": events.table, "key": events.key_texts(values)}
                yield Batch(messages, {"phase": "partial", "at": at, "row": last} if is_due else None, commit=is_due)
                messages = []
                size = 0
                if is_due:
                    began = time.monotonic()
        database.execute("commit")
        yield Batch(messages, {"phase": "stream", "at": at, "row": None})

    def _rows(self, database: Postgres, context: Context, table: str) -> Iterator[tuple[Events, Values]]:
        name = quote_table(table)
        published = self._published(database, table)
        sql = f"""select attname, atttypid, atttypmod, attgenerated from pg_attribute
            where attrelid = {MARK}::regclass and attnum > 0 and not attisdropped order by attnum"""
        columns = []
        for *column, generated in database.execute(sql, name):
            if generated:
                context.warn(f"the generated column `{table}.{column[0]}` is not replicated")
            elif "attnames" not in published or column[0] in published["attnames"]:
                columns.append(Column(*column))
        schema, _, short_name = table.partition(".")
        events = self._events(database, context, Relation(self._oids[table], schema, short_name, columns, []))
        assert events is not None
        last = context.position.get("row", {})
        after = {}
        if last.get("table") == table:
            if events.key and list(last["key"]) == events.key:
                after = last["key"]
                context.warn("an interrupted snapshot continues, so its other rows already include later changes")
            else:
                context.warn(
                    f"the snapshot of `{table}` was interrupted and has no key to continue at, so rows are repeated"
                )
        yield from ((events, row) for row in events.rows(after))


def _oid(database: Postgres, table: str) -> int:
    oid = database.value(f"select to_regclass({MARK})::oid", quote_table(table))
    if oid is None:
        raise ConfigError(f"the table `{table}` does not exist")
    return int(oid)


def _check_table(database: Postgres, table: str, *, is_ours: bool) -> None:
    """`is_ours` says whether the pipeline creates the publication."""
    check_identity(database, table, _oid(database, table), is_ours=is_ours)
    database.execute(f"select * from {quote_table(table)} limit 0")


def _check_commits_never_wait(database: Postgres) -> None:
    """PostgreSQL takes any connection for replication as a standby, and `*` makes each of them synchronous."""
    if "*" in database.value("show synchronous_standby_names"):
        raise ConfigError(
            "`synchronous_standby_names` has `*`, so the application's commits could wait for this pipeline",
            hint="list the standbys by their names",
        )


def _slot(pipeline: str) -> str:
    """Returns the name of the slot, which has at most 63 bytes and no `-`. The checksum tells `a-b` from `a_b`."""
    if "-" not in pipeline:
        return f"headwater_{pipeline}"
    return f"headwater_{pipeline.replace('-', '_')[:44]}_{zlib.crc32(pipeline.encode()):08x}"


def _is_foreign_publication(database: Postgres, name: str) -> bool:
    sql = f"select obj_description(oid, 'pg_publication') from pg_publication where pubname = {MARK}"
    return any(comment != _OUR_COMMENT for (comment,) in database.execute(sql, name))


def _check_slot_is_ours(database: Postgres, context: Context) -> None:
    slot = _slot(context.name)
    sql = f"select 1 from pg_replication_slots where slot_name = {MARK}"
    if "phase" not in context.position and database.value(sql, slot):
        raise PipelineError(
            f"the replication slot `{slot}` exists, but this cluster has no position for it",
            hint=f'rename the pipeline. If no other cluster uses the slot, reset with the setting `replaces="{slot}"`',
        )


def _check_slot_is_not_newer(database: Postgres, context: Context) -> None:
    """Fails if the slot is ahead of the stored position. Ours never is, so another cluster may have recreated it."""
    slot = _slot(context.name)
    at = context.position.get("at")
    if not at:
        return
    confirmed = database.value(f"select confirmed_flush_lsn - '0/0' {_OUR_SLOT}", slot) or 0
    if confirmed > at[0]:
        raise PipelineError(
            f"the replication slot `{slot}` is ahead of the stored position, so it may belong to another cluster",
            hint=f'if no other cluster uses the slot, reset with the setting `replaces="{slot}"`',
        )


def _release_slot(database: Postgres, slot: str) -> None:
    """Disconnects an earlier runner, which may be paused or unreachable."""
    sql = f"select pg_terminate_backend(active_pid) {_OUR_SLOT} and active"
    wait_while(lambda: database.value(sql, slot), f"another connection to release the replication slot `{slot}`")


def _drop_slot(database: Postgres, slot: str) -> None:
    _release_slot(database, slot)
    database.execute(f"select pg_drop_replication_slot(slot_name) {_OUR_SLOT}", slot)
