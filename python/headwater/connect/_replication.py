"""Turns a replication stream into batches.

The position is `[lsn, count]`: all transactions that commit before `lsn`, and `count` changes of the one that commits
at `lsn`. The LSN of a change would not do, because changes share LSNs, and those of concurrent transactions interleave.
"""

from __future__ import annotations

import select
import time
from collections.abc import Callable, Iterator
from typing import Any

from headwater.connect import _pgoutput as pgoutput
from headwater.connect._change_events import Events, transaction_fields
from headwater.connect._connector import BATCH_BYTES_MAX, BATCH_RECORDS_MAX, Batch, Context, Message
from headwater.connect._database import Postgres, quote

_OPERATIONS = {b"I": "c", b"U": "u", b"D": "d"}
_POLL_SECONDS = 0.2
_LINGER_SECONDS = 0.005
_IDLE_COMMIT_SECONDS = 1.0
_NEVER_SECONDS = 10**9


class Stream:
    """The changes after a position. `events` returns the encoder of a table, or None to ignore the table."""

    def __init__(
        self, context: Context, events: Callable[[pgoutput.Relation], Events | None], position: list[int]
    ) -> None:
        self._warn, self._events = context.warn, events
        self._tables: dict[bytes, Events | None] = {}
        self._lsn, self._count = position
        self._to_skip = 0
        # None between transactions.
        self._transaction: str | None = None

    def batches(self, database: Postgres, replication: Postgres, slot: str, publication: str) -> Iterator[Batch]:
        # When psycopg2 answers a keepalive or reports by itself, it may confirm the LSN of the server, which is ahead
        # of what we have stored. So both are turned off, and TCP keepalives detect a dead connection.
        cursor = replication.execute("set wal_sender_timeout = 0")
        options = {"proto_version": "1", "publication_names": quote(publication)}
        cursor.start_replication(slot, start_lsn=self._lsn, options=options, status_interval=_NEVER_SECONDS)
        stored, stored_at, goal = None, 0.0, None
        while True:
            messages: list[Message] = []
            try:
                end = int(database.value("select pg_current_wal_flush_lsn() - '0/0'"))
                self._receive(cursor, messages)
            except database.driver.Error:
                # A server that shuts down asks for an answer all the same, so store what that has confirmed.
                self._follow_keepalive(cursor)
                yield Batch(messages, {"at": [self._lsn, self._count]})
                raise
            goal, position = goal or end, [self._lsn, self._count]
            caught_up = self._lsn >= goal
            is_due = messages or (position != stored and time.monotonic() - stored_at >= _IDLE_COMMIT_SECONDS)
            yield Batch(messages, {"at": position} if is_due else None, caught_up, max(0, end - self._lsn))
            if is_due:
                cursor.send_feedback(write_lsn=self._lsn, flush_lsn=self._lsn, force=True)
                stored, stored_at = position, time.monotonic()
            if caught_up:
                goal = None

    def _follow_keepalive(self, cursor: Any) -> None:
        """Moves past WAL without changes of our tables, which the slot would otherwise retain."""
        if self._transaction is None and cursor.wal_end > self._lsn:
            self._lsn, self._count = cursor.wal_end, 0

    def _receive(self, cursor: Any, messages: list[Message]) -> None:
        size, deadline = 0, time.monotonic() + _POLL_SECONDS
        readable = select.poll()
        readable.register(cursor, select.POLLIN)
        while len(messages) < BATCH_RECORDS_MAX and size < BATCH_BYTES_MAX and time.monotonic() < deadline:
            if received := cursor.read_message():
                for message in self._decode(received.payload, received.data_start):
                    messages.append(message)
                    size += len(message.value or b"")
                continue
            self._follow_keepalive(cursor)
            if not readable.poll(1000 * (_LINGER_SECONDS if messages else _POLL_SECONDS)):
                return

    def _decode(self, data: bytes, lsn: int) -> list[Message]:
        kind = data[:1]
        if op := _OPERATIONS.get(kind):
            assert self._transaction is not None
            if self._to_skip:
                self._to_skip -= 1
                return []
            table = self._tables[pgoutput.table_id(data)]
            messages = table.changed(op, *pgoutput.change(data), self._transaction, lsn) if table else []
            self._count += 1
            return messages
        if kind == b"B":
            commit_lsn, micros, transaction = pgoutput.begin(data)
            # The commit's LSN orders the events, and is the same after a restart.
            self._transaction = transaction_fields(micros, transaction, commit_lsn)
            self._to_skip = self._count = self._count if commit_lsn == self._lsn else 0
            self._lsn = commit_lsn
        elif kind == b"C":
            self._lsn, self._count, self._transaction = pgoutput.commit(data), 0, None
        elif kind == b"R":
            self._tables[pgoutput.table_id(data)] = self._events(pgoutput.relation(data))
        elif kind == b"T":
            for table in filter(None, map(self._tables.get, pgoutput.truncated(data))):
                self._warn(f"`{table.table}` was truncated, which has no event: copies of the table keep their rows")
        return []
