"""The offsets of a stream, as Spark stores them in its checkpoint and shows them in its progress reports.

They have the form of spark-sql-kafka. The checks for lost data need more than offsets, so each topic also has a note.
A note is written as the name of a topic without partitions, which spark-sql-kafka and its listeners pass over:

    {"flights": {"0": 17, "1": 4}, "(flights id=Xk3… last=0:16-5be0c1a7,1:3-09f2d4e1 start=0:9,1:4)": {}}

`id` is the id of the topic, and `last` has a recent record that was read in each partition. `start` is only there
if the micro-batch does not begin where the one before has ended: the first one, and after losses or new partitions.

A stream that infers types has one more note, with percent-encoded paths: `(types: price=bigint address.zip=string)`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, TypeVar
from urllib.parse import quote, unquote

from pyspark_headwater.errors import SourceError, import_headwater
from pyspark_headwater.offsets import Offsets
from pyspark_headwater.subscription import TopicPartition

#: Key with the number of a later format. Checkpoints without it have format 1.
_FORMAT = "(format)"
#: The first word of the note with the types. No topic can have this name.
_TYPES = "types:"

_Value = TypeVar("_Value")


@dataclass(frozen=True)
class Checkpoint:
    """The end of a micro-batch."""

    offsets: Offsets
    #: The ids of the topics, where they are known.
    ids: Mapping[str, str | None] = field(default_factory=dict)
    last_records: Mapping[TopicPartition, str] = field(default_factory=dict)
    #: Where the micro-batch begins; empty if that is the end of the one before.
    start: Offsets = field(default_factory=dict)
    #: The types that the columns have had, by path; empty if the user has given all of them.
    types: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def parse(cls, stored: Mapping[str, Any]) -> Checkpoint:
        """Reads the result of `to_json`, or the offsets of spark-sql-kafka."""
        if _FORMAT in stored:
            raise SourceError(
                f"the checkpoint has format {stored[_FORMAT]}, but this version of headwater-spark reads format 1",
                hint="use the version that wrote it, or a newer one",
            )
        offsets: Offsets = {}
        start: Offsets = {}
        ids: dict[str, str | None] = {}
        last_records: dict[TopicPartition, str] = {}
        types: dict[str, str] = {}
        for name, partitions in stored.items():
            if not name.startswith("("):
                offsets |= {(name, int(number)): offset for number, offset in partitions.items()}
                continue
            topic, *words = name[1:-1].split()
            note = {}
            for word in words:
                key, _, value = word.partition("=")
                note[key] = value
            if topic == _TYPES:
                types = {unquote(path): unquote(kind) for path, kind in note.items()}
                continue
            ids[topic] = note.get("id")
            last_records |= _parsed(topic, note.get("last"))
            start |= {partition: int(offset) for partition, offset in _parsed(topic, note.get("start")).items()}
        return cls(offsets, ids, last_records, start, types)

    def to_json(self) -> dict[str, Any]:
        """Returns the form for Spark. It is sorted, because Spark compares offsets as text."""
        stored: dict[str, Any] = {topic: _with_names(own) for topic, own in by_topic(self.offsets).items()}
        last_records = by_topic(self.last_records)
        start = by_topic(self.start)
        for topic in list(stored):
            note = {"id": self.ids.get(topic), "last": _text(last_records.get(topic)), "start": _text(start.get(topic))}
            words = [f"{name}={value}" for name, value in note.items() if value]
            if words:
                stored[f"({topic} {' '.join(words)})"] = {}
        words = [f"{quote(path, '[]')}={quote(kind, '(,)')}" for path, kind in sorted(self.types.items())]
        if words:
            stored[f"({_TYPES} {' '.join(words)})"] = {}
        return stored

    def of_topics(self) -> dict[str, Any]:
        """Returns the `headwater.types.Offsets` of each topic."""
        offsets = import_headwater().types.Offsets
        last_records = by_topic(self.last_records)
        return {
            topic: offsets(own, self.ids.get(topic), last_records.get(topic, {}))
            for topic, own in by_topic(self.offsets).items()
        }


def by_topic(values: Mapping[TopicPartition, _Value]) -> dict[str, dict[int, _Value]]:
    """Groups the values of partitions by topic, sorted."""
    topics: dict[str, dict[int, _Value]] = {}
    for topic, number in sorted(values):
        topics.setdefault(topic, {})[number] = values[topic, number]
    return topics


def in_topic(topic: str, values: Mapping[int, _Value]) -> dict[TopicPartition, _Value]:
    """Adds the topic to the numbers of its partitions."""
    return {(topic, number): value for number, value in values.items()}


def _with_names(offsets: Mapping[int, int]) -> dict[str, int]:
    return {str(number): offset for number, offset in offsets.items()}


def _text(values: Mapping[int, object] | None) -> str:
    return ",".join(f"{number}:{value}" for number, value in (values or {}).items())


def _parsed(topic: str, text: str | None) -> dict[TopicPartition, str]:
    pairs = (item.split(":") for item in text.split(",")) if text else ()
    return {(topic, int(number)): value for number, value in pairs}
