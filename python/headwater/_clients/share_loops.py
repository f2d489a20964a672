"""The loops over a `ShareConsumer`, and its hints for settings that only a `Consumer` has."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from headwater._headwater import Record, ShareConsumer
from headwater.errors import ConfigError, MisuseError

if TYPE_CHECKING:
    from typing import Self

_GROUP_CONFIGS = ("isolation.level", "session.timeout.ms", "heartbeat.interval.ms")
_INSTEAD = {
    "enable.auto.commit": "call accept() for each record",
    "max.poll.interval.ms": "remove it: locks are renewed for as long as the work takes",
    "max.poll.records": "pass max_records to poll()",
    "share.acknowledgement.mode": "remove it: acknowledgements are always explicit",
    "share.acquire.mode": "remove it: the mode is always record_limit",
}


def check_settings(settings: Iterable[tuple[str, str]]) -> None:
    names = [name.replace("_", ".") for name, _ in settings]
    if "group.id" not in names:
        raise MisuseError("a ShareConsumer needs a group", hint='give all workers of a queue the same group="…"')
    for name in names:
        hint = _INSTEAD.get(name)
        config = f"share.{name}" if name in _GROUP_CONFIGS else name
        if not hint and config.startswith(("share.", "headwater.retry.", "errors.deadletterqueue.")):
            hint = f"set `{config}` for the group, with Admin.alter_group_config()"
        if hint:
            raise ConfigError(f"`{name}` is not a setting of a ShareConsumer", hint=hint)


class Loop:
    """One `for` loop, which holds one record at a time. The end of the loop drops it, which releases the record."""

    def __init__(self, consumer: ShareConsumer) -> None:
        self._consumer = consumer
        self._record: Record | None = None

    def _check_acknowledged(self) -> None:
        record = self._record
        self._record = None
        if record is not None and self._consumer._abandon(record):
            raise MisuseError(
                f"the loop did not acknowledge the record at offset {record.offset} of "
                f"{record.topic}-{record.partition}, so it was released",
                hint="call accept(), release() or reject() in the loop, or use poll() to hold several records",
            )

    def __del__(self) -> None:
        if self._record is not None:
            self._consumer._abandon(self._record)


class BlockingLoop(Loop):
    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Record:
        self._check_acknowledged()
        records = self._consumer.poll()
        while not records:
            records = self._consumer.poll()
        self._record = records[0]
        return records[0]
