"""Writes the output of a pipeline in transactions, and runs a source. `delivery.py` runs a sink.

A source is a generator of batches. Each batch is committed with its position in one transaction. Only then does the
generator resume, and acknowledge the data. Each attempt starts from the stored position, like a restart.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import closing, nullcontext, suppress
from typing import Any

from headwater._arguments.durations import milliseconds, seconds
from headwater._files.sending import COLUMNS
from headwater._runtime.checkpoints import origins_of
from headwater._runtime.dead_letters import OVERHEAD_BYTES, BadRecord, dead_letter, place, sending_dead_letters
from headwater._runtime.topics import TABLE_CONFIG
from headwater._runtime.waits import waiting
from headwater.connect._connector import (
    POSITION_FORMAT,
    Context,
    FileMessages,
    Message,
    PipelineError,
    Source,
    TextMessages,
    check_format,
)
from headwater.connect._json import to_bytes
from headwater.connect._runner.identity import IDENTITY
from headwater.connect._runner.topics import CLOSE_SECONDS_MAX, CLUSTER, put
from headwater.connect._runner.worker import PipelineWorker
from headwater.errors import AuthorizationError, BrokerError, HeadwaterError

BUFFER_BYTES_MAX = 8 << 20
# The key of the format in the position topic.
_FORMAT = "_format"
# Keep the timestamps of the source, because they order a truncation among the changes in other partitions.
_TABLE = {**TABLE_CONFIG, "message.timestamp.type": "CreateTime"}
_TABLE_WITHOUT_KEY = {"cleanup.policy": "delete", "retention.ms": -1, "retention.bytes": -1}


def transactional_id(name: str) -> str:
    return f"headwater-connect-{name}"


class Output:
    """Writes the records, dead letters and position of a pipeline in transactions."""

    def __init__(self, worker: PipelineWorker) -> None:
        self._worker = worker
        source = worker.connector if isinstance(worker.connector, Source) else None
        self._partitions = source.partitions if source else None
        self._topic_config = source.topic_config if source else {}
        # Entries of the position that the next transaction adds.
        self._pending: dict[str, Any] = {}
        self._bytes_max = worker.connector.record_bytes_max
        self._position_topic = worker.cluster.position_topic(worker.name)
        self._topics: set[str] = set()
        self._is_open = False
        # The source, if it starts from the beginning and may have run in another cluster.
        self._new_source: Source | None = None
        self._dead_letters = self.records = 0
        self._producer = worker.cluster.clients.producer(
            transactional_id=transactional_id(worker.name),
            transaction_timeout_ms=milliseconds("transaction_timeout", (source or Source).transaction_timeout),
            compression_type="lz4",
            max_request_size=self._bytes_max + OVERHEAD_BYTES,
            buffer_memory=BUFFER_BYTES_MAX + self._bytes_max,
        )

    def take_over(self) -> Context:
        """Ends the transaction of the previous attempt or runner, and then reads the position."""
        worker = self._worker
        topic = self._position_topic
        worker.cluster.create(topic)
        with waiting(CLUSTER):
            self._producer.init_transactions()
        cluster = worker.cluster
        position = cluster.read(topic, worker.warn)
        check_format(position.pop(_FORMAT, None))
        identity = position.pop(IDENTITY, None)
        worker.identity.check(identity)
        self._pending = position.overwritten
        self._identity = identity
        if identity and (self._pending or identity != worker.identity.complete()):
            self._begin()
            self.commit()
        worker.has_position |= bool(identity)
        source = worker.connector
        # If the position topic was copied too, the source has been reset on purpose.
        if isinstance(source, Source) and source._repeats and not position and not self._has_copied_records(topic):
            self._new_source = source
            # Check now, before the source stores a position or creates a replication slot.
            for output in source._known_topics(worker.name):
                self._check_for_repeats(output)
        return Context(
            worker.name,
            position,
            worker.warn,
            cluster.admin,
            table_topic=self._table_topic,
            count_bad_rows=worker.count_bad_rows,
            has_run=worker.has_run,
        )

    def _has_copied_records(self, topic: str) -> bool:
        with waiting(CLUSTER):
            origins = origins_of(self._worker.cluster.admin, topic)
        return bool(origins) and any(origins[0].ends.values())

    def _check_for_repeats(self, topic: str) -> None:
        if self._new_source is None or not self._has_copied_records(topic):
            return
        problem = f"`{topic}` has copied records, but the pipeline has no position, so it may send them again"
        if self._new_source.on_data_loss == "fail":
            raise PipelineError(
                problem,
                hint=f"delete its topics and `{self._worker.cluster.prefix}{self._worker.name}.*` here and copy them "
                'together, or start from the beginning with `on_data_loss="warn"`',
            )
        self._worker.warn(problem)

    def _begin(self) -> None:
        if not self._is_open:
            self._producer.begin_transaction()
            self._is_open = True
            identity = self._worker.identity.complete()
            if identity != self._identity:
                self._pending |= {IDENTITY: identity, _FORMAT: POSITION_FORMAT}
                self._identity = identity
            put(self._producer, self._position_topic, self._pending)
            self._pending = {}

    def _create(self, topic: str, defaults: Mapping[str, Any] | None = None) -> None:
        config = {"max.message.bytes": self._bytes_max + OVERHEAD_BYTES, **(defaults or {})}
        is_output = topic != self._worker.connector.dead_letters
        if is_output:
            self._check_for_repeats(topic)
        self._worker.cluster.create(topic, self._partitions, config, self._topic_config if is_output else None)
        self._topics.add(topic)

    def _table_topic(self, topic: str, has_key: bool) -> bool:
        defaults: dict[str, Any] = _TABLE if has_key else _TABLE_WITHOUT_KEY
        is_first_use = self._new_source is not None and topic not in self._topics
        self._create(topic, defaults)
        if is_first_use and self._worker.cluster.has_records(topic):
            self._worker.warn(
                f"the pipeline starts from the beginning, but `{topic}` already has records, so its readers keep rows "
                "that the database has deleted since then; to rebuild it, delete the topic and reset the pipeline"
            )
        wanted = {name: str(value) for name, value in (defaults | self._topic_config).items()}
        try:
            entries = self._worker.cluster.admin.describe_topic_config(topic)
        except AuthorizationError:
            self._worker.warn(f"cannot check that `{topic}` keeps old rows without the permission DescribeConfigs")
            return has_key and "compact" in wanted["cleanup.policy"]
        except BrokerError as error:
            # Another broker may not know a new topic yet.
            error.retriable |= error.code == "UNKNOWN_TOPIC_OR_PARTITION"
            raise
        config = {name: entry.value or "" for name, entry in entries.items()}
        policy = config["cleanup.policy"]
        different = ", ".join(f"`{name}={value}`" for name, value in wanted.items() if config.get(name) != value)
        if "compact" in policy and not has_key:
            raise PipelineError(
                f"`{topic}` is compacted, but its table has no key",
                hint="add a primary key, or set `cleanup.policy=delete` and `retention.ms=-1` on the topic",
            )
        expires = "delete" in policy and (config["retention.ms"], config["retention.bytes"]) != ("-1", "-1")
        if expires and self._topic_config.get("cleanup.policy") != policy:
            problem = "deletes old records, so readers that start later miss rows"
        elif "compact" in policy and config["delete.retention.ms"] != wanted["delete.retention.ms"]:
            problem = f"keeps deletions for {config['delete.retention.ms']} ms, so readers further behind miss them"
        elif any(config.get(name) != wanted[name] for name in self._topic_config):
            problem = "differs from `topic_config`"
        else:
            problem = None
        if problem and different:
            self._worker.warn(
                f"the existing topic `{topic}` {problem}: set {different} on it, or repeat its values in `topic_config`"
            )
        return "compact" in policy

    def send(self, messages: Sequence[Message], position: Mapping[str, Any] | None = None) -> None:
        if messages or position:
            self._begin()
        if isinstance(messages, FileMessages) and not messages.problems:
            if messages.topic not in self._topics:
                self._create(messages.topic)
            rows = messages.records.table(messages.header)
            self.records += self._producer.send_arrow(messages.topic, rows, headers="headers", **COLUMNS)
            messages = ()
        elif isinstance(messages, TextMessages) and messages.bytes_max <= self._bytes_max:
            if messages.topic not in self._topics:
                self._create(messages.topic)
            self.records += self._producer.produce_many(messages.topic, messages.values, messages.keys)
            messages = ()
        for message in messages:
            topic, value, key, headers, timestamp, error = message
            value = to_bytes(value)
            key = to_bytes(key)
            size = len(value or b"") + len(key or b"")
            if size > self._bytes_max:
                error = error or f"a record for `{topic}` has {size:,} bytes, more than `record_bytes_max`"
            if error is not None:
                self.reject(BadRecord(topic, None, None, key, value, headers or (), error))
                continue
            if topic not in self._topics:
                self._create(topic)
            self._producer.produce(topic, value, key=key, headers=headers, timestamp=timestamp)
            self.records += 1
        put(self._producer, self._position_topic, position or {})

    def reject(self, record: BadRecord, hint: str | None = None) -> None:
        """Sends a dead letter, or stops a pipeline that has no topic for them."""
        topic = self._worker.connector.dead_letters
        reason = self._worker.redact(record.error)
        if topic is None:
            hint = hint or "set `dead_letters` to a topic to continue after bad records"
            raise PipelineError(reason if record.offset is None else f"{place(record)}: {reason}", hint=hint)
        self._worker.warn(f"bad records were sent to `{topic}`")
        self._begin()
        if topic not in self._topics:
            self._create(topic)
        letter = dead_letter(record._replace(error=reason), self._bytes_max)
        self._producer.produce(topic, **letter._asdict())
        self._dead_letters += 1

    def commit(self) -> None:
        if self._is_open:
            has_only_dead_letters = self._dead_letters and not self.records
            with waiting(CLUSTER), sending_dead_letters() if has_only_dead_letters else nullcontext():
                self._producer.commit_transaction()
            self._worker.has_position = True
        self._worker.update(dead_letters=self._worker.status.dead_letters + self._dead_letters)
        self._worker.progress(self.records)
        self._is_open = False
        self._dead_letters = 0
        self.records = 0

    def close(self) -> None:
        # If the abort fails, the next attempt or the timeout of the transaction does it.
        with suppress(HeadwaterError):
            if self._is_open:
                self._producer.abort_transaction(CLOSE_SECONDS_MAX)
        with suppress(HeadwaterError):
            self._producer.close(CLOSE_SECONDS_MAX)


def run_source(source: Source, worker: PipelineWorker) -> None:
    output = Output(worker)
    with closing(output), closing(source.read(output.take_over())) as batches:
        for batch in batches:
            # Stop here and not after the commit, because the source must resume to acknowledge the committed batch.
            if worker.stopping.is_set():
                return
            with waiting(CLUSTER):
                output.send(batch.messages, batch.position)
            worker.update(lag=0 if batch.caught_up and batch.lag is None else batch.lag)
            if batch.commit:
                output.commit()
                if batch.caught_up:
                    worker.end_round(seconds("interval", source.interval))
        output.commit()
