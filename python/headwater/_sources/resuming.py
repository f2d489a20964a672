"""Where a job or a sink continues in a topic, and how it notices that the topic was rolled back."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Sequence

from headwater._clients.read_options import ReadOptions
from headwater._clients.types import Offsets, Position
from headwater._headwater import Consumer, Loss, Plan
from headwater._runtime.clients import Clients
from headwater.errors import OffsetError


def resume(
    clients: Clients,
    topic: str,
    start: Position | None,
    *,
    partitions: Sequence[int] | None = None,
    needs: str | None = None,
) -> tuple[Offsets, list[Loss]]:
    """Returns where a reader at `start` continues, and what it has lost. `Plan` explains `needs`."""
    options = ReadOptions(
        start=start, partitions=partitions, value_format="bytes", on_data_loss="warn", config=clients.for_scans
    )
    plan = Plan(topic, clients.cluster, options, needs=needs)
    return plan.start_offsets, plan.losses


class History:
    """The last records of the polls of one topic, for the checkpoints of a reader that keeps running."""

    def __init__(self, clients: Clients, consumer: Consumer, topic: str) -> None:
        self._clients = clients
        self._consumer = consumer
        self._topic = topic
        self._reconnects, _ = consumer._history()
        # Oldest first. A consumer is ahead of the checkpoint, so the newest record may not be part of it yet.
        self._records: dict[int, deque[str]] = defaultdict(deque)

    def continue_at(self, checkpoint: Offsets) -> None:
        """Moves the consumer to a checkpoint that `resume` has returned."""
        for partition, offset in checkpoint.items():
            self._consumer.seek((self._topic, partition), offset)
            last = checkpoint.last_records.get(partition)
            self._records[partition] = deque([last] if last else [])

    def after_poll(self) -> None:
        """Notes the last records of a poll. Call it before the poll is used.

        Raises:
            OffsetError: the topic was rolled back, so the reader must resume from its checkpoint.
        """
        reconnects, polled = self._consumer._history()
        # Only check after a new connection, because a rollback needs a restart of the broker.
        if reconnects != self._reconnects:
            self._check(polled)
            self._reconnects = reconnects
        for partition, record in polled.items():
            known = self._records[partition]
            if record not in known:
                known.append(record)

    def _check(self, polled: dict[int, str]) -> None:
        # Seeking drops what was fetched earlier, because that may belong to the history before a rollback.
        for place, position in self._consumer.positions().items():
            self._consumer.seek(place, position.offset)
        assigned = {place.partition for place in self._consumer.assignment()}
        earlier = {
            partition: known[-1] for partition, known in self._records.items() if known and partition in assigned
        }
        for records in (earlier, polled):
            if not records:
                continue
            start = Offsets({partition: _offset(record) + 1 for partition, record in records.items()}, None, records)
            _, losses = resume(self._clients, self._topic, start, partitions=list(start))
            if others := [loss for loss in losses if loss.kind != "deleted"]:
                raise OffsetError(others[0].message, retriable=True)

    def before(self, partition: int, offset: int) -> str | None:
        """Returns the last record of a checkpoint with this offset, and forgets the earlier ones."""
        known = self._records[partition]
        while len(known) > 1 and _offset(known[1]) < offset:
            known.popleft()
        return known[0] if known and _offset(known[0]) < offset else None


def _offset(record: str) -> int:
    return int(record.partition("-")[0])
