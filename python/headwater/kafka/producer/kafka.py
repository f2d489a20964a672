"""`KafkaProducer`, based on `headwater.Producer`."""

import functools
import itertools
import logging
import threading
import time
from collections.abc import Callable
from typing import Any

from headwater._clients.types import GroupMetadata
from headwater._headwater import Admin, Producer
from headwater.errors import MisuseError
from headwater.kafka import errors
from headwater.kafka.client import COMMON, RecordClient, check_topic_name
from headwater.kafka.cluster import ClusterMetadata
from headwater.kafka.partitioner import DefaultPartitioner, Partitioner, StickyPartitioner
from headwater.kafka.producer.future import ABANDONED_CLOSE_SECONDS, Deliveries, FutureRecordMetadata
from headwater.kafka.serializer import converter, sizes
from headwater.kafka.structs import ConsumerGroupMetadata, Offsets, as_text, expect_type, to_committed

log = logging.getLogger(__name__)

# kafka-python waits for transactions without a limit.
_NO_LIMIT = threading.TIMEOUT_MAX
_BYTES = bytes | bytearray | memoryview | None
_IN_FLIGHT = "max_in_flight_requests_per_connection"
# Settings that Headwater's producer has under the same name.
_PASSED_ON: dict[str, Any] = {
    "acks": -1,
    "batch_size": 16384,
    "compression_type": None,
    "delivery_timeout_ms": 120000,
    "enable_idempotence": True,
    "linger_ms": 0,
    "max_block_ms": 60000,
    _IN_FLIGHT: COMMON[_IN_FLIGHT],
    "max_request_size": 1048576,
    "retries": float("inf"),
    "transaction_timeout_ms": 60000,
    "transactional_id": None,
}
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
        _normalize(self.config, configs)
        self._key_converter = converter(self.config["key_serializer"], "serialize")
        self._value_converter = converter(self.config["value_serializer"], "serialize")
        self._producer = self._create(Producer, _PASSED_ON)
        self._connect()
        # Not a bound method: without a reference cycle, `__del__` runs as soon as the program drops the producer.
        fetch = functools.partial(_fetch_partitions, self._producer, self._admin, self.config)
        self._metadata = ClusterMetadata(fetch, self.config["metadata_max_age_ms"] / 1000)
        self._deliveries = Deliveries(self._producer)

    def __del__(self) -> None:
        """Closes a producer that the program has not closed; its remaining records have up to 5 s."""
        deliveries = vars(self).get("_deliveries")
        if deliveries is None or deliveries.is_closed:
            return
        try:
            self.close(timeout=ABANDONED_CLOSE_SECONDS, null_logger=True)
        except errors.KafkaTimeoutError:
            deliveries.close(0)
        finally:
            deliveries.close()  # A subclass may not have called `close`.

    def close(self, timeout: float | None = None, null_logger: bool = False) -> None:
        """Waits up to `timeout` seconds (None: without a limit) for records in flight, then closes the producer.

        Raises `KafkaTimeoutError` if records are still in flight; the producer then stays open.
        """
        if self._closed or self._is_inherited():
            return
        if timeout is not None and not 0 <= timeout <= threading.TIMEOUT_MAX:
            raise ValueError(f"Invalid timeout: {timeout}")
        self.flush(timeout)
        self._closed = True
        self._deliveries.close(1.0 if timeout is None else timeout)
        super().close()

    def partitions_for(self, topic: str) -> set[int]:
        """Returns the partitions of a topic. Creates the topic or waits for it like `send`."""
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
        """Appends a record to a batch and returns immediately; the future returns where it was written.

        The topic is created if it does not exist and the broker allows it. `key` and `value` are bytes, or what their
        serializers accept. By default, the `partitioner` chooses the partition, and `timestamp_ms` is the current time.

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
        headers = [] if headers is None else headers
        if not isinstance(headers, list) or not all(map(_is_header, headers)):
            raise TypeError(f"headers expects a list of tuples of str and bytes, got {headers!r}")
        key_bytes, value_bytes = self._key_converter(topic, headers, key), self._value_converter(topic, headers, value)
        expect_type(_BYTES, "bytes as the key, or a key_serializer that returns them", key_bytes)
        expect_type(_BYTES, "bytes as the value, or a value_serializer that returns them", value_bytes)
        future = FutureRecordMetadata()
        check_topic_name(topic)
        try:
            self._metadata.refresh(topic)
        except errors.BrokerResponseError as error:
            return future.failure(error)
        if partition is None:
            partition = self._choose_partition(topic, key, key_bytes, value, value_bytes)
        deliver = functools.partial(self._deliveries.deliver, future, sizes(key_bytes, value_bytes, headers))
        record = {"key": key_bytes, "headers": headers, "partition": partition, "timestamp": timestamp_ms}
        try:
            self._producer.produce(topic, value_bytes, **record, on_delivery=deliver)
        except errors.KafkaError as error:
            cause = error.__cause__
            if self.config["transactional_id"] is not None and isinstance(cause, MisuseError) and cause.code is None:
                raise errors.IllegalStateError(str(cause)) from cause  # No transaction is open.
            if isinstance(error, errors.UnknownTopicOrPartitionError):
                raise ValueError(str(cause)) from cause  # The partition does not exist.
            raise
        finally:
            self._deliveries.wake()  # Also after Ctrl-C, which can arrive after the record was appended.
        return future

    def flush(self, timeout: float | None = None) -> None:
        """Waits for all records sent before and their callbacks; raises `KafkaTimeoutError` after `timeout` seconds."""
        if not self._closed:
            self._deliveries.flush(timeout)

    def init_transactions(self) -> None:
        """Takes over the `transactional_id`, within `max_block_ms`. Call it first; further calls do nothing."""
        self._transact(self._producer.init_transactions)

    def begin_transaction(self) -> None:
        """Begins a transaction; records can only be sent inside one."""
        self._transact(self._producer.begin_transaction)

    def send_offsets_to_transaction(self, offsets: Offsets, group_metadata: ConsumerGroupMetadata | str) -> None:
        """Commits offsets of a group together with the transaction.

        Pass `KafkaConsumer.group_metadata()`. The name of the group also works, but does not prevent consumers that
        have left the group from committing.
        """
        if isinstance(group_metadata, str):
            group_metadata = ConsumerGroupMetadata(group_metadata)
        expect_type(ConsumerGroupMetadata, "a ConsumerGroupMetadata or a str as group_metadata", group_metadata)
        group, generation, member, instance, _ = group_metadata
        if generation > 0 and not member:
            raise ValueError(f"group_metadata of generation {generation} needs a member_id")
        membership = GroupMetadata(
            as_text(group) or "", generation, as_text(member) or "", as_text(instance), group_metadata._topic_ids
        )
        committed = {partition: to_committed(at) for partition, at in offsets.items()}
        self._transact(self._producer.send_offsets_to_transaction, committed, membership, _NO_LIMIT)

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
                # Every record is delivered or has failed by now. Wait until the futures have these results.
                self.flush()

    def _count(self) -> dict[str, dict[str, float]]:
        sent, failed = float(self._deliveries.completed), float(self._deliveries.failed)
        return {"producer-metrics": {"record-send-total": sent, "record-error-total": failed}}

    def __str__(self) -> str:
        client, transactional = self.config["client_id"], self.config["transactional_id"]
        return f"<KafkaProducer client_id={client} transactional_id={transactional}>"

    def _choose_partition(self, topic: str, key: Any, key_bytes: Any, value: Any, value_bytes: Any) -> int | None:
        partitioner, kind = self.config["partitioner"], type(self.config["partitioner"])
        # Headwater's producer makes the same choice as these two, but faster.
        if kind is StickyPartitioner or (kind is DefaultPartitioner and key_bytes is not None):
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


def _fetch_partitions(producer: Producer, admin: Admin, config: dict[str, Any], topic: str) -> list[int]:
    limit = config["max_block_ms"] / 1000
    deadline = time.monotonic() + limit
    try:
        # Wait for the topic with the admin client, because a request of the producer would create it.
        while not config["allow_auto_create_topics"] and topic not in admin.list_topics(internal=True):
            if (left := deadline - time.monotonic()) <= 0:
                raise errors.UnknownTopicOrPartitionError(topic)
            time.sleep(min(left, config["retry_backoff_ms"] / 1000))
        return producer.partitions_for(topic)
    except (errors.KafkaTimeoutError, errors.UnknownTopicOrPartitionError) as error:
        raise errors.KafkaTimeoutError(f"topic {topic} is still unknown after {limit} s") from error.__cause__


def _normalize(config: dict[str, Any], given: dict[str, Any]) -> None:
    """Adjusts settings as kafka-python does; `given` are those that the caller set. `Producer` rejects conflicts."""
    if (codec := config["compression_type"]) not in (None, "gzip", "snappy", "lz4", "zstd"):
        raise ValueError(f"compression_type expects gzip, snappy, lz4, zstd or None, got {codec!r}")
    if config["client_id"] is None:
        config["client_id"] = f"headwater-kafka-producer-{next(_numbers)}"
    if config["acks"] == "all":
        config["acks"] = -1
    rules_out = {"acks": config["acks"] != -1, "retries": config["retries"] == 0, _IN_FLIGHT: config[_IN_FLIGHT] > 5}
    conflicts = ", ".join(f"{name}={config[name]!r}" for name in rules_out if rules_out[name])
    if conflicts and "enable_idempotence" not in given and not config["transactional_id"]:
        log.warning("idempotence is disabled because of %s", conflicts)
        config["enable_idempotence"] = False


def _is_header(header: object) -> bool:
    return isinstance(header, tuple) and len(header) == 2 and all(map(isinstance, header, (str, bytes)))
