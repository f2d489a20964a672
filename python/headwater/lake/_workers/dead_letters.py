"""Sends the bad records of an export to a topic."""

from __future__ import annotations

import threading
from contextlib import suppress

from headwater._headwater import Producer
from headwater._runtime.clients import Clients
from headwater._runtime.dead_letters import OVERHEAD_BYTES, BadRecord, dead_letter, sending_dead_letters
from headwater._runtime.topics import ensure_topic
from headwater._runtime.waits import waiting
from headwater.errors import HeadwaterError

# A dead letter has more headers than its record, so it needs a higher limit than the exported topic.
DEAD_LETTER_BYTES_MAX = 64 << 20


class DeadLetters:
    """All topics and commits of a run share its producer."""

    def __init__(self, clients: Clients, topic: str) -> None:
        self._clients = clients
        self._topic = topic
        self._producer: Producer | None = None
        self._sending = threading.Lock()

    def send(self, records: list[BadRecord]) -> None:
        limit = self._clients.request_bytes(DEAD_LETTER_BYTES_MAX)
        with waiting(f"the topic `{self._topic}`"), self._sending, sending_dead_letters():
            if self._producer is None:
                with self._clients.admin() as admin:
                    ensure_topic(admin, self._topic, None, {"max.message.bytes": limit})
                self._producer = self._clients.producer(max_request_size=limit, buffer_memory=2 * limit)
            try:
                for record in records:
                    self._producer.produce(self._topic, **dead_letter(record, limit - OVERHEAD_BYTES)._asdict())
                self._producer.flush()
            except BaseException:
                self.close()
                raise

    def close(self) -> None:
        if self._producer is not None:
            with suppress(HeadwaterError):
                self._producer.close(0)
        self._producer = None
