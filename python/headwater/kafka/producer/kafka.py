"""`KafkaProducer`, based on `headwater.Producer`."""

import functools
import itertools
import logging
import threading
import time
import weakref
from collections.abc import Callable
from typing import Any

from headwater._headwater import Producer
from headwater._types import GroupMetadata
from headwater.errors import MisuseError
from headwater.kafka import errors
from headwater.kafka.client import COMMON, RecordClient, bootstrap_target, check_topic_name, native_settings
from headwater.kafka.cluster import ClusterMetadata
from headwater.kafka.partitioner import DefaultPartitioner, Partitioner, StickyPartitioner
from headwater.kafka.producer.future import Deliveries, FutureRecordMetadata
from headwater.kafka.serializer import converter, sizes
from headwater.kafka.structs import ConsumerGroupMetadata, Offsets, as_text, to_committed

log = logging.getLogger(__name__)

# How long a producer that was never closed may take to send its remaining records.
_ABANDONED_CLOSE_SECONDS = 5.0
# kafka-python waits for transactions without a limit.
_NO_LIMIT = threading.TIMEOUT_MAX
# Settings that Headwater's producer has under the same name.
_PASSED_ON: dict[str, Any] = {
    "acks": -1,
    "batch_size": 16384,
    "compression_type": None,
    "delivery_timeout_ms": 120000,
    "enable_idempotence": True,
    "linger_ms": 0,
    "max_block_ms": 60000,
    "max_request_size": 1048576,
    "retries": float("inf"),
    "transaction_timeout_ms": 60000,
    "transactional_id": None,
}
_IN_FLIGHT = "max_in_flight_requests_per_connection"
_numbers = itertools.count(1)


class KafkaProducer(RecordClient):
    """Sends records in the background; safe to use from several threads.

    Takes kafka-python's arguments by name, see `DEFAULT_CONFIG`; `bootstrap_servers` may also be a `headwater.Broker`.

    The methods for transactions need a `transactional_id`. They raise `IllegalStateError` without one, `KafkaError` if
    called in the wrong order, `ProducerFencedError` once a newer producer uses the same `transactional_id`, and
    otherwise the error that prevents the transaction from being committed.
    """

    DEFAULT_CONFIG: dict[str, Any] = {  # noqa: RUF012
        **COMMON,
        **_PASSED_ON,
        "client_id": None,
        "key_serializer": None,
        "value_serializer": None,
        "partitioner": DefaultPartitioner(),
        "allow_auto_create_topics": True,
        "ssl_ciphers": None,
        "metrics_enabled": True,
    }

    def __init__(self, **configs: Any) -> None:
        if unknown := {name: value for name, value in configs.items() if name not in self.DEFAULT_CONFIG}:
            raise ValueError(f"Unrecognized configs: {unknown}")
        self._configure(configs)
        _check(self.config, configs)
        if self.config["client_id"] is None:
            self.config["client_id"] = f"headwater-kafka-producer-{next(_numbers)}"
        self._converters = {
            part: converter(self.config[f"{part}_serializer"], "serialize") for part in ("key", "value")
        }
        target = bootstrap_target(self.config["bootstrap_servers"])
        settings = native_settings(self.config, [*_PASSED_ON, _IN_FLIGHT])
        self._producer = errors.translating(Producer, target, **settings)
        self._connect(target)
        self._metadata = ClusterMetadata(self._fetch_partitions, self.config["metadata_max_age_ms"] / 1000)
        self._deliveries = Deliveries(self._producer)
        # Sends the remaining records if the producer is garbage collected or the interpreter exits without `close`.
        self._finalizer = weakref.finalize(self, self._deliveries.close, _ABANDONED_CLOSE_SECONDS)

    def close(self, timeout: float | None = None, null_logger: bool = False) -> None:
        """Waits up to `timeout` seconds (None: without a limit) for records in flight, then closes the producer.

        Raises:
            KafkaTimeoutError: records are still in flight; the producer stays open.
        """
        if self._closed:
            return
        if timeout is not None and not 0 <= timeout <= threading.TIMEOUT_MAX:
            raise ValueError(f"Invalid timeout: {timeout}")
        self.flush(timeout)
        self._closed = True
        self._finalizer.detach()
        self._deliveries.close(1.0 if timeout is None else timeout)
        self._admin.close()
        self._close_serializers()

    def partitions_for(self, topic: str) -> set[int]:
        """Returns the partitions of a topic, which is created if the broker allows it.

        Raises:
            KafkaTimeoutError: the topic is still unknown after `max_block_ms`.
        """
        check_topic_name(topic)
        return set(self._metadata.refresh(topic))

    def send(
        self,
        topic: str,
        value: Any = None,
        key: Any = None,
        headers: list[tuple[str, bytes]] | None = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> FutureRecordMetadata:
        """Appends a record to a batch and returns at once; the future returns where it was written.

        Args:
            topic: created if it does not exist and the broker allows it.
            value: bytes, or what `value_serializer` accepts; None (a tombstone) needs a key.
            key: bytes, or what `key_serializer` accepts.
            headers: pairs of name and bytes.
            partition: chosen by the `partitioner` by default.
            timestamp_ms: milliseconds since the epoch; the current time by default.

        Raises:
            KafkaTimeoutError: the topic is unknown, or there is no buffer space, after `max_block_ms`.
            TypeError: a name, key, value or header has the wrong type.
            ValueError: key and value are both missing, the topic name is invalid, or the partition does not exist.
            MessageSizeTooLargeError: the record is larger than `max_request_size`.
            IllegalStateError: the producer is closed, or has a `transactional_id` and no open transaction.
        """
        if self._closed:
            raise errors.IllegalStateError("the producer is closed")
        if value is None and key is None:
            raise ValueError("a record needs a key or a value")
        headers = _checked_headers(headers)
        key_bytes = self._serialize("key", topic, headers, key)
        value_bytes = self._serialize("value", topic, headers, value)
        future = FutureRecordMetadata()
        check_topic_name(topic)
        try:
            self._metadata.refresh(topic)
        except errors.BrokerResponseError as error:
            return future.failure(error)
        if partition is None:
            partition = self._choose_partition(topic, key, key_bytes, value, value_bytes)
        self._deliveries.expect(future)
        try:
            self._producer.produce(
                topic,
                value_bytes,
                key=key_bytes,
                headers=headers,
                partition=partition,
                timestamp=timestamp_ms,
                on_delivery=functools.partial(self._deliveries.deliver, future, sizes(key_bytes, value_bytes, headers)),
            )
        except BaseException as error:
            self._deliveries.settle(future)
            cause = error.__cause__
            if self.config["transactional_id"] is not None and isinstance(cause, MisuseError) and cause.code is None:
                raise errors.IllegalStateError(str(cause)) from cause  # No transaction is open.
            if isinstance(error, errors.UnknownTopicOrPartitionError):
                raise ValueError(str(cause)) from cause  # The partition does not exist.
            raise
        return future

    def flush(self, timeout: float | None = None) -> None:
        """Waits until every record sent before has a result and its callbacks have run.

        Raises:
            KafkaTimeoutError: records are still in flight after `timeout` seconds.
        """
        self._deliveries.flush(timeout)

    def init_transactions(self) -> None:
        """Takes over the `transactional_id` from an earlier producer. Call it first; further calls do nothing.

        Raises:
            KafkaTimeoutError: no coordinator responded within `max_block_ms`.
        """
        self._transact(self._producer.init_transactions)

    def begin_transaction(self) -> None:
        """Begins a transaction; records can only be sent inside one."""
        self._transact(self._producer.begin_transaction)

    def send_offsets_to_transaction(self, offsets: Offsets, group_metadata: ConsumerGroupMetadata | str) -> None:
        """Commits offsets of a group together with the transaction.

        Args:
            offsets: `{partition: OffsetAndMetadata}`.
            group_metadata: `KafkaConsumer.group_metadata()`. The name of the group also works, but does not prevent
                consumers that have left the group from committing.
        """
        if isinstance(group_metadata, str):
            group_metadata = ConsumerGroupMetadata(group_metadata)
        elif not isinstance(group_metadata, ConsumerGroupMetadata):
            raise TypeError(f"group_metadata expects a ConsumerGroupMetadata or a str, got {group_metadata!r}")
        group, generation, member, instance, _ = group_metadata
        if generation > 0 and not member:
            raise ValueError(f"group_metadata of generation {generation} needs a member_id")
        membership = GroupMetadata(as_text(group) or "", generation, as_text(member) or "", as_text(instance))
        wanted = {partition: to_committed(at) for partition, at in offsets.items()}
        self._transact(self._producer.send_offsets_to_transaction, wanted, membership, _NO_LIMIT)

    def commit_transaction(self) -> None:
        """Sends the remaining records and commits the transaction."""
        self._transact(self._producer.commit_transaction, _NO_LIMIT, is_end=True)

    def abort_transaction(self) -> None:
        """Aborts the transaction; futures of records that were not sent yet fail with `TransactionAbortedError`."""
        self._transact(self._producer.abort_transaction, _NO_LIMIT, is_end=True)

    def _transact(self, call: Callable[..., None], *arguments: Any, is_end: bool = False) -> None:
        if self.config["transactional_id"] is None:
            raise errors.IllegalStateError("transactions need a producer with a transactional_id")
        try:
            call(*arguments)
        except errors.REBALANCED as error:
            raise errors.CommitFailedError(str(error)) from error.__cause__
        finally:
            if is_end:
                # Every record has a result by now; its future gets it before this returns.
                self._deliveries.flush(None)

    def _count(self) -> dict[str, dict[str, float]]:
        sent, failed = float(self._deliveries.sent), float(self._deliveries.failed)
        return {"producer-metrics": {"record-send-total": sent, "record-error-total": failed}}

    def __str__(self) -> str:
        client, transactional = self.config["client_id"], self.config["transactional_id"]
        return f"<KafkaProducer client_id={client} transactional_id={transactional}>"

    def _fetch_partitions(self, topic: str) -> list[int]:
        limit = self.config["max_block_ms"] / 1000
        deadline = time.monotonic() + limit
        try:
            # Not through the producer, whose request would create the topic.
            while not self.config["allow_auto_create_topics"] and topic not in self._admin.list_topics(internal=True):
                if (left := deadline - time.monotonic()) <= 0:
                    raise errors.UnknownTopicOrPartitionError(topic)
                time.sleep(min(left, self.config["retry_backoff_ms"] / 1000))
            return self._producer.partitions_for(topic)
        except (errors.KafkaTimeoutError, errors.UnknownTopicOrPartitionError) as error:
            raise errors.KafkaTimeoutError(f"topic {topic} is still unknown after {limit} s") from error.__cause__

    def _serialize(self, part: str, topic: str, headers: list[tuple[str, bytes]], data: Any) -> Any:
        data = self._converters[part](topic, headers, data)
        if not isinstance(data, bytes | bytearray | memoryview | None):
            got = type(data).__name__
            raise TypeError(f"a record's {part} must be bytes, got {got}; set {part}_serializer to convert it")
        return data

    def _choose_partition(self, topic: str, key: Any, key_bytes: Any, value: Any, value_bytes: Any) -> int | None:
        partitioner = self.config["partitioner"]
        # Headwater's producer makes the same choice as these two, but faster.
        if type(partitioner) is StickyPartitioner or (
            type(partitioner) is DefaultPartitioner and key_bytes is not None
        ):
            return None
        if isinstance(partitioner, Partitioner):
            chosen = partitioner.partition(topic, key, key_bytes, value, value_bytes, self._metadata)
        elif hasattr(partitioner, "partition"):
            # kafka-python calls objects of other classes with fewer arguments.
            chosen = partitioner.partition(topic, key_bytes, self._metadata)
        else:
            # A function, as in kafka-python 2.
            known = sorted(self._metadata.refresh(topic))
            chosen = partitioner(key_bytes, known, known)
        if chosen is None:
            raise ValueError(f"the partitioner chose no partition of topic {topic}")
        return int(chosen)


def _check(config: dict[str, Any], given: dict[str, Any]) -> None:
    """Checks settings against each other; `given` are those that the caller set."""
    if config["transactional_id"] and not config["enable_idempotence"]:
        raise errors.KafkaConfigurationError("transactional_id needs enable_idempotence=True")
    if config["compression_type"] not in (None, "gzip", "snappy", "lz4", "zstd"):
        raise ValueError(
            f"compression_type expects gzip, snappy, lz4, zstd or None, got {config['compression_type']!r}"
        )
    if config["acks"] == "all":
        config["acks"] = -1
    if config["delivery_timeout_ms"] < config["linger_ms"] + config["request_timeout_ms"]:
        raise errors.KafkaConfigurationError("delivery_timeout_ms must be at least linger_ms + request_timeout_ms")
    bad = {"acks": config["acks"] != -1, "retries": config["retries"] == 0, _IN_FLIGHT: config[_IN_FLIGHT] > 5}
    conflicts = ", ".join(f"{name}={config[name]!r}" for name, is_bad in bad.items() if is_bad)
    if config["enable_idempotence"] and conflicts:
        if "enable_idempotence" in given or config["transactional_id"]:
            wanted = "transactional_id" if config["transactional_id"] else "enable_idempotence=True"
            raise errors.KafkaConfigurationError(f"{wanted} cannot be combined with {conflicts}")
        log.warning("idempotence is disabled because of %s", conflicts)
        config["enable_idempotence"] = False


def _checked_headers(headers: Any) -> list[tuple[str, bytes]]:
    if headers is None:
        return []
    if not isinstance(headers, list):
        raise TypeError(f"headers expects a list, got {type(headers).__name__}")
    for header in headers:
        match header:
            case (str(), bytes()) if isinstance(header, tuple):
                pass
            case _:
                raise TypeError(f"a header must be a tuple of str and bytes, got {header!r}")
    return headers
