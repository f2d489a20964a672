"""`Topic` and `Topics`: read, count and convert topics to tables of other libraries.

A `Topic` is only a name and a cluster. It keeps no connection and no cache: every call queries the cluster. No call
joins a group or commits offsets.
"""

from __future__ import annotations

import heapq
import operator
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from os import PathLike
from typing import TYPE_CHECKING, Any, Unpack

from headwater._arguments.durations import Duration, seconds
from headwater._arguments.mistakes import explained
from headwater._arguments.spelling import nearest
from headwater._clients.read_options import ReadOptions, ScanOptions, accepts
from headwater._clients.types import (
    ClusterLike,
    ClusterOrFiles,
    ConfigValues,
    PartitionOffsets,
    Records,
    TopicDescription,
)
from headwater._display import html
from headwater._headwater import BackupSnapshot, Record, is_backup, partition_bounds, read_records
from headwater._runtime.clients import Clients
from headwater._scans.scan import Scan, anchored, check_topic_name, open_scan
from headwater._sources.preview import decoded_fields
from headwater.errors import HeadwaterError, MisuseError

if TYPE_CHECKING:
    import pandas
    import polars
    import pyarrow

    from headwater._live.view import LiveView

_TIMESTAMP = operator.attrgetter("timestamp")


class Topic:
    """A topic of a broker or cluster, to look at and to read into tables.

    >>> orders = headwater.Topic("orders", broker)
    >>> orders.count(), orders.to_pandas()["id"].tolist()
    (3, [1, 2, 3])

    Args:
        name: the name of the topic. It need not exist before the first call.
        cluster: a `Broker`, the data directory of a stopped broker as a `Path`, the address of any Kafka-compatible
            cluster, or a backup as in `scan`.
        config: settings of the connections, such as those for TLS and SASL, or `config_file`.

    Raises:
        MisuseError: `name` is a cluster or an address.
    """

    @explained
    def __init__(self, name: str, cluster: ClusterOrFiles, *, config: Mapping[str, Any] | None = None) -> None:
        check_topic_name("name", name, 'Topic("flights", broker)')
        self.name = name
        self.cluster = anchored(cluster)
        self._config = dict(config or {})

    @property
    def partitions(self) -> list[PartitionOffsets]:
        """The partitions, each with its first offset and the offset after its last record."""
        return [PartitionOffsets(*bounds) for bounds in partition_bounds(self.name, self.cluster, self._config)]

    @accepts(ScanOptions)
    def count(self, **options: Unpack[ScanOptions]) -> int:
        """Returns the number of committed records. Takes the options of `headwater.scan`.

        >>> headwater.Topic("orders", broker).count(start=1)
        2

        Reads the records, because compaction and transactions leave offsets without one. The `length` of the
        `partitions` is a quick upper limit.
        """
        return self.scan(**options).count()

    @explained
    def head(self, n: int = 10) -> Records:
        """Returns the first `n` committed records.

        >>> [record.offset for record in headwater.Topic("orders", broker).head(2)]
        [0, 1]

        Merges the first records of all partitions by timestamp. Records of one partition keep their order; for equal
        timestamps the lower partition comes first. Reads at most `n` records of each partition.
        """
        ranges = {p.partition: (p.start, p.end) for p in self.partitions}
        found = self._read(ranges, _at_least_zero(n))
        return self._records(list(heapq.merge(*(found[number] for number in sorted(found)), key=_TIMESTAMP))[:n])

    @explained
    def tail(self, n: int = 10) -> Records:
        """Returns the last `n` committed records, oldest first.

        >>> [record.offset for record in headwater.Topic("orders", broker).tail(2)]
        [1, 2]

        Merges the last records of all partitions by timestamp, like `head`.
        """
        last = self._last(_at_least_zero(n))
        # The merge runs backwards. Reverse the partitions too, so that the lower one ends up first on a tie.
        backwards = heapq.merge(*(found[::-1] for found in reversed(last)), key=_TIMESTAMP, reverse=True)
        newest = list(backwards)[:n]
        return self._records(newest[::-1])

    def _records(self, found: list[Record]) -> Records:
        records = Records(found)
        records._decode = partial(decoded_fields, self.cluster, self._config)
        return records

    @explained
    def watch(
        self, *, partitions: Sequence[int] | None = None, groups: Sequence[str] | None = None, interval: Duration = 0.5
    ) -> LiveView:
        """Shows a live picture of the topic below a notebook's cell, while you run other cells.

        Experimental: it may change in any release.

        Each partition is a row of records with their offsets and keys. Each group has a marker at its committed offset,
        with its lag and the member that reads the partition. The picture also has the rate, the newest records as
        columns, and the last rebalances, compactions and deletions. It works on any Kafka cluster, and commits nothing.

        Args:
            partitions: the partitions to draw; default: the first 8. The totals and the rate cover all.
            groups: the groups to draw, at most 3; default: the first ones that read the topic.
            interval: the shortest time between two pictures, in seconds or as text such as "5s".

        Raises:
            BrokerError: the topic does not exist, or you may not see one of the `groups`.
        """
        from headwater._live import monitor, picture, view

        partitions = [partitions] if isinstance(partitions, int) else partitions
        chosen = [groups] if isinstance(groups, str) else groups
        cluster = self._running("watch")
        rest = seconds("interval", interval, 0.1)
        topic_monitor = monitor.TopicMonitor(self.name, cluster, self._config, partitions, chosen)
        return view.LiveView(lambda: picture.draw(topic_monitor.poll()), rest, topic_monitor.close)._start()

    def _last(self, n: int) -> list[list[Record]]:
        """Returns the last `n` records of each partition; reads further back where gaps leave too few."""
        last: dict[int, list[Record]] = {}
        unfinished = self.partitions
        width = n
        while unfinished and n:
            ranges = {p.partition: (max(p.end - width, p.start), p.end) for p in unfinished}
            last |= self._read(ranges, width)
            unfinished = [p for p in unfinished if len(last.get(p.partition, ())) < n and p.end - width > p.start]
            width *= 4
        return [last[number][-n:] for number in sorted(last)]

    def _read(self, ranges: dict[int, tuple[int, int]], limit: int) -> dict[int, list[Record]]:
        return read_records(self.name, self.cluster, ranges, limit, self._config)

    @accepts(ScanOptions)
    def scan(self, **options: Unpack[ScanOptions]) -> Scan:
        """Returns `headwater.scan` of this topic, which describes the options."""
        return self._scan(ReadOptions.of(options))

    def _scan(self, options: ReadOptions) -> Scan:
        config = {**self._config, **(options.config or {})} if self._config else options.config
        return open_scan(self.name, self.cluster, replace(options, config=config))

    @accepts(ScanOptions)
    def to_arrow(self, **options: Unpack[ScanOptions]) -> pyarrow.Table:
        """Reads the topic into a `pyarrow.Table`. Short for `headwater.scan(...).to_arrow()`, with its options.

        >>> headwater.Topic("orders", broker).to_arrow(columns=["id"]).to_pydict()
        {'id': [1, 2, 3]}
        """
        return self.scan(**options).to_arrow()

    @accepts(ScanOptions)
    def to_pandas(self, **options: Unpack[ScanOptions]) -> pandas.DataFrame:
        """Reads the topic into a `pandas.DataFrame`. Short for `headwater.scan(...).to_pandas()`, with its options.

        >>> headwater.Topic("orders", broker).to_pandas(start=-2)["id"].tolist()
        [2, 3]
        """
        return self.scan(**options).to_pandas()

    @accepts(ScanOptions)
    def to_polars(self, **options: Unpack[ScanOptions]) -> polars.DataFrame:
        """Reads the topic into a `polars.DataFrame`. Short for `headwater.scan(...).to_polars()`, with its options.

        >>> headwater.Topic("orders", broker).to_polars(end=2)["id"].to_list()
        [1, 2]
        """
        return self.scan(**options).to_polars()

    @accepts(ScanOptions)
    def lazy(self, **options: Unpack[ScanOptions]) -> polars.LazyFrame:
        """Returns the topic as a `polars.LazyFrame`. Short for `headwater.scan(...).lazy()`, with its options.

        >>> headwater.Topic("orders", broker).lazy().filter(shop="north").collect().height
        2
        """
        return self.scan(**options).lazy()

    def describe(self) -> TopicDescription:
        """Returns the leaders and replicas of the partitions. Needs a running broker."""
        with Clients(self._running("describe"), self._config).admin() as admin:
            return admin.describe_topic(self.name)

    def describe_config(self) -> ConfigValues:
        """Returns all settings of the topic. Needs a running broker."""
        with Clients(self._running("describe_config"), self._config).admin() as admin:
            return ConfigValues(admin.describe_topic_config(self.name))

    def _running(self, call: str) -> ClusterLike:
        if isinstance(self.cluster, BackupSnapshot) or is_backup(self.cluster):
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
            return html.table(html.heading("Topic", self.name), [], [], str(error))
        count = sum(partition.length for partition in partitions)
        title = html.heading(
            "Topic", self.name, f"{html.counted(len(partitions), 'partition')}, {html.counted(count, 'record')}"
        )
        rows = [(each.partition, each.start, each.end, each.length) for each in partitions]
        note = "counted by offsets; after transactions or compaction, count() has the exact number"
        return html.table(title, ["partition", "start", "end", "records"], rows, note)


class Topics(Mapping[str, Topic]):
    """A snapshot of the topics by name. Iterates over the names and compares equal to a list of them.

    Args:
        cluster: a `Broker`, or the address of any Kafka-compatible cluster.
        names: names of the topics; default: all except internal ones.
        config: settings of the connections, as for `Topic`.
    """

    @explained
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
            similar = nearest(name, self._names)
            hint = f", did you mean {similar!r}?" if similar else "; Admin.create_topic() creates one"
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
        return self._html_table(html.heading("", html.counted(len(self), "topic")))

    def _html_table(self, title: str, note: str = "") -> str:
        # Each row needs a request, so the rows that the table leaves out stay empty.
        rows = [_summary(topic) if number < html.SHOWN_ROWS else () for number, topic in enumerate(self.values())]
        return html.table(title, ["topic", "partitions", "records"], rows, note)


def _summary(topic: Topic) -> Sequence[object]:
    try:
        partitions = topic.partitions
    except HeadwaterError as error:
        return topic.name, html.dim("?"), html.dim(str(error))
    return topic.name, len(partitions), sum(partition.length for partition in partitions)


def _at_least_zero(n: int) -> int:
    if not hasattr(n, "__index__") or n < 0:
        raise MisuseError(f"n expects a number of records ≥ 0, got {n!r}")
    return n
