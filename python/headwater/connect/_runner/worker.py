"""Adds ownership and status reports to the shared worker, which runs one pipeline.

A transactional id alone cannot tell which runner is the newer one, because the older one would take it back with its
next retry. So each runner claims the pipeline once in the status topic, and stops when it sees a later claim. Until
then, the epoch of the producer or the position in the sink's database rejects its writes.
"""

from __future__ import annotations

import os
import socket
import threading
import time
import traceback
import uuid
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import asdict, replace
from typing import Any

from headwater._clients.types import Offsets
from headwater._headwater import Producer
from headwater._runtime.groups import Group
from headwater._runtime.redaction import Redactor
from headwater._runtime.waits import interruptible
from headwater._runtime.worker import Goal, Worker
from headwater.connect._connector import Connector, PipelineError, Source
from headwater.connect._runner.identity import IDENTITY, Identity
from headwater.connect._runner.status import HEARTBEAT_SECONDS, Status, log
from headwater.connect._runner.topics import CLOSE_SECONDS_MAX, Cluster, put
from headwater.errors import HeadwaterError

REPORT_SECONDS = 1.0
WARNINGS_MAX = 10
TEXT_LENGTH_MAX = 2000


class PipelineWorker(Worker):
    """Calls `transfer` for each attempt. A second thread publishes the status, and commits to the group of a sink.

    Attributes:
        rounds: how often the pipeline has caught up.
        has_position: whether the pipeline has stored something, which reserves its name.
        has_run: whether an earlier run has stored something, or this one has moved records.
    """

    def __init__(
        self, cluster: Cluster, name: str, connector: Connector, transfer: Callable[[PipelineWorker], None]
    ) -> None:
        self.redact = Redactor(vars(connector), cluster.clients.connection)
        super().__init__(name, log, retries=connector.retries, redact=self.redact)
        self.cluster = cluster
        self.connector = connector
        self._transfer = transfer
        self.identity = Identity(name, connector)
        runner = f"{socket.gethostname()}:{os.getpid()}"
        self.status = Status(name, type(connector).__name__, runner, lag_unit=connector.lag_unit)
        self._updating = threading.Lock()
        self.rounds = 0
        self.has_position = self.has_run = self._is_fenced = self._is_finished = False
        self._goals_of_round: list[Goal] = []
        self._claim: str | None = None
        # The status topic has no other claim before this offset.
        self._checked_offset = 0
        self._published: Status | None = None
        self._published_identity: object = None
        # By topic, the offsets that a sink has stored durably.
        self._stored: dict[str, Offsets] = {}
        name_of_group = getattr(connector, "group", None) if not isinstance(connector, Source) else None
        clients = cluster.clients
        self._group = Group(name_of_group, clients.cluster, clients.for_scans, self.warn) if name_of_group else None
        self._closing = threading.Event()
        self._reporter = threading.Thread(target=self._report, name=f"headwater-{name}-status", daemon=True)

    @property
    def _topic(self) -> str:
        return self.cluster.status_topic(self.name)

    def start(self) -> None:
        self._reporter.start()
        super().start()

    def request(self, goal: Goal) -> None:
        super().request(goal)
        if self._is_finished:
            goal.is_reached = True

    @interruptible(only_long_waits=True)
    def attempt(self) -> None:
        if self._claim is None:
            self.cluster.create(self._topic)
            stored = self.cluster.read(self._topic, self.warn)
            self.identity.check_status(stored)
            self.has_run = self.identity.has_settings(stored.get(IDENTITY))
            claim = uuid.uuid4().hex
            self.update(updated_ms=int(time.time() * 1000))
            entries = {"owner": claim, "owner identity": self.identity.complete(), "status": asdict(self.status)}
            self.cluster.write(self._topic, entries)
            self._claim = claim
        if self._owns():
            # A sink gets a second round, in which it warns if its topic is still missing.
            if isinstance(self.connector, Source):
                self._goals_of_round = self.open_goals()
            self._transfer(self)
        if not self.stopping.is_set():
            # The source has returned, so it has no more data.
            self._is_finished = True
            for goal in self.open_goals():
                goal.is_reached = True
            self.stop()

    def end_round(self, pause_seconds: float) -> None:
        """Records that the data that existed at the start of this round has been moved, and waits for the next one."""
        self.progress(0)
        self.succeeded()
        self.rounds += 1
        if self.has_run and not self.has_position:
            # Publishes the new machine of a sink that has moved, even if it has no new records.
            self.has_position = True
            self.identity.complete()
        for goal in self._goals_of_round:
            goal.is_reached = True
        self.pause(pause_seconds)
        self._goals_of_round = self.open_goals()

    def update(self, **fields: Any) -> None:
        """Changes fields of the status. Both threads call this."""
        with self._updating:
            self.status = replace(self.status, **fields)

    def note_stored(self, offsets: Offsets) -> None:
        """Takes the offsets that a sink has stored durably."""
        self._stored = {getattr(self.connector, "topic", ""): offsets}
        self.update(offsets={str(partition): offset for partition, offset in offsets.items()})

    def progress(self, records: int) -> None:
        if self.status.state != "running":
            log.info("%s: running", self.name)
        self.update(state="running", error=None, records=self.status.records + records)
        if records:
            # A sink may have created its file just now.
            self.identity.complete()
            self.has_position = self.has_run = True
            self.succeeded()

    def count_bad_rows(self, rows: int) -> None:
        self.update(bad_rows=self.status.bad_rows + rows)

    def warn(self, text: str) -> None:
        text = self.redact(text)[:TEXT_LENGTH_MAX]
        if text not in self.status.warnings:
            log.warning("%s: %s", self.name, text)
            self.update(warnings=[*self.status.warnings, text][-WARNINGS_MAX:])

    def current_status(self) -> Status:
        return replace(self.status, blocked_by=self.waits.describe())

    def is_temporary(self, error: Exception) -> bool:
        return self.connector.is_temporary(error)

    def describe(self, error: BaseException) -> str:
        return self.redact.error(error)[:TEXT_LENGTH_MAX]

    def on_retry(self, error: Exception) -> None:
        self.update(state="retrying", error=self.describe(error))

    def close(self) -> None:
        if self._is_fenced:
            self.error = PipelineError("another runner has taken over this pipeline")
        if self.error:
            self.update(state="fenced" if self._is_fenced else "failed", error=self.describe(self.error))
            is_outage = isinstance(self.error, Exception) and self.is_temporary(self.error)
            if not is_outage and not isinstance(self.error, HeadwaterError | ImportError):
                log.error("%s: %s", self.name, self.redact("".join(traceback.format_exception(self.error))))
        else:
            self.update(state="stopped")
            records = self.status.records
            log.info("%s: stopped after %d record%s", self.name, records, "" if records == 1 else "s")
        self._closing.set()
        self._reporter.join(HEARTBEAT_SECONDS)

    def _owns(self) -> bool:
        """Returns whether the latest claim is ours, and stops the pipeline otherwise."""
        end = self.cluster.end(self._topic)
        if end != self._checked_offset:
            entries = self.cluster.read(self._topic, self.warn)
            if entries.get("owner") != self._claim:
                self._is_fenced = True
                self.stop()
            elif entries.overwritten:
                self.cluster.write(self._topic, entries.overwritten)
            self._checked_offset = end
        return not self._is_fenced

    def _report(self) -> None:
        producer = self.cluster.clients.producer(enable_idempotence=False, max_in_flight_requests_per_connection=1)
        is_last = False
        while not is_last:
            is_last = self._closing.wait(REPORT_SECONDS)
            try:
                if self._claim and self._owns():
                    if self._group:
                        self._group.commit(self._stored, is_last=is_last)
                    self._publish(producer)
            except HeadwaterError as error:
                log.warning("%s: cannot publish the status: %s", self.name, self.describe(error))
                self._closing.wait(HEARTBEAT_SECONDS)
        self._group = None
        with closing(self.cluster), suppress(HeadwaterError):
            producer.close(CLOSE_SECONDS_MAX)

    def _publish(self, producer: Producer) -> None:
        if self.status.offsets is not None:
            self.update(lag=self.cluster.lag(getattr(self.connector, "topic", ""), self.status.offsets))
        status = self.current_status()
        if status == self._published and time.time() - status.updated_ms / 1000 < HEARTBEAT_SECONDS:
            return
        self.update(updated_ms=int(time.time() * 1000))
        status = self.current_status()
        entries = {"status": asdict(status)}
        if self.has_position and self.identity.digests != self._published_identity:
            entries[IDENTITY] = self.identity.digests
        checked = self._checked_offset
        put(producer, self._topic, entries)
        producer.flush(HEARTBEAT_SECONDS)
        self._published = status
        self._published_identity = entries.get(IDENTITY, self._published_identity)
        # `_owns` need not read the topic if these are its only new records.
        self._checked_offset = checked + len(entries)
