"""Where an unfinished copy continues. The target cluster stores that in a compacted topic.

Each copy has one key, which is also its transactional id. Its value changes in the transaction of the records, and a
tombstone ends it. The offsets of a group would need no topic, but they expire, and cannot hold a range of many
partitions.
"""

from __future__ import annotations

import hashlib
import json
from dataclasses import dataclass, replace
from typing import Any

from headwater._clients.read_options import ReadOptions
from headwater._clients.types import Offsets
from headwater._display import status_line
from headwater._headwater import Admin, Producer
from headwater._runtime.clients import Clients
from headwater._runtime.topics import ensure_topic, read_to_end
from headwater.errors import AuthorizationError, MisuseError

# No leading underscore, which Event Hubs rejects.
TOPIC = "headwater-copies"
_FORMAT = 1
# Small segments, because the active one is never compacted.
_COMPACTED = {"cleanup.policy": "compact", "segment.bytes": 1 << 20}


@dataclass(frozen=True)
class Checkpoint:
    """The range that the first run has fixed, and how much of it is copied.

    Attributes:
        times: the start and the end of the timestamps, in ms.
        offsets: the length of the range before the first record was copied.
        records: how many records are copied.
    """

    position: Offsets
    end: Offsets
    times: tuple[int | None, int | None]
    offsets: int
    records: int = 0

    @staticmethod
    def first(start: Offsets, end: Offsets, times: tuple[int | None, int | None]) -> Checkpoint:
        unmeasured = Checkpoint(start, end, times, 0)
        return replace(unmeasured, offsets=unmeasured.lag)

    @property
    def ranges(self) -> dict[int, tuple[int, int]]:
        """The offsets that are left, in the partitions that have some."""
        return {at: (self.position[at], end) for at, end in self.end.items() if self.position[at] < end}

    @property
    def lag(self) -> int:
        return sum(end - first for first, end in self.ranges.values())

    def after(self, offsets: dict[int, int], records: int) -> Checkpoint:
        position = Offsets(self.position | offsets, self.position.topic_id)
        return replace(self, position=position, records=self.records + records)

    def applied_to(self, options: ReadOptions) -> ReadOptions:
        """Returns the options that read the rest."""
        since, until = (None if ms is None else f"@{ms}" for ms in self.times)
        return replace(options, start=(self.position, since), end=(self.end, until), partitions=list(self.end))

    def to_json(self) -> dict[str, Any]:
        return {
            "format": _FORMAT,
            "topic_id": self.end.topic_id,
            "partitions": [[at, self.position[at], end, self.end.last_records.get(at)] for at, end in self.end.items()],
            "start_ms": self.times[0],
            "end_ms": self.times[1],
            "offsets": self.offsets,
            "records": self.records,
        }

    @staticmethod
    def from_json(stored: dict[str, Any]) -> Checkpoint:
        if stored["format"] != _FORMAT:
            problem = f"a newer version of Headwater has begun this copy, in format {stored['format']}"
            raise MisuseError(problem, hint="continue it with that version")
        partitions = stored["partitions"]
        last_records = {at: last for at, _, _, last in partitions if last}
        return Checkpoint(
            Offsets({at: offset for at, offset, _, _ in partitions}, stored["topic_id"]),
            Offsets({at: end for at, _, end, _ in partitions}, stored["topic_id"], last_records),
            (stored["start_ms"], stored["end_ms"]),
            stored["offsets"],
            stored["records"],
        )


def name_of(*identity: object) -> str:
    """Returns the name of the copy with these arguments. Changing it would lose the position of unfinished copies."""
    return f"headwater-copy-{hashlib.sha256(json.dumps(identity, sort_keys=True).encode()).hexdigest()[:32]}"


def load(clients: Clients, admin: Admin, name: str) -> Checkpoint | None:
    """Returns the checkpoint of an unfinished copy. Its earlier producer must have been fenced."""
    try:
        ensure_topic(admin, TOPIC, 1, _COMPACTED)
    except AuthorizationError as error:
        hint = f"a copy stores its position in the topic `{TOPIC}`; allow Create, Read and Write on it"
        raise error.reworded(hint=hint) from None
    key = name.encode()
    stored = None
    with clients.consumer() as consumer, status_line.task(f"reading `{TOPIC}`") as show_wait:
        consumer.assign([(TOPIC, 0)])
        for records, _ in read_to_end(admin, consumer, consumer.poll):
            show_wait()
            for record in records:
                if record.key == key:
                    stored = record.value
    return None if stored is None else Checkpoint.from_json(json.loads(stored))


def store(producer: Producer, name: str, checkpoint: Checkpoint | None) -> None:
    """Adds the checkpoint to the open transaction. None ends the copy."""
    producer.produce(TOPIC, None if checkpoint is None else checkpoint.to_json(), key=name, partition=0)
