"""What the readers share around `resume` in Rust, which decides where a reader continues and what it has lost.

A reader stores `Offsets`. It passes them to `resume`, passes the losses to `accept`, and continues at the new offsets.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from headwater._clients.types import Offsets, Position
from headwater._headwater import Admin, Consumer, Loss, Plan, accept_losses
from headwater._process import user_warnings
from headwater._runtime.clients import Clients
from headwater.errors import DataLossError, DataLossWarning, OffsetError


class Origin(NamedTuple):
    """A topic that another one is a copy of, directly or through other copies.

    Attributes:
        ends: by partition, the offset below which both topics have the same records.
        is_planned: whether each step was a planned promotion, which keeps all transactions whole.
    """

    topic_id: str
    ends: dict[int, int]
    is_planned: bool


def origins_of(admin: Admin, topic: str) -> list[Origin]:
    """Returns the origins of a topic, the nearest first. A topic of Apache Kafka has none."""
    return [Origin(*fields) for fields in admin._origins(topic)]


def resume(clients: Clients, topic: str, start: Position | None, **options: Any) -> tuple[Offsets, list[Loss]]:
    """Returns where a reader at `start` continues, and what it has lost. `options` are those of `Plan`."""
    plan = Plan(topic, clients.cluster, start=start, on_data_loss="warn", config=clients.for_scans, **options)
    return plan.start_offsets, plan.losses


class History:
    """The last records of the polls of one topic, for the checkpoints of a reader that keeps running."""

    def __init__(self, clients: Clients, consumer: Consumer, topic: str) -> None:
        self._clients, self._consumer, self._topic = clients, consumer, topic
        self._reconnects, _ = consumer._history()
        # Oldest first. A consumer is ahead of the checkpoint, so the newest record may not be part of it yet.
        self._records: dict[int, deque[str]] = defaultdict(deque)

    def continue_at(self, checkpoint: Offsets) -> None:
        """Moves the consumer to a checkpoint that `resume` has returned."""
        for partition, offset in checkpoint.items():
            self._consumer.seek((self._topic, partition), offset)
            self._records[partition] = deque(filter(None, [checkpoint.last_records.get(partition)]))

    def after_poll(self) -> None:
        """Notes the last records of a poll. Call it before the poll is used.

        Raises:
            OffsetError: the topic was rolled back, so the reader must resume from its checkpoint.
        """
        reconnects, polled = self._consumer._history()
        # A rollback takes a restart of the broker.
        if reconnects != self._reconnects:
            self._check(polled)
            self._reconnects = reconnects
        for partition, record in polled.items():
            if record not in (known := self._records[partition]):
                known.append(record)

    def _check(self, polled: dict[int, str]) -> None:
        # This drops what was fetched earlier, and may belong to another history than what follows.
        for place, position in self._consumer.positions().items():
            self._consumer.seek(place, position.offset)
        assigned = {place.partition for place in self._consumer.assignment()}
        earlier = {
            partition: known[-1] for partition, known in self._records.items() if known and partition in assigned
        }
        for records in filter(None, [earlier, polled]):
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


def describe_expired_keys(topic: str) -> str:
    """Returns the warning for a reader that builds a table from a topic whose first records are gone."""
    return (
        f"the table `{topic}` may lack rows, because retention has deleted records of its topic; "
        "`cleanup.policy=compact` keeps the last record of each key"
    )


def warn_of_loss(message: str) -> None:
    user_warnings.warn(message, DataLossWarning)


def accept(
    losses: Sequence[Loss],
    on_data_loss: str,
    warn: Callable[[str], object] = warn_of_loss,
    *,
    restart: str | None = None,
    arguments: dict[str, str | None] | None = None,
) -> None:
    """Warns of the losses that `on_data_loss` accepts, and raises a `DataLossError` for the others.

    Args:
        restart: how the reader starts again. The hint offers this for a recreated topic.
        arguments: the arguments that `restart` mentions.
    """
    try:
        warning = accept_losses(losses, on_data_loss)
    except DataLossError as error:
        if restart is None or "recreated" not in error.kinds:
            raise
        hint = (
            f'{restart}, and `on_data_loss="{error.arguments["on_data_loss"]}"` adds the new topic to the old results'
        )
        arguments = error.arguments | (arguments or {})
        explained = DataLossError(error.message, error.code, fatal=True, hint=hint, arguments=arguments)
        explained.kinds = error.kinds
        raise explained from None
    if warning:
        warn(warning)


def check_on_data_loss(given: str) -> None:
    """Raises a `MisuseError` if this is not a value of the option."""
    accept_losses([], str(given))
