"""Keeps one pipeline running: ownership, retries and status.

A transactional id alone cannot tell which runner is the newer one, because the older one would take it back with its
next retry. So each runner claims the pipeline once in the topic of owners, and stops when it sees a later claim. Until
then, the epoch of the producer or the position in the sink's database rejects its writes.
"""

from __future__ import annotations

import logging
import os
import socket
import threading
import time
import traceback
import uuid
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict

from headwater._headwater import Producer
from headwater.connect._connector import Connector
from headwater.connect._runner.status import HEARTBEAT_SECONDS, Status
from headwater.connect._runner.topics import CLOSE_SECONDS_MAX, OWNERS, STATUS, Cluster, put
from headwater.connect._secrets import Redactor
from headwater.errors import HeadwaterError

log = logging.getLogger("headwater.connect")

BACKOFF_SECONDS_MIN = 0.2
BACKOFF_SECONDS_MAX = 30.0
REPORT_SECONDS = 1.0
WARNINGS_MAX = 10
TEXT_LENGTH_MAX = 2000


class Worker:
    """Runs `attempt` in one thread until it returns or fails for good, and reports from a second thread."""

    def __init__(self, cluster: Cluster, name: str, connector: Connector, attempt: Callable[[Worker], None]) -> None:
        self.cluster, self.name, self.connector = cluster, name, connector
        self.redact = Redactor(vars(connector), cluster.clients.connection)
        runner = f"{socket.gethostname()}:{os.getpid()}"
        self.status = Status(name, type(connector).__name__, runner, lag_unit=connector.lag_unit)
        self.stopping = threading.Event()
        self.on_stop: Callable[[], None] = lambda: None
        # A round ends each time that the pipeline has caught up.
        self.rounds = self._rounds_wanted = 0
        self._wake = threading.Condition()
        self._attempt = attempt
        self._failures = 0
        self._claim: str | None = None
        self._owners_end = 0
        self._is_fenced = False
        self._ended = threading.Event()
        self.thread = threading.Thread(target=self._run, name=f"connect-{name}", daemon=True)

    def stop(self) -> None:
        with self._wake:
            self.stopping.set()
            self._wake.notify()
        self.on_stop()

    def request_round(self) -> int:
        """Returns the value of `rounds` at which a whole round has passed since this call."""
        with self._wake:
            self._rounds_wanted = self.rounds + 2
            self._wake.notify()
            return self._rounds_wanted

    def end_round(self, pause_seconds: float) -> None:
        self.progress(0)
        with self._wake:
            self._failures = 0
            self.rounds += 1
            self._wake.wait_for(lambda: self.stopping.is_set() or self.rounds < self._rounds_wanted, pause_seconds)

    def progress(self, records: int) -> None:
        if self.status.state != "running":
            log.info("%s: running", self.name)
        self.status.state, self.status.error = "running", None
        self.status.records += records
        if records:
            self._failures = 0

    def warn(self, text: str) -> None:
        text = self.redact(text)[:TEXT_LENGTH_MAX]
        if text not in self.status.warnings:
            log.warning("%s: %s", self.name, text)
            self.status.warnings = [*self.status.warnings, text][-WARNINGS_MAX:]

    def _owns(self) -> bool:
        """Returns whether the latest claim is ours, and stops the pipeline otherwise."""
        end = self.cluster.end(OWNERS)
        if end != self._owners_end and self.cluster.read(OWNERS).get(self.name) != self._claim:
            self._is_fenced = True
            self.stop()
        self._owners_end = end
        return not self._is_fenced

    def _run(self) -> None:
        reporter = threading.Thread(target=self._report, name=f"connect-{self.name}-status", daemon=True)
        reporter.start()
        self.status.state = self._retry()
        if self._is_fenced:
            self.status.state, self.status.error = "fenced", "another runner has taken over this pipeline"
        if self.status.state == "stopped":
            count = self.status.records
            log.info("%s: stopped after %d %s", self.name, count, "record" if count == 1 else "records")
        else:
            log.error("%s: %s: %s", self.name, self.status.state, self.status.error)
        self._ended.set()
        reporter.join(HEARTBEAT_SECONDS)

    def _retry(self) -> str:
        """Returns the final state."""
        backoff = BACKOFF_SECONDS_MIN
        while not self.stopping.is_set():
            try:
                if self._claim is None:
                    self.cluster.create(STATUS)
                    self.cluster.write(OWNERS, {self.name: (claim := uuid.uuid4().hex)})
                    self._claim = claim
                if self._owns():
                    self._attempt(self)
                break
            except BaseException as error:
                # This includes `sys.exit` in a connector, which would otherwise end the thread without a state.
                self.status.error = self.redact.error(error)[:TEXT_LENGTH_MAX]
                if not isinstance(error, Exception) or not self.connector.is_transient(error):
                    if not isinstance(error, HeadwaterError | ImportError):
                        log.error("%s: %s", self.name, self.redact(traceback.format_exc()))
                    return "failed"
            if self.connector.retries is not None and self._failures >= self.connector.retries:
                return "failed"
            backoff = min(2 * backoff, BACKOFF_SECONDS_MAX) if self._failures else BACKOFF_SECONDS_MIN
            self._failures += 1
            self.status.state = "retrying"
            log.warning("%s: retrying in %.1f s: %s", self.name, backoff, self.status.error)
            self.stopping.wait(backoff)
        return "stopped"

    def _report(self) -> None:
        producer = self.cluster.clients.producer(enable_idempotence=False, max_in_flight_requests_per_connection=1)
        published, is_last = None, False
        while not is_last:
            is_last = self._ended.wait(REPORT_SECONDS)
            try:
                if self._claim and self._owns():
                    published = self._publish(producer, published)
            except HeadwaterError as error:
                log.warning("%s: cannot publish the status: %s", self.name, self.redact.error(error))
                self._ended.wait(HEARTBEAT_SECONDS)
        with suppress(HeadwaterError):
            producer.close(CLOSE_SECONDS_MAX)

    def _publish(self, producer: Producer, published: dict[str, object] | None) -> dict[str, object] | None:
        status = self.status
        if status.offsets is not None:
            status.lag = self.cluster.lag(getattr(self.connector, "topic", ""), status.offsets)
        if asdict(status) != published or time.time() - status.updated_ms / 1000 >= HEARTBEAT_SECONDS:
            status.updated_ms = int(time.time() * 1000)
            published = asdict(status)
            put(producer, STATUS, {self.name: published})
            producer.flush(HEARTBEAT_SECONDS)
        return published
