"""What the workers for one topic and for many have in common."""

from __future__ import annotations

import threading
from abc import abstractmethod
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from headwater._clients.types import Offsets
from headwater._headwater import Producer, ReaderGroup
from headwater._runtime.clients import Clients
from headwater._runtime.dead_letters import OVERHEAD_BYTES, BadRecord, dead_letter, sending_dead_letters
from headwater._runtime.groups import Group
from headwater._runtime.topics import ensure_topic
from headwater._runtime.waits import waiting
from headwater._runtime.worker import Worker
from headwater.errors import HeadwaterError, MisuseError
from headwater.lake._commits.transfer import Settings
from headwater.lake._formats.detection import absolute_location
from headwater.lake._progress import Progress
from headwater.lake._tables.table import log

# How often the lag is looked up between two commits.
LAG_SECONDS = 5.0
# A dead letter has more headers than its record, so it needs a higher limit than the exported topic.
DEAD_LETTER_BYTES_MAX = 64 << 20


@dataclass(frozen=True, repr=False)
class RunOptions:
    """The arguments of an exporter that do not concern a table."""

    clients: Clients
    is_offline: bool
    commit_seconds: float
    dead_letters: str | None
    group: str | None
    hold_retention: bool


class _DeadLetters:
    """Sends bad records to a topic. All topics and commits of a run share its producer."""

    def __init__(self, clients: Clients, topic: str) -> None:
        self._clients = clients
        self._topic = topic
        self._producer: Producer | None = None
        self._sending = threading.Lock()

    def send(self, records: list[BadRecord]) -> None:
        topic = self._topic
        limit = self._clients.request_bytes(DEAD_LETTER_BYTES_MAX)
        with waiting(f"the topic `{topic}`"), self._sending, sending_dead_letters():
            if self._producer is None:
                with self._clients.admin() as admin:
                    ensure_topic(admin, topic, None, {"max.message.bytes": limit})
                self._producer = self._clients.producer(max_request_size=limit, buffer_memory=2 * limit)
            try:
                for record in records:
                    self._producer.produce(topic, **dead_letter(record, limit - OVERHEAD_BYTES)._asdict())
                self._producer.flush()
            except BaseException:
                self.close()
                raise

    def close(self) -> None:
        if self._producer is not None:
            with suppress(HeadwaterError):
                self._producer.close(0)
        self._producer = None


class ExportWorker(Worker):
    """One run of an exporter, with its dead letters and its group."""

    def __init__(self, settings: Settings, options: RunOptions) -> None:
        super().__init__(settings.topic, log)
        self._settings = settings
        self._options = options
        self._dead_letters = _DeadLetters(options.clients, options.dead_letters) if options.dead_letters else None
        self._send_dead_letters = self._dead_letters.send if self._dead_letters else None
        self._group: Group | None = None

    @abstractmethod
    def progress(self) -> Progress:
        """Returns what this run has done. Other threads call this."""

    @abstractmethod
    def _stored_offsets(self) -> dict[str, Offsets]:
        """Returns up to where each topic is durable in its table."""

    def next_settings(self) -> Settings:
        """Returns the settings of the exporter's next run."""
        return self._settings

    def check_topics(self) -> None:
        """Raises an error if the run has caught up without some of its topics."""

    def close(self) -> None:
        if self._dead_letters:
            self._dead_letters.close()
        self._commit_to_group(is_last=True)
        # The exporter keeps this worker for its progress, but no longer needs the connections.
        self._group = None

    def _check_can_follow(self) -> None:
        if self.is_following and (self._settings.options.end is not None or self._options.is_offline):
            raise MisuseError(
                "an export with `end`, or without a running broker, cannot follow", hint="call `catch_up`"
            )

    def _open_group(self, cluster: Any) -> None:
        options = self._options
        if self._group or not (options.group or options.hold_retention):
            return
        read = self._settings.options
        name = options.group
        if not name:
            location = absolute_location(self._settings.to, read.catalog, read.storage_options)
            name = ReaderGroup.default_name("export", location)
        self._group = Group(name, cluster, read.config, log.warning, holds_retention=options.hold_retention)

    def _commit_to_group(self, *, is_last: bool = False) -> None:
        if self._group:
            self._group.commit(self._stored_offsets(), is_last=is_last)
