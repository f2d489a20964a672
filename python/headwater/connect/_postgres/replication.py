"""Turns a replication stream into batches.

The position is `[lsn, count]`: all transactions that commit before `lsn`, and `count` changes of the one that commits
at `lsn`. The LSN of a change would not do, because changes share LSNs, and those of concurrent transactions interleave.

A database that was restored with its slot writes other transactions at the same LSNs. To detect this, the entry `last`
of the position has the LSN and the time of the last commit. A restart reads again from that commit, unless the slot has
confirmed a later LSN. The stream must then contain that commit, and no other one before the position.
"""

from __future__ import annotations

import selectors
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from headwater.connect._connector import BATCH_BYTES_MAX, BATCH_RECORDS_MAX, START_AGAIN, Batch, Message, PipelineError
from headwater.connect._postgres import pgoutput
from headwater.connect._postgres.change_events import Events, Transaction, transaction_at
from headwater.connect._sql.database import quote
from headwater.connect._sql.postgres import Postgres

_OPERATIONS = {b"I": "c", b"U": "u", b"D": "d", b"T": "t"}
_POLL_SECONDS = 0.2
_LINGER_SECONDS = 0.005
_NEVER_SECONDS = 10**9
_RESTORED = "the database has other transactions than those that were sent, as if it was restored"


class Stream:
    """The changes after a position.

    `events` returns the encoder of a table, or None to ignore the table. `confirmed` is the LSN of the slot.
    """

    def __init__(
        self, events: Callable[[pgoutput.Relation], Events | None], position: Mapping[str, Any], confirmed: int
    ) -> None:
        self._events = events
        self._tables: dict[bytes, Events | None] = {}
        self._lsn, self._count = position["at"]
        self._last = position.get("last", [0, 0])
        self._awaits_last = confirmed <= self._last[0]
        # Less than `_lsn` while the server repeats what the position covers.
        self._received_lsn = confirmed
        self._to_skip = 0
        # None between transactions.
        self._transaction: Transaction | None = None

    def batches(self, database: Postgres, replication: Postgres, slot: str, publication: str) -> Iterator[Batch]:
        # When psycopg2 answers a keepalive or reports by itself, it may confirm the LSN of the server, which is ahead
        # of what we have stored. So both are turned off, and TCP keepalives detect a dead connection.
        cursor = replication.execute("set wal_sender_timeout = 0")
        options = {"proto_version": "1", "publication_names": quote(publication)}
        cursor.start_replication(slot, start_lsn=self._last[0], options=options, status_interval=_NEVER_SECONDS)
        stored = None
        goal = None
        while True:
            messages: list[Message] = []
            try:
                end = int(database.value("select pg_current_wal_flush_lsn() - '0/0'"))
                self._receive(database, cursor, messages)
            except database.driver.Error:
                # If `_receive` has noticed a shutdown too late, store what psycopg2 has confirmed.
                self._follow_keepalive(cursor)
                yield Batch(messages, {"at": [self._lsn, self._count], "last": self._last})
                raise
            if self._awaits_last or self._received_lsn < self._lsn:
                # Confirming the position now would hide a restore from the next attempt.
                yield Batch()
                continue
            goal = goal or end
            position = [self._lsn, self._count]
            caught_up = self._lsn >= goal
            # Store a new position even without messages, so that the slot releases its WAL before a run ends.
            is_due = messages or position != stored
            entries = {"at": position, "last": self._last}
            yield Batch(messages, entries if is_due else None, caught_up, max(0, end - self._lsn))
            if is_due:
                cursor.send_feedback(write_lsn=self._lsn, flush_lsn=self._lsn, force=True)
                stored = position
            if caught_up:
                goal = None

    def _follow_keepalive(self, cursor: Any) -> None:
        """Moves past WAL without changes of our tables, which the slot would otherwise retain."""
        if self._transaction is None:
            self._advance(cursor.wal_end)

    def _advance(self, lsn: int) -> None:
        if self._awaits_last and lsn > self._last[0]:
            raise PipelineError(_RESTORED, hint=START_AGAIN)
        self._received_lsn = max(self._received_lsn, lsn)
        if lsn > self._lsn:
            self._lsn = lsn
            self._count = 0

    def _receive(self, database: Postgres, cursor: Any, messages: list[Message]) -> None:
        size = 0
        deadline = time.monotonic() + _POLL_SECONDS
        while len(messages) < BATCH_RECORDS_MAX and size < BATCH_BYTES_MAX and time.monotonic() < deadline:
            if received := cursor.read_message():
                for message in self._decode(received.payload, received.data_start):
                    messages.append(message)
                    size += len(message.value or b"")
                continue
            self._follow_keepalive(cursor)
            ready = _readable([cursor, database.connection], _LINGER_SECONDS if messages else _POLL_SECONDS)
            # A server that shuts down first ends ordinary sessions such as `database`. Then it sends a keepalive that
            # demands an answer. Stop before reading that, because the answer would move the slot past our position.
            if not ready or database.connection in ready:
                return

    def _decode(self, data: bytes, lsn: int) -> list[Message]:
        kind = data[:1]
        if kind in _OPERATIONS:
            if self._to_skip:
                self._to_skip -= 1
                return []
            messages = self._change(_OPERATIONS[kind], data, lsn)
            self._count += 1
            return messages
        if kind == b"B":
            self._begin(*pgoutput.begin(data))
        elif kind == b"C":
            self._transaction = None
            self._advance(pgoutput.commit(data))
        elif kind == b"R":
            self._tables[pgoutput.table_id(data)] = self._events(pgoutput.relation(data))
        return []

    def _begin(self, commit_lsn: int, micros: int, number: int) -> None:
        if [commit_lsn, micros] != self._last and (self._awaits_last or commit_lsn < self._lsn):
            raise PipelineError(_RESTORED, hint=START_AGAIN)
        self._last = [commit_lsn, micros]
        self._awaits_last = False
        self._advance(commit_lsn)
        self._to_skip = self._count if commit_lsn == self._lsn else sys.maxsize
        # The commit's LSN orders the events, and is the same after a restart.
        self._transaction = transaction_at(micros, number, commit_lsn)

    def _change(self, op: str, data: bytes, lsn: int) -> list[Message]:
        assert self._transaction is not None
        if op == "t":
            messages: list[Message] = []
            for table_id in pgoutput.truncated(data):
                if table := self._tables.get(table_id):
                    messages += table.truncated(self._transaction, lsn)
            return messages
        table = self._tables[pgoutput.table_id(data)]
        return table.changed(op, *pgoutput.change(data), self._transaction, lsn) if table else []


def _readable(sockets: list[Any], seconds: float) -> list[Any]:
    """Waits until some of the sockets have data, and returns those."""
    with selectors.DefaultSelector() as selector:
        for socket in sockets:
            selector.register(socket, selectors.EVENT_READ)
        return [key.fileobj for key, _ in selector.select(seconds)]
