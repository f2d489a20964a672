"""Asks a cluster about a topic and its groups. It joins no group, and commits nothing.

Each poll has a bounded cost: it reads a few offsets of a few partitions, and asks about a few groups.
"""

from __future__ import annotations

import math
import time
import zlib
from collections import deque
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from headwater._clients.types import ClusterLike, GroupDescription, GroupLag, PartitionOffsets
from headwater._display.record_tables import Fields
from headwater._headwater import Broker, Record, partition_bounds, pinned, read_records
from headwater._live.keys import Colors
from headwater._live.view import TIMEOUT_MS
from headwater._runtime.clients import Clients
from headwater._sources.preview import decoded_fields
from headwater.errors import AuthorizationError, BrokerError, MisuseError

PARTITIONS_MAX = 8
GROUPS_MAX = 3
# How many other groups each poll asks whether they read the topic.
CANDIDATES_MAX = 5
# The offsets that are read at the start and at the end of a partition.
FIRST_OFFSETS = 3
LAST_OFFSETS = 9
NEWEST_RECORDS = 5
KEY_BYTES_MAX = 500
# Compaction changes records without changing the ends of their partition.
REREAD_SECONDS = 3.0
RATE_SECONDS = 5.0
RATES_MAX = 30
EVENTS_MAX = 3


class ShownRecord(NamedTuple):
    """What is shown of a record."""

    key: bytes | None
    is_tombstone: bool
    # None without a key.
    color: str | None


class Partition(NamedTuple):
    """A partition, with the ranges of offsets that were read, and their records."""

    offsets: PartitionOffsets
    windows: list[range]
    shown_records: dict[int, ShownRecord]
    newest: list[Record]


class Group(NamedTuple):
    """A group that reads the topic. `members` has a number and the partitions of each member."""

    name: str
    kind: str
    state: str
    lag: int
    is_exact: bool
    # By partition: the committed offset and the lag.
    positions: dict[int, tuple[int | None, int | None]]
    members: dict[int, list[int]]


class Snapshot(NamedTuple):
    """All that a picture shows."""

    topic: str
    offsets: list[PartitionOffsets]
    partitions: list[Partition]
    groups: list[Group]
    other_groups: int
    # The chosen groups that do not read the topic, at least not yet.
    absent_groups: list[str]
    # In records per second, the oldest first.
    rates: list[float]
    events: list[str]
    newest: list[Record]
    fields: Fields


class TopicMonitor:
    """Polls a topic and its groups. Keeps the connections, and the last snapshot to detect changes."""

    def __init__(
        self,
        topic: str,
        cluster: ClusterLike,
        config: Mapping[str, Any],
        partitions: Sequence[int] | None,
        groups: Sequence[str] | None,
    ) -> None:
        self._topic = topic
        self._chosen_partitions = partitions
        self._chosen_groups = groups
        clients = Clients(cluster, {"default_api_timeout_ms": TIMEOUT_MS, **config})
        self._admin = clients.admin()
        self._cluster = pinned(cluster)
        self._config = clients.for_scans
        self._snapshot = Snapshot(topic, [], [], [], 0, [], [], [], [], {})
        self._checked_at = -math.inf
        self._topic_id: str | None = None
        self._colors = Colors([])
        self._ends: deque[tuple[float, int]] = deque()
        self._rates: deque[float] = deque(maxlen=RATES_MAX)
        self._events: deque[str] = deque(maxlen=EVENTS_MAX)
        # The groups that are known to read the topic, and those that wait to be asked.
        self._readers: dict[str, None] = {}
        self._candidates: list[str] = []
        # For each shown group, the numbers of its members. They stay the same in a rebalance.
        self._numbers: dict[str, dict[str, int]] = {}

    def close(self) -> None:
        self._admin.close()
        self._cluster = None

    def poll(self) -> Snapshot:
        before = self._snapshot
        if isinstance(self._cluster, Broker):
            # A stopped `Broker` raises `ClosedError` here, while its clients would keep retrying.
            _ = self._cluster.topics
        # The groups come first, so that no position lies after the end of its partition.
        groups = self._groups()
        offsets = [PartitionOffsets(*each) for each in partition_bounds(self._topic, self._cluster, self._config)]
        self._measure(offsets)
        partitions = self._partitions(self._shown(offsets))
        candidates: list[Record] = []
        for each in partitions:
            candidates += each.newest
        newest = sorted(candidates, key=lambda each: (each.timestamp, each.offset), reverse=True)[:NEWEST_RECORDS]
        fields = before.fields if newest == before.newest else decoded_fields(self._cluster, self._config, newest)
        others = max(len(self._readers) - GROUPS_MAX, 0)
        absent = [name for name in self._chosen_groups or () if name not in self._readers]
        snapshot = Snapshot(
            self._topic, offsets, partitions, groups, others, absent, list(self._rates), [], newest, fields
        )
        if before.offsets:
            self._events.extend(f"{time.strftime('%H:%M:%S')} {event}" for event in changes(before, snapshot))
        self._snapshot = snapshot._replace(events=list(self._events))
        return self._snapshot

    def _measure(self, offsets: list[PartitionOffsets]) -> None:
        now = time.monotonic()
        end = sum(each.end for each in offsets)
        while len(self._ends) > 1 and self._ends[0][0] < now - RATE_SECONDS:
            self._ends.popleft()
        if self._ends:
            since, earlier = self._ends[0]
            self._rates.append(max(end - earlier, 0) / (now - since))
        self._ends.append((now, end))

    def _shown(self, offsets: list[PartitionOffsets]) -> list[PartitionOffsets]:
        if self._chosen_partitions is None:
            # In a large topic, those with records come first.
            shown = sorted(offsets, key=lambda each: not each.end)[:PARTITIONS_MAX]
            return sorted(shown, key=lambda each: each.partition)
        if missing := set(self._chosen_partitions) - {each.partition for each in offsets}:
            raise MisuseError(f"the topic `{self._topic}` has no partition {min(missing, key=str)!r}")
        return [each for each in offsets if each.partition in self._chosen_partitions]

    def _partitions(self, shown: list[PartitionOffsets]) -> list[Partition]:
        """Only reads the partitions that may have changed, because each costs two whole record batches."""
        known = {} if self._may_have_other_records() else {each.offsets: each for each in self._snapshot.partitions}
        numbers = [each.partition for each in shown]
        if self._colors.partitions != numbers:
            # The records that were read earlier have the old colors.
            self._colors = Colors(numbers)
            known = {}
        read = self._read([each for each in shown if each not in known])
        return [known.get(each) or read[each.partition] for each in shown]

    def _may_have_other_records(self) -> bool:
        """Returns whether it is time to read a topic again that is compacted, or that was recreated."""
        if time.monotonic() < self._checked_at + REREAD_SECONDS:
            return False
        self._checked_at = time.monotonic()
        earlier_id = self._topic_id
        self._topic_id = self._admin.describe_topic(self._topic).topic_id
        try:
            policy = self._admin.describe_topic_config(self._topic)["cleanup.policy"].value
        except AuthorizationError:
            return True
        return self._topic_id != earlier_id or "compact" in str(policy)

    def _read(self, changed: list[PartitionOffsets]) -> dict[int, Partition]:
        partitions = {each.partition: Partition(each, _windows(each), {}, []) for each in changed}
        for index in (0, 1):
            windows = {at: each.windows[index] for at, each in partitions.items() if len(each.windows) > index}
            ranges = {at: (window.start, window.stop) for at, window in windows.items() if window}
            limit = FIRST_OFFSETS + LAST_OFFSETS + 1
            found = read_records(self._topic, self._cluster, ranges, limit, self._config) if ranges else {}
            for at, records in found.items():
                partitions[at].shown_records.update((each.offset, self._shown_record(each)) for each in records)
                if index + 1 == len(partitions[at].windows):
                    partitions[at].newest.extend(records[-NEWEST_RECORDS:])
        return partitions

    def _shown_record(self, record: Record) -> ShownRecord:
        key = record.key
        if key is None:
            return ShownRecord(None, record.value is None, None)
        color = self._colors.of(key, record.partition)
        if len(key) > KEY_BYTES_MAX:
            # The checksum tells apart long keys with the same start.
            key = b"%s%08x" % (key[:KEY_BYTES_MAX], zlib.crc32(key))
        return ShownRecord(key, record.value is None, color)

    def _groups(self) -> list[Group]:
        try:
            existing = self._chosen_groups or [each.group for each in self._admin.list_groups()]
        except AuthorizationError:
            return []
        self._readers = dict.fromkeys(name for name in existing if name in self._readers)
        shown = list(self._readers)[:GROUPS_MAX]
        self._candidates = self._candidates or [name for name in existing if name not in shown]
        asked = self._candidates[:CANDIDATES_MAX]
        self._candidates = self._candidates[CANDIDATES_MAX:]
        found = {name: self._group(name) for name in dict.fromkeys([*shown, *asked])}
        # A group that was asked is a reader if it was found. The others stay as they were.
        self._readers = dict.fromkeys(name for name in self._readers | found if name not in found or found[name])
        first_readers = [found.get(name) for name in list(self._readers)[:GROUPS_MAX]]
        groups = [group for group in first_readers if group]
        self._numbers = {group.name: self._numbers[group.name] for group in groups}
        return groups

    def _group(self, name: str) -> Group | None:
        try:
            lag = self._admin.lag(name)
            is_known = name in self._readers or any(row.topic == self._topic for row in lag)
            return self._described(self._admin.describe_group(name), lag) if is_known else None
        except BrokerError as error:
            # Raise for a chosen group, because the picture would otherwise claim that it does not read the topic.
            if self._chosen_groups and isinstance(error, AuthorizationError):
                raise
            # It was deleted, or this user may not see it.
            return None

    def _described(self, group: GroupDescription, lag: GroupLag) -> Group | None:
        rows = [row for row in lag if row.topic == self._topic]
        if not (rows or group.members):
            return None
        ids = [member.member_id for member in group.members]
        earlier = self._numbers.get(group.group, {})
        numbers = {member: earlier[member] for member in ids if member in earlier}
        self._numbers[group.group] = numbers
        for member in sorted(set(ids) - set(numbers)):
            numbers[member] = max(numbers.values(), default=0) + 1
        members = {}
        for each_member in group.members:
            owned = [each.partition for each in each_member.assignment if each.topic == self._topic]
            members[numbers[each_member.member_id]] = sorted(owned)
        positions = {row.partition: (row.committed, row.lag) for row in rows}
        total = sum(row.lag or 0 for row in rows)
        members = dict(sorted(members.items()))
        return Group(group.group, group.group_type, group.state, total, lag.exact, positions, members)


def _windows(offsets: PartitionOffsets) -> list[range]:
    start = offsets.start
    end = offsets.end
    if end - start <= FIRST_OFFSETS + LAST_OFFSETS + 1:
        return [range(start, end)]
    return [range(start, start + FIRST_OFFSETS), range(end - LAST_OFFSETS, end)]


def changes(before: Snapshot, after: Snapshot) -> list[str]:
    """Describes what has happened between two snapshots, apart from new records and commits."""
    events = []
    if len(after.offsets) != len(before.offsets):
        events.append(f"the topic has {len(after.offsets)} partitions now")
    starts = {each.partition: each.start for each in before.offsets}
    deleted = sum(max(each.start - starts.get(each.partition, each.start), 0) for each in after.offsets)
    if deleted:
        events.append(f"the oldest records were deleted: {deleted:,}")
    earlier = {each.offsets.partition: each.shown_records for each in before.partitions}
    for each in after.partitions:
        gone = earlier.get(each.offsets.partition, {}).keys() - each.shown_records.keys()
        if any(gone.intersection(window) for window in each.windows):
            events.append(f"compaction has removed records of partition {each.offsets.partition}")
    members = {group.name: group.members for group in before.groups}
    for group in after.groups:
        is_stable = not group.members or any(group.members.values())
        if is_stable and group.members != members.get(group.name, {}):
            noun = "member" if len(group.members) == 1 else "members"
            events.append(f"group {group.name} has rebalanced, and has {len(group.members)} {noun}")
    return events
