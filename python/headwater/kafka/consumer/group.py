"""`KafkaConsumer`, based on `headwater.Consumer`, which reads ahead and seeks back after a failed deserializer."""

import functools
import itertools
import logging
import math
import re
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, TypeVar

from headwater._headwater import Consumer
from headwater.kafka import structs
from headwater.kafka.client import GREENLET_POLL_SECONDS, RecordClient, check_topic_name, seconds, uses_greenlets
from headwater.kafka.consumer.commits import Callback, Commits
from headwater.kafka.consumer.fetcher import ConsumerRecord, deserialize
from headwater.kafka.consumer.settings import DEFAULT_CONFIG, PASSED_ON, translate
from headwater.kafka.consumer.subscription_state import ConsumerRebalanceListener, ListenerCalls
from headwater.kafka.errors import IllegalStateError, KafkaError, KafkaTimeoutError
from headwater.kafka.future import Future
from headwater.kafka.serializer import converter
from headwater.kafka.structs import MemberState, OffsetAndMetadata, Offsets, Partitions, TopicPartition, expect_type

log = logging.getLogger(__name__)
T = TypeVar("T")

# How often a blocked iterator wakes up to run commit callbacks and look for new topics.
_ITERATION_SECONDS = 1.0
_SUBSCRIPTION_CONFLICT = "topics, a pattern and assigned partitions are mutually exclusive; call unsubscribe() first"


class KafkaConsumer(RecordClient):
    """Reads records, alone or as a member of a group. Not thread-safe.

    Takes topics to subscribe to, and kafka-python's arguments by name, see `DEFAULT_CONFIG`; `bootstrap_servers` may
    also be a `headwater.Broker`. Calls that do not complete within `timeout_ms` (default: `request_timeout_ms`) raise
    `KafkaTimeoutError`. This includes lookups for a partition that does not exist.
    """

    DEFAULT_CONFIG: dict[str, Any] = DEFAULT_CONFIG

    def __init__(self, *topics: str, **configs: Any) -> None:
        self._configure(configs)
        key, value = (converter(self.config[f"{part}_deserializer"], "deserialize") for part in ("key", "value"))
        self._deserialize = functools.partial(deserialize, key, value)
        settings, self._is_eager = translate(self.config)
        if "auto_offset_reset" not in configs and self.config["group_id"] is not None:
            # The default is the same, but then the consumer warns if a new group skips records.
            settings["auto_offset_reset"] = None
        self._consumer = self._create(Consumer, PASSED_ON, **settings)
        self._connect()
        self._commits = Commits(self._consumer)
        self._listener = ListenerCalls()
        self._topics: set[str] | None = None
        self._pattern: re.Pattern[str] | None = None
        # When to look for new topics that match the pattern. With a group, Headwater's consumer does this itself.
        self._next_topic_lookup = math.inf
        self._consumed = 0
        if topics:
            self.subscribe(topics)

    def subscribe(self, topics: Sequence[str] = (), pattern: Any = None, listener: Any = None) -> None:
        """Reads these topics, or those whose name starts with a match of `pattern`; with a group, as its member.

        Replaces an earlier subscription of the same kind; raises `IllegalStateError` after the other kind or `assign`.
        `poll` calls the `listener`, a `ConsumerRebalanceListener`, when the assignment changes.
        """
        if not topics and not pattern:
            raise ValueError("subscribe expects topics or pattern=")
        changes_kind = self.assignment() if self._topics is None else bool(pattern) != (self._pattern is not None)
        if (topics and pattern) or changes_kind:
            raise IllegalStateError(_SUBSCRIPTION_CONFLICT)
        if topics and (isinstance(topics, str) or not isinstance(topics, Sequence)):
            raise TypeError(f"topics expects a list of names, got {type(topics).__name__}")
        expect_type(ConsumerRebalanceListener | None, "a ConsumerRebalanceListener as listener", listener)
        for topic in topics:
            check_topic_name(topic)
        self._listener = ListenerCalls(listener, self._is_eager)
        self._topics = set(topics)
        self._pattern = re.compile(pattern) if pattern else None
        if self._pattern is None:
            self._subscribe(topics=sorted(self._topics))
        elif self.config["group_id"] is not None:
            flags = "(?i)" if self._pattern.flags & re.IGNORECASE else ""
            # Append `.*`: kafka-python matches the start of a name, and Headwater the whole name.
            self._subscribe(pattern=f"{flags}(?:{self._pattern.pattern}).*")
        else:
            self._look_for_topics(self._pattern, is_new=True)

    def _subscribe(self, **what: Any) -> None:
        calls, polled = self._listener, self._commits.assignment_polled

        def assigned(partitions: Partitions) -> None:
            polled.set()
            calls.assigned(partitions)

        self._consumer.subscribe(**what, on_assign=assigned, on_revoke=calls.revoked, on_lost=calls.lost)

    def _look_for_topics(self, pattern: re.Pattern[str], is_new: bool = False) -> None:
        self._next_topic_lookup = time.monotonic() + self.config["metadata_max_age_ms"] / 1000
        names = self._admin.list_topics(internal=not self.config["exclude_internal_topics"])
        matching = {name for name in names if pattern.match(name)}
        if is_new or matching != self._topics:
            self._topics = matching
            self._subscribe(topics=sorted(matching))

    def subscription(self) -> set[str] | None:
        """The topics subscribed to; for a pattern, those known to match. None without a subscription."""
        if self._pattern is not None and self.config["group_id"] is not None:
            return set(self._consumer.subscription())
        return None if self._topics is None else set(self._topics)

    def unsubscribe(self) -> None:
        """Commits if auto-commit is on, leaves the group and removes all partitions."""
        self._commits.wait(self.config["request_timeout_ms"])
        self._consumer.unsubscribe()
        self._commits.assignment_polled.clear()
        self._topics, self._pattern, self._listener = None, None, ListenerCalls()

    def assign(self, partitions: Partitions) -> None:
        """Reads exactly these partitions, without a group. Raises `IllegalStateError` if there is a subscription."""
        partitions = list(partitions)
        if not partitions:
            self.unsubscribe()
        elif self._topics is not None:
            raise IllegalStateError(_SUBSCRIPTION_CONFLICT)
        else:
            self._consumer.assign(partitions)

    def assignment(self) -> set[TopicPartition]:
        """The partitions that are currently read."""
        return set(self._consumer.assignment())

    def poll(
        self, timeout_ms: float = 0, max_records: int | None = None, update_offsets: bool = True
    ) -> dict[TopicPartition, list[ConsumerRecord]]:
        """Returns records by partition, at most `max_records` (default: `max_poll_records`), as soon as there are any.

        Waits up to `timeout_ms` for the first one, and returns an empty dict after that. If a deserializer fails, the
        records before that one are returned; the next call starts with it and raises. Raises
        `NoOffsetForPartitionError` if no offset is committed and `auto_offset_reset` does not say where to start.
        """
        if timeout_ms < 0:
            raise ValueError(f"timeout_ms must not be negative, got {timeout_ms}")
        max_records = self.config["max_poll_records"] if max_records is None else max_records
        expect_type(int, "an int as max_records", max_records)
        if max_records <= 0:
            raise ValueError(f"max_records must be positive, got {max_records}")
        if self._closed:
            raise IllegalStateError("the consumer is closed")
        self._read_ahead(max_records, timeout_ms / 1000)
        returned: dict[TopicPartition, list[ConsumerRecord]] = {}
        for record in itertools.islice(iter(self._take, None), max_records):
            returned.setdefault(TopicPartition(record.topic, record.partition), []).append(record)
        if not update_offsets:
            for partition in returned.keys() & self.assignment():
                self._consumer.seek(partition, returned[partition][0].offset)
        return returned

    def __iter__(self) -> "KafkaConsumer":
        return self

    def __next__(self) -> ConsumerRecord:
        if self._closed:
            raise StopIteration("the consumer is closed")
        deadline = None
        while (record := self._take()) is None:
            limit = self.config["consumer_timeout_ms"]
            deadline = deadline or (time.monotonic() + limit / 1000 if limit >= 0 else math.inf)
            if (left := deadline - time.monotonic()) <= 0:
                raise StopIteration
            self._read_ahead(self.config["max_poll_records"], min(left, _ITERATION_SECONDS))
        return record

    def _read_ahead(self, max_records: int, timeout: float) -> None:
        """Refills the buffer that `_take` reads from, if it is empty."""
        self._commits.run_callbacks()
        if self._topics is None and not self.assignment():
            # There is nothing to read, which is not an error in kafka-python.
            time.sleep(_ITERATION_SECONDS if math.isinf(timeout) else timeout)
            return
        if self._pattern is not None and time.monotonic() >= self._next_topic_lookup:
            self._look_for_topics(self._pattern)
        if uses_greenlets():
            deadline = time.monotonic() + timeout
            while not self._consumer._read_ahead(max_records, 0, self._deserialize) and time.monotonic() < deadline:
                time.sleep(GREENLET_POLL_SECONDS)
        else:
            self._consumer._read_ahead(max_records, None if math.isinf(timeout) else timeout, self._deserialize)
        self._listener.raise_failure()

    def _take(self) -> ConsumerRecord | None:
        record: ConsumerRecord | None = self._consumer._take_ahead()
        self._consumed += record is not None
        return record

    def position(self, partition: TopicPartition, timeout_ms: float | None = None) -> int | None:
        """Offset of the next record to be returned; None if it is unknown after `timeout_ms`."""
        self._expect_assigned([partition], IllegalStateError)
        try:
            return self._consumer.position(partition, timeout=seconds(timeout_ms))
        except KafkaTimeoutError:
            if timeout_ms is None:
                raise
            return None

    def seek(self, partition: TopicPartition, offset: int) -> None:
        """Continues from `offset`."""
        if not isinstance(offset, int) or offset < 0:
            raise ValueError(f"offset must be a non-negative int, got {offset!r}")
        self._expect_assigned([partition], ValueError)
        self._consumer.seek(partition, offset)

    def seek_to_beginning(self, *partitions: TopicPartition) -> None:
        """Continues from the first retained record, by default in all assigned partitions."""
        self._consumer.seek_to_beginning(self._to_seek(partitions))

    def seek_to_end(self, *partitions: TopicPartition) -> None:
        """Continues after the last record, by default in all assigned partitions."""
        self._consumer.seek_to_end(self._to_seek(partitions))

    def _to_seek(self, partitions: Collection[TopicPartition]) -> Partitions:
        if chosen := self._expect_assigned(partitions, ValueError) or self.assignment():
            return chosen
        raise ValueError("no partitions are assigned to this consumer")

    def pause(self, *partitions: TopicPartition) -> None:
        """Returns no records of these partitions until `resume`."""
        self._consumer.pause(self._expect_assigned(partitions, KeyError))

    def resume(self, *partitions: TopicPartition) -> None:
        """Resumes paused partitions."""
        self._consumer.resume(self._expect_assigned(partitions, KeyError))

    def paused(self) -> set[TopicPartition]:
        """The paused partitions."""
        return set(self._consumer.paused())

    def highwater(self, partition: TopicPartition) -> int | None:
        """The offset after the last record of the partition, as of the last fetch; None before the first one."""
        self._expect_assigned([partition], IllegalStateError)
        return self._consumer.high_watermark(partition)

    def _expect_assigned(self, partitions: Collection[TopicPartition], error: type[Exception]) -> list[TopicPartition]:
        expect_type(TopicPartition, "a TopicPartition", *partitions)
        for partition in set(partitions) - self.assignment():
            raise error(f"{partition} is not assigned to this consumer")
        return list(partitions)

    def commit(self, offsets: Offsets | None = None, timeout_ms: float | None = None) -> None:
        """Commits these offsets (`{partition: OffsetAndMetadata}`), or the positions after the records returned so far.

        Raises `IllegalStateError` without a group, and `CommitFailedError` if the group has rebalanced without this
        member. After a `KafkaTimeoutError`, the commit may or may not have taken effect.
        """
        limit = self.config["request_timeout_ms"] if timeout_ms is None else timeout_ms
        self._commits.commit(self._to_commit(offsets), self._topics is not None, limit)

    def commit_async(self, offsets: Offsets | None = None, callback: Callback | None = None) -> Future[None]:
        """Like `commit`, in the background. `callback(offsets, None or the exception)` runs during a later call."""
        self._commits.run_callbacks()
        callback = callback or self.config["default_offset_commit_callback"]
        return self._commits.start(self._to_commit(offsets), self._topics is not None, callback)

    def _awaits_assignment(self) -> bool:
        """Whether no poll has delivered partitions yet. Positions that exist by then must not be committed."""
        return self._topics is not None and not self._commits.assignment_polled.is_set()

    def _to_commit(self, offsets: Offsets | None) -> Offsets:
        self._expect_group()
        if offsets is None:
            if self._awaits_assignment():
                return {}
            return {partition: structs.from_committed(at) for partition, at in self._consumer.positions().items()}
        expect_type(TopicPartition, "a TopicPartition as each key of offsets", *offsets)
        expect_type(OffsetAndMetadata, "an OffsetAndMetadata as each value of offsets", *offsets.values())
        return offsets

    def _expect_group(self) -> None:
        if self.config["group_id"] is None:
            raise IllegalStateError("committing needs a group_id")

    def committed(
        self, partition: TopicPartition, metadata: bool = False, timeout_ms: float | None = None
    ) -> int | OffsetAndMetadata | None:
        """The offset that the group has committed, with `metadata` as an `OffsetAndMetadata`; None if there is none."""
        self._expect_group()
        expect_type(TopicPartition, "a TopicPartition", partition)
        found = self._look_up(self._consumer.committed, [partition], timeout_ms)[partition]
        if found is None:
            return None
        return structs.from_committed(found) if metadata else found.offset

    def group_metadata(self) -> structs.ConsumerGroupMetadata:
        """This consumer's membership in its group."""
        group, instance = self.config["group_id"], self.config["group_instance_id"]
        if group is None:
            return structs.ConsumerGroupMetadata(group, group_instance_id=instance)
        member = self._consumer.group_metadata
        state = MemberState.STABLE if member.generation >= 0 else MemberState.UNJOINED
        metadata = structs.ConsumerGroupMetadata(group, member.generation, member.member_id, instance, state)
        metadata._topic_ids = member.topic_ids
        return metadata

    def topics(self) -> set[str]:
        """Names of all topics except internal ones."""
        return set(self._admin.list_topics())

    def partitions_for_topic(self, topic: str) -> set[int]:
        """The partitions of a topic; empty if it does not exist."""
        return set(self._consumer.partitions_for(topic) or ())

    def beginning_offsets(self, partitions: Partitions, timeout_ms: float | None = None) -> dict[TopicPartition, int]:
        """The first retained offset of each partition."""
        return self._look_up(self._consumer.beginning_offsets, list(partitions), timeout_ms)

    def end_offsets(self, partitions: Partitions, timeout_ms: float | None = None) -> dict[TopicPartition, int]:
        """The offset after the last record of each partition."""
        return self._look_up(self._consumer.end_offsets, list(partitions), timeout_ms)

    def offsets_for_times(
        self, timestamps: Mapping[TopicPartition, int], timeout_ms: float | None = None
    ) -> dict[TopicPartition, structs.OffsetAndTimestamp | None]:
        """For each partition, the first record at or after a timestamp (ms); None if there is none."""
        times = {partition: int(time_ms) for partition, time_ms in timestamps.items()}
        for partition, time_ms in times.items():
            if time_ms < 0:
                raise ValueError(f"the timestamp for {partition} must not be negative, got {time_ms}")
        found = self._look_up(self._consumer.offsets_for_times, times, timeout_ms)
        return {
            partition: at and structs.OffsetAndTimestamp(*at[:2], structs.epoch_or_unknown(at.leader_epoch))
            for partition, at in found.items()
        }

    def _look_up(self, call: Callable[..., dict[Any, T]], what: Any, timeout_ms: float | None) -> dict[Any, T]:
        try:
            return call(what, timeout=seconds(timeout_ms)) if what else {}
        except KafkaError as error:
            # Headwater has retried until the timeout.
            if getattr(error.__cause__, "retriable", False):
                raise KafkaTimeoutError(str(error.__cause__)) from error.__cause__
            raise

    def bootstrap(self, timeout_ms: float | None = None, refresh: bool = False) -> None:
        """Contacts the cluster again if `refresh` is set; a new consumer has already done so."""
        if refresh:
            self._admin.describe_cluster()

    def _count(self) -> dict[str, dict[str, float]]:
        prefix = self.config["metric_group_prefix"]
        lags = [lag for partition in self.assignment() if (lag := self._consumer.lag(partition)) is not None]
        return {
            f"{prefix}-fetch-manager-metrics": {
                "records-consumed-total": float(self._consumed),
                "records-lag-max": float(max(lags, default=0)),
            },
            f"{prefix}-coordinator-metrics": {"assigned-partitions": float(len(self.assignment()))},
        }

    def __exit__(self, exc_type: Any, exc_val: Any, exc_tb: Any) -> None:
        # After an exception it is unknown whether the last records were processed.
        self.close(autocommit=exc_type is None)

    def close(self, autocommit: bool = True, timeout_ms: float | None = None) -> None:
        """Commits if auto-commit is on and `autocommit` is set, leaves the group, and closes all connections.

        Reports all partitions to the listener as revoked. Gives up after `timeout_ms` (default: `request_timeout_ms`).
        """
        if self._closed or self._is_inherited():
            return
        self._closed = True
        if assigned := self.assignment():
            self._listener.revoked(assigned)
        self._commits.close()
        limit = self.config["request_timeout_ms"] if timeout_ms is None else timeout_ms
        if (not autocommit or self._awaits_assignment()) and self.config["enable_auto_commit"]:
            # Clear the assignment, so that `close` has nothing to commit.
            self._consumer.assign([])
        try:
            self._consumer._leave(limit / 1000, has_failed=False)
        except KafkaTimeoutError as error:
            log.warning("%s; the group removes this consumer after its session timeout", error)
        super().close()
        self._listener.raise_failure()
