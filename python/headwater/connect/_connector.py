"""What a connector implements, and what the runner gives it."""

from __future__ import annotations

import os
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Generator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, ClassVar, Literal, NamedTuple

from headwater._arguments.durations import Duration
from headwater._clients.types import Position
from headwater._headwater import Admin, FileRecords, Record
from headwater._process.platforms import volume_id
from headwater._runtime.dead_letters import is_rejected_record
from headwater._runtime.worker import is_temporary
from headwater.errors import HeadwaterError, TransactionError

# The format of positions, in the position topic and in the targets of sinks.
POSITION_FORMAT = 1
BATCH_RECORDS_MAX = 5000
BATCH_BYTES_MAX = 8 << 20
START_AGAIN = "`headwater connect reset` makes the pipeline start from the beginning"
_LOOPBACK = re.compile(r"\b(localhost|127\.0\.0\.1)\b|\[::1\]", re.I)


class PipelineError(HeadwaterError):
    """A pipeline cannot continue, and retrying does not help."""


class BadRecordError(PipelineError):
    """A sink cannot store a record. It goes to the dead-letter topic, or else stops the pipeline."""


class BadRecordsError(BadRecordError):
    """A sink has stored nothing of a batch, and has found these bad records in it."""

    bad: list[tuple[Record, BadRecordError]]


class RewindError(Exception):
    """A sink has stored a position with these offsets instead of the given one, and must read from there."""

    def __init__(self, offsets: dict[str, int]) -> None:
        self.offsets = offsets


def file_id(path: Path) -> tuple[int, int] | None:
    """Returns the ids of the file system and the file, which stay when another container mounts the same volume."""
    return (volume_id(path), path.stat().st_ino) if path.exists() else None


class Message(NamedTuple):
    """A record that a source wants to write.

    Bytes and text are sent unchanged, None as null, and other keys and values as JSON. `timestamp` is in milliseconds.
    A message with an `error` goes to the dead-letter topic, or else stops the pipeline.
    """

    topic: str
    value: Any
    key: Any = None
    headers: Sequence[tuple[str, str | bytes | None]] | None = None
    timestamp: int | None = None
    error: str | None = None


class FileMessages(Sequence[Message]):
    """The rows of a file. The runner sends them without making a `Message` for each, unless one of them is bad."""

    def __init__(self, topic: str, file: str, records: FileRecords) -> None:
        self.topic = topic
        self.header = ("file", file)
        self.records = records
        self.problems = records.problems()

    def __len__(self) -> int:
        return len(self.records)

    def __getitem__(self, index: Any) -> Any:
        at = range(len(self))[index]
        if isinstance(at, range):
            return [self[each] for each in at]
        value, key, timestamp = self.records.record(at)
        problem = self.problems.get(at)
        error = f"`{self.header[1]}`, row {self.records.row(at)}: {problem.message}" if problem else None
        return Message(self.topic, value, key, [self.header], timestamp, error)


@dataclass
class TextMessages(Sequence[Message]):
    """Values and keys as text. The runner sends them without making a `Message` for each, unless one is large."""

    topic: str
    values: Sequence[str]
    keys: Sequence[str]

    @property
    def bytes_max(self) -> int:
        """A limit for the size of each key and value together. A character has at most 4 bytes."""
        return 4 * (max(map(len, self.values)) + max(map(len, self.keys)))

    def __len__(self) -> int:
        return len(self.values)

    def __getitem__(self, index: Any) -> Any:
        if isinstance(index, slice):
            return TextMessages(self.topic, self.values[index], self.keys[index])
        return Message(self.topic, self.values[index], self.keys[index])


class Batch(NamedTuple):
    """Messages and the position after them, which are committed in one transaction.

    Attributes:
        position: the entries of the position that change, with JSON values; None removes an entry.
        caught_up: the source has read everything that existed when it resumed after the previous such batch. The
            runner then waits `interval`.
        lag: how much is left to read, in the `lag_unit` of the source; None if unknown.
        commit: False keeps the transaction open for the next batch.
    """

    messages: Sequence[Message] = ()
    position: Mapping[str, Any] | None = None
    caught_up: bool = False
    lag: int | None = None
    commit: bool = True


class Parsed(NamedTuple):
    """What a sink has made of the first records of a batch: `items` for the good `records`, and errors for others."""

    records: Sequence[Record]
    items: Sequence[Any]
    bad: list[tuple[Record, BadRecordError]]


class Context(NamedTuple):
    """What a connector knows about its pipeline.

    Attributes:
        name: the name of the pipeline.
        position: the position that was stored in the cluster when this attempt started; empty at first.
        warn: logs a message and shows it in the status.
        admin: the runner's client of the cluster. The connector must not close it.
        table_topic: takes the name of a topic and whether its records have keys, and creates it with settings that keep
            every row of a table. Warns if an existing topic would lose rows. Returns whether the topic is compacted.
        has_run: whether the cluster knows that the pipeline has moved records since its last reset.
        count_bad_rows: takes a number of committed rows that have nulls for bad values, and adds it to the status.
    """

    name: str
    position: Mapping[str, Any]
    warn: Callable[[str], None]
    admin: Admin | None = None
    table_topic: Callable[[str, bool], bool] = lambda _topic, has_key: has_key
    has_run: bool = False
    count_bad_rows: Callable[[int], None] = lambda _rows: None


@dataclass(kw_only=True)
class Connector:
    """The settings of every connector. A runner works with a shallow copy of the object.

    Attributes:
        dead_letters: the topic for bad records; None stops the pipeline at the first one.
        retries: how often in a row to retry after an outage. None is forever, or 8 times in `catch_up`.
        record_bytes_max: the largest key plus value that the pipeline writes to a topic. Larger records are bad.
        replaces: lets the pipeline continue after its database, table, directory or topic has moved, also to another
            machine, and lets `reset` remove what another cluster has left. The error tells the value.
    """

    dead_letters: str | None = None
    retries: int | None = None
    record_bytes_max: int = 1_000_000
    replaces: str | None = None

    lag_unit: ClassVar[str] = "records"

    def identity(self) -> dict[str, Any]:
        """Returns the settings that the position belongs to. A pipeline with this name and other values is rejected.

        By default, these are `topic`, `table`, `path`, and `url` without its login and query, where they exist.
        """
        settings = {name: getattr(self, name, None) for name in ("url", "path", "table", "topic")}
        found = {name: value for name, value in settings.items() if value}
        if "url" in found:
            found["url"] = re.sub(r"(?<=://)[^/]*@|\?.*", "", str(found["url"]))
        if "path" in found and "://" not in str(found["path"]):
            # Links are not resolved, because the link to a log file may change with each rotation.
            found["path"] = Path(os.path.abspath(str(found["path"])))  # noqa: PTH100
        return found

    def _make_paths_absolute(self) -> None:
        """Makes the paths of the runner's copy absolute, because the program may change its working directory."""

    def _storage(self) -> object:
        """Returns a value that is equal on two machines if `identity` names the same data on both; None if unknown."""
        found = self.identity()
        for value in found.values():
            if isinstance(value, Path):
                return file_id(value)
        return None if _LOOPBACK.search(str(found.get("url"))) else "remote"

    def check(self, context: Context) -> None:
        """Raises an exception if the pipeline cannot work. Changes nothing. `context` has no position."""

    def reset(self, context: Context) -> None:
        """Removes the position that the pipeline keeps in the other system, unless it belongs to another cluster."""

    def is_temporary(self, error: Exception) -> bool:
        """Returns whether to retry after an error. By default, these are `OSError` and outages of the cluster."""
        if is_rejected_record(error):
            return False
        if isinstance(error, OSError | TransactionError):
            return True
        # The coordinator also fences a producer whose transaction has timed out.
        fenced = ("PRODUCER_FENCED", "INVALID_PRODUCER_EPOCH", "INVALID_TXN_STATE", "INVALID_PRODUCER_ID_MAPPING")
        return is_temporary(error) or (isinstance(error, HeadwaterError) and error.code in fenced)


@dataclass(kw_only=True)
class Source(Connector, ABC):
    """Reads another system. Subclasses implement `read`.

    Attributes:
        interval: how long to wait after the source has caught up, such as "30s". A number is seconds.
        partitions: the partitions of topics that the pipeline creates; None is the default of the cluster.
        topic_config: settings of these topics, such as `{"retention.ms": -1}`. Existing topics are not changed.
        on_data_loss: "warn" starts from the beginning if the source's topics were copied without its position.
    """

    interval: Duration = "1s"
    partitions: int | None = None
    topic_config: dict[str, str | float] = field(default_factory=dict)
    on_data_loss: Literal["fail", "warn"] = "fail"

    transaction_timeout: ClassVar[Duration] = "1m"
    # Whether a start without a position sends the data of earlier runs again.
    _repeats: ClassVar[bool] = True

    def _known_topics(self, name: str) -> list[str]:
        """Returns the topics of the pipeline `name` that are known before it reads."""
        topic = getattr(self, "topic", None)
        return [topic] if isinstance(topic, str) else []

    @abstractmethod
    def read(self, context: Context) -> Generator[Batch, None, None]:
        """Yields the batches after `context.position`. It is called again after a temporary error.

        The code after a `yield` runs once the batch is committed. Yield an empty batch instead of blocking for long,
        so that the pipeline can stop. Returning ends the pipeline.
        """


@dataclass(kw_only=True)
class Sink(Connector, ABC):
    """Writes the committed records of a topic to another system. Subclasses implement `write`.

    Each partition keeps its order, and the partitions are interleaved by timestamp.

    Attributes:
        topic: the topic to read. The sink waits until it exists.
        start: where the first run starts once the topic exists, as in `headwater.scan`: "earliest", "latest", an
            offset, -5 for five before the end, or a time. Later runs continue at the stored position.
        on_data_loss: the losses after which the sink warns and continues, as in `headwater.scan`.
        group: a consumer group that gets the stored offsets, so that lag monitors show the sink and retention can wait
            for it. The sink never reads them, and a failed commit is only a warning.
    """

    # The size of what `parse` has made of the compressed records of a batch.
    _inflated_bytes = 0
    _batch_records_max = BATCH_RECORDS_MAX

    topic: str
    start: Position = "earliest"
    on_data_loss: str = "fail"
    group: str | None = None

    def open(self, context: Context) -> Mapping[str, Any] | None:
        """Connects, and returns the position that `write` stored last, or `{}` at first.

        With None, the default, the runner stores the position after each `write`, so records arrive at least once.
        """
        return None

    def parse(self, record: Record) -> Any:
        """Converts a record for `write`, or raises `BadRecordError`. By default, returns the record."""
        return record

    def _parse_batch(self, records: list[Record], inflated_bytes_max: int) -> Parsed:
        """Parses at least the first record. Stops early if compressed records become too large for one batch."""
        good = []
        items = []
        bad = []
        self._inflated_bytes = 0
        for record in records:
            try:
                items.append(self.parse(record))
                good.append(record)
            except BadRecordError as error:
                bad.append((record, error))
                if self.dead_letters is None:
                    break
            if self._inflated_bytes >= inflated_bytes_max:
                break
        return Parsed(good, items, bad)

    @abstractmethod
    def write(self, records: Sequence[Any], position: Mapping[str, Any]) -> None:
        """Stores the records durably. For exactly once, store `position` as JSON in the same transaction.

        Raises:
            BadRecordError: nothing was stored. The runner finds the bad record by writing smaller batches.
        """

    def on_caught_up(self) -> None:
        """Is called whenever the sink has reached the end of the topic."""

    def close(self) -> None:
        """Disconnects. Also called if `open` has failed."""


def check_format(stored: object) -> None:
    """Raises `PipelineError` if a position has a format that this version cannot continue."""
    if stored not in (None, POSITION_FORMAT):
        raise PipelineError(
            f"the position has format {stored}, but this version of Headwater reads format {POSITION_FORMAT}",
            hint="use the version that wrote it, or a newer one",
        )
