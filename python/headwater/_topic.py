"""`Topic` and `Topics`: read, count and convert topics to tables of other libraries.

A `Topic` is only a name and a cluster. It keeps no connection and no cache: every call queries the cluster. No call
joins a group or commits offsets.
"""

from __future__ import annotations

import heapq
import importlib
import operator
from collections.abc import Iterator, Mapping, Sequence
from difflib import get_close_matches
from functools import partial
from os import PathLike
from typing import TYPE_CHECKING, Any

from headwater import _frames, _html
from headwater._durations import Duration, seconds
from headwater._headwater import Record, Snapshot, is_backup, partition_bounds, read_records
from headwater._runtime.clients import Clients
from headwater._scans.scan import Scan, check_topic_name, recognized_scan, scan, source_of
from headwater._sources.preview import decoded_fields
from headwater._sources.source import converted
from headwater._types import ClusterLike, ClusterOrFiles, PartitionOffsets, Records, Settings, TopicDescription
from headwater.errors import HeadwaterError, MissingLibraryError, MisuseError

if TYPE_CHECKING:
    import pandas
    import polars
    import pyarrow

    from headwater._live.view import View

_TIMESTAMP = operator.attrgetter("timestamp")


class Topic:
    """A topic of a broker or cluster.

    Args:
        name: the name of the topic. It need not exist before the first call.
        cluster: a `Broker`, the data directory of a stopped broker as a `Path`, the address of any Kafka-compatible
            cluster, or a backup as in `scan`.
        config: settings of the connections, such as those for TLS and SASL, or `config_file`.

    Raises:
        MisuseError: `name` is a cluster or an address.
    """

    def __init__(self, name: str, cluster: ClusterOrFiles, *, config: Mapping[str, Any] | None = None) -> None:
        check_topic_name("name", name, 'Topic("flights", broker)')
        self.name = name
        self.cluster = cluster
        self._config = dict(config or {})

    @property
    def partitions(self) -> list[PartitionOffsets]:
        """The partitions, each with its first offset and the offset after its last record."""
        return [PartitionOffsets(*bounds) for bounds in partition_bounds(self.name, self.cluster, self._config)]

    def count(self, **options: Any) -> int:
        """Returns the number of committed records. Takes the options of `headwater.scan`.

        Reads the records, because compaction and transactions leave offsets without one. The `length` of the
        `partitions` is a quick upper limit.
        """
        return scan(self.name, self.cluster, **self._with_config(options)).count()

    def head(self, n: int = 10) -> Records:
        """Returns the first `n` committed records.

        Merges the first records of all partitions by timestamp. Records of one partition keep their order; for equal
        timestamps the lower partition comes first. Reads at most `n` records of each partition.
        """
        ranges = {p.partition: (p.start, p.end) for p in self.partitions}
        found = self._read(ranges, _at_least_zero(n))
        return self._records(list(heapq.merge(*found, key=_TIMESTAMP))[:n])

    def tail(self, n: int = 10) -> Records:
        """Returns the last `n` committed records, oldest first.

        Merges the last records of all partitions by timestamp, like `head`.
        """
        _at_least_zero(n)
        last = [self._last(partition, n) for partition in self.partitions]
        # The merge runs backwards. Reverse the partitions too, so that the lower one ends up first on a tie.
        backwards = heapq.merge(*(found[::-1] for found in reversed(last)), key=_TIMESTAMP, reverse=True)
        return self._records(list(backwards)[:n][::-1])

    def _records(self, found: list[Record]) -> Records:
        records = Records(found)
        records._decode = partial(decoded_fields, self.cluster, self._config)
        return records

    def watch(
        self, *, partitions: Sequence[int] | None = None, groups: Sequence[str] | None = None, interval: Duration = 0.5
    ) -> View:
        """Shows a live picture of the topic below a notebook's cell, while you run other cells.

        Each partition is a row of records with their offsets and keys. Each group has a marker at its committed offset,
        with its lag and the member that reads the partition. The picture also has the rate, the newest records as
        columns, and the last rebalances, compactions and deletions. It works on any Kafka cluster, and commits nothing.

        Args:
            partitions: the partitions to draw; default: the first 8. The totals and the rate cover all.
            groups: the groups to draw, at most 3; default: the first ones that read the topic.
            interval: the shortest time between two pictures, in seconds or as text such as "5s".

        Raises:
            BrokerError: the topic does not exist.
        """
        from headwater._live import picture, survey, view

        partitions = [partitions] if isinstance(partitions, int) else partitions
        chosen = [groups] if isinstance(groups, str) else groups
        cluster, rest = self._running("watch"), seconds("interval", interval, 0.1)
        asking = survey.Survey(self.name, cluster, self._config, partitions, chosen)
        return view.View(lambda: picture.draw(asking.look()), rest, asking.close)._start()

    def _last(self, partition: PartitionOffsets, n: int) -> list[Record]:
        """Returns the last `n` records of a partition; reads further back while gaps leave too few."""
        width = n
        while True:
            start = max(partition.end - width, partition.start)
            found = self._read({partition.partition: (start, partition.end)}, width)
            records = found[0] if found else []
            if len(records) >= n or start == partition.start:
                return records[len(records) - n :] if len(records) > n else records
            width *= 4

    def _read(self, ranges: dict[int, tuple[int, int]], limit: int) -> list[list[Record]]:
        found = read_records(self.name, self.cluster, ranges, limit, self._config)
        return [found[number] for number in sorted(found)]

    def scan(self, **options: Any) -> Scan:
        """Returns the topic as a lazy Arrow stream. Takes the options of `headwater.scan`.

        Unlike that function, it reads a few records at once to recognize the formats, as `headwater.sql` does, unless
        you give `value_format` or `envelope`. `value_format=None` reads bytes.

        Raises:
            MisuseError: the format is ambiguous.
        """
        return recognized_scan(self.name, self.cluster, self._with_config(options))

    def _with_config(self, options: dict[str, Any]) -> dict[str, Any]:
        return options | {"config": {**self._config, **(options.get("config") or {})}} if self._config else options

    def to_arrow(self, **options: Any) -> pyarrow.Table:
        """Returns the topic as a `pyarrow.Table`, with the options and formats of `Topic.scan`.

        Raises:
            MissingLibraryError: pyarrow is not installed.
            CorruptRecordError: a value is bad, see `bad_rows`.
            OffsetError: the topic does not hold an offset of `start` or `end`.
        """
        pa = _library("to_arrow", "pyarrow")
        table: pyarrow.Table = converted(source_of(self.scan(**options)), pa.table)
        return table

    def to_pandas(self, **options: Any) -> pandas.DataFrame:
        """Returns the topic as a `pandas.DataFrame`, with the options and formats of `Topic.scan`.

        Integer columns with nulls have a nullable type such as `Int64`, because floats would change large numbers.
        Columns with maps, JSON or nested nanoseconds have a `pandas.ArrowDtype`, which keeps their meaning. As
        usual in pandas, NaN counts as a missing value.

        Raises:
            MissingLibraryError: pandas or pyarrow is not installed.
            CorruptRecordError: a value is bad, see `bad_rows`.
            OffsetError: the topic does not hold an offset of `start` or `end`.
        """
        _library("to_pandas", "pandas", "pyarrow")
        return _frames.to_pandas(self.to_arrow(**options))

    def to_polars(self, **options: Any) -> polars.DataFrame:
        """Returns the topic as a `polars.DataFrame`, with the options and formats of `Topic.scan`.

        Polars has no usable type for JSON, so a `variant` becomes JSON text, which `send_arrow` sends as a string. To
        copy such fields to another topic, send the scan itself.

        Raises:
            MissingLibraryError: polars is not installed.
            CorruptRecordError: a value is bad, see `bad_rows`.
            OffsetError: the topic does not hold an offset of `start` or `end`.
        """
        _library("to_polars", "polars")
        from headwater._scans.frames import data_frame

        frame: polars.DataFrame = data_frame(source_of(self.scan(**options)))
        return frame

    def lazy(self, **options: Any) -> polars.LazyFrame:
        """Returns the records that exist now as a `polars.LazyFrame`, with the options and formats of `Topic.scan`.

        A query reads only the columns, rows, partitions, offsets and times that it needs. The fields are inferred from
        all records, unless you give `value_schema` or `sample`.

        Raises:
            MissingLibraryError: polars is not installed.
            MisuseError: the format is ambiguous.
        """
        _library("lazy", "polars")
        return self.scan(**options).lazy()

    def describe(self) -> TopicDescription:
        """Returns the leaders and replicas of the partitions. Needs a running broker."""
        with Clients(self._running("describe"), self._config).admin() as admin:
            return admin.describe_topic(self.name)

    def config(self) -> Settings:
        """Returns all settings of the topic. Needs a running broker."""
        with Clients(self._running("config"), self._config).admin() as admin:
            return Settings(admin.describe_config(self.name))

    def _running(self, call: str) -> ClusterLike:
        if isinstance(self.cluster, Snapshot) or is_backup(self.cluster):
            raise MisuseError(f"{call}() needs a running broker, got a backup", hint="restore the topic first")
        if isinstance(self.cluster, PathLike):
            raise MisuseError(
                f"{call}() needs a running broker, got the directory {self.cluster}", hint="start a Broker on it"
            )
        return self.cluster

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Topic):
            return NotImplemented
        return self.name == other.name and self.cluster == other.cluster

    def __hash__(self) -> int:
        return hash(self.name)

    def __repr__(self) -> str:
        return f"Topic({self.name!r}, {self.cluster!r})"

    def _repr_html_(self) -> str:
        try:
            partitions = self.partitions
        except (HeadwaterError, RuntimeError) as error:
            return _html.table(_html.heading("Topic", self.name), [], [], str(error))
        count = sum(partition.length for partition in partitions)
        title = _html.heading(
            "Topic", self.name, f"{_html.counted(len(partitions), 'partition')}, {_html.counted(count, 'record')}"
        )
        rows = [(*partition, partition.length) for partition in partitions]
        note = "counted by offsets; after transactions or compaction, count() has the exact number"
        return _html.table(title, ["partition", "start", "end", "records"], rows, note)


class Topics(Mapping[str, Topic]):
    """A snapshot of the topics by name. Iterates over the names and compares equal to a list of them.

    Args:
        cluster: a `Broker`, or the address of any Kafka-compatible cluster.
        names: names of the topics; default: all except internal ones.
        config: settings of the connections, as for `Topic`.
    """

    def __init__(
        self,
        cluster: ClusterLike,
        names: Sequence[str] | None = None,
        *,
        config: Mapping[str, Any] | None = None,
    ) -> None:
        self._config = dict(config or {})
        if names is None:
            with Clients(cluster, self._config).admin() as admin:
                names = admin.list_topics()
        self._names = tuple(names)
        self._cluster = cluster

    def __getitem__(self, name: str) -> Topic:
        if name in self._names:
            return Topic(name, self._cluster, config=self._config)
        if isinstance(name, str):
            similar = get_close_matches(name, self._names, 1)
            hint = f", did you mean {similar[0]!r}?" if similar else "; Admin.create_topic() creates one"
            raise KeyError(f"there is no topic {name!r}{hint}")
        raise KeyError(f"topics are looked up by name, not by {name!r}; use list(topics) for an index")

    def __iter__(self) -> Iterator[str]:
        return iter(self._names)

    def __len__(self) -> int:
        return len(self._names)

    def __contains__(self, name: object) -> bool:
        return name in self._names

    def __eq__(self, other: object) -> bool:
        if isinstance(other, Topics):
            return self._names == other._names and self._cluster == other._cluster
        if isinstance(other, (list, tuple)):
            return list(self._names) == list(other)
        return super().__eq__(other)

    # Not hashable, because it compares equal to a list.
    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return repr(list(self._names))

    def _repr_html_(self) -> str:
        return self._html_table(_html.heading("", _html.counted(len(self), "topic")))

    def _html_table(self, title: str, note: str = "") -> str:
        # Each row needs a request, so the rows that the table leaves out stay empty.
        rows = [_summary(topic) if number < _html.SHOWN_ROWS else () for number, topic in enumerate(self.values())]
        return _html.table(title, ["topic", "partitions", "records"], rows, note)


def _summary(topic: Topic) -> Sequence[object]:
    try:
        partitions = topic.partitions
    except HeadwaterError as error:
        return topic.name, _html.dim("?"), _html.dim(str(error))
    return topic.name, len(partitions), sum(partition.length for partition in partitions)


def _at_least_zero(n: int) -> int:
    if n < 0:
        raise MisuseError(f"n expects a number of records ≥ 0, got {n}")
    return n


def _library(call: str, *names: str) -> Any:
    """Imports all modules and returns the first; raises if one is missing."""
    for name in names:
        try:
            importlib.import_module(name)
        except ImportError as error:
            needed = " and ".join(names)
            message = f"Topic.{call}() needs {needed}, but {name} cannot be imported"
            raise MissingLibraryError(message, hint=f"pip install {' '.join(names)}") from error
    return importlib.import_module(names[0])
