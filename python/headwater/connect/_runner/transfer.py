"""One attempt to run a source or a sink. Each starts from the stored position, so a retry is the same as a restart.

A source is a generator of batches. Each batch is committed with its position in one transaction. Only then does the
generator resume, and acknowledge the data. A sink stores its offsets in its target, together with the data.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from typing import Any

from headwater._durations import milliseconds, seconds
from headwater._headwater import Consumer, Record, offsets_at
from headwater._runtime.compaction import CompactionCheck
from headwater._runtime.dead_letters import OVERHEAD_BYTES, BadRecord, dead_letter, place
from headwater._runtime.origins import continued
from headwater._runtime.waits import sleep, waiting
from headwater.connect._connector import START_AGAIN, BadRecordError, Context, Message, PipelineError, Sink, Source
from headwater.connect._json import to_bytes
from headwater.connect._rows import RowSink
from headwater.connect._runner.identity import IDENTITY
from headwater.connect._runner.merge import Merge
from headwater.connect._runner.topics import CLOSE_SECONDS_MAX, CLUSTER, position_topic, put
from headwater.connect._runner.worker import PipelineWorker
from headwater.errors import AuthorizationError, BrokerError, HeadwaterError, OffsetError

BUFFER_BYTES_MAX = 8 << 20
_DAY_MS = 86_400_000
# Every change stays for Kafka's usual 7 days, and the last one of each row stays for good. Tombstones stay for 10
# years, because a sink that has missed one would keep the deleted row.
_TABLE = {"cleanup.policy": "compact", "min.compaction.lag.ms": 7 * _DAY_MS, "delete.retention.ms": 3650 * _DAY_MS}
_TABLE_WITHOUT_KEY = {"cleanup.policy": "delete", "retention.ms": -1, "retention.bytes": -1}


def transactional_id(name: str) -> str:
    return f"headwater-connect-{name}"


class Output:
    """Writes the records, dead letters and position of a pipeline in transactions."""

    def __init__(self, worker: PipelineWorker) -> None:
        self._worker = worker
        source = worker.connector if isinstance(worker.connector, Source) else None
        self._partitions, self._topic_config = (source.partitions, source.topic_config) if source else (None, {})
        # Entries of the position that the next transaction adds.
        self._pending: dict[str, Any] = {}
        self._bytes_max = worker.connector.record_bytes_max
        self._topics: set[str] = set()
        self._is_open = False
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
        worker, topic = self._worker, position_topic(self._worker.name)
        worker.cluster.create(topic)
        with waiting(CLUSTER):
            self._producer.init_transactions()
        cluster = worker.cluster
        position = cluster.read(topic, worker.warn)
        worker.identity.check(identity := position.pop(IDENTITY, None))
        self._pending = position.overwritten
        self._identity = identity
        if identity and (self._pending or identity != worker.identity.complete()):
            self._begin()
            self.commit()
        worker.has_position |= bool(identity)
        return Context(
            worker.name,
            position,
            worker.warn,
            cluster.admin,
            table_topic=self._table_topic,
            has_run=worker.has_run,
        )

    def _begin(self) -> None:
        if not self._is_open:
            self._producer.begin_transaction()
            self._is_open = True
            if (identity := self._worker.identity.complete()) != self._identity:
                self._pending[IDENTITY] = self._identity = identity
            put(self._producer, position_topic(self._worker.name), self._pending)
            self._pending = {}

    def _create(self, topic: str, defaults: Mapping[str, Any] | None = None) -> None:
        config = {"max.message.bytes": self._bytes_max + OVERHEAD_BYTES, **(defaults or {})}
        if topic != self._worker.connector.dead_letters:
            config |= self._topic_config
        self._worker.cluster.create(topic, self._partitions, config)
        self._topics.add(topic)

    def _table_topic(self, topic: str, has_key: bool) -> bool:
        defaults: dict[str, Any] = _TABLE if has_key else _TABLE_WITHOUT_KEY
        self._create(topic, defaults)
        wanted = {name: str(value) for name, value in (defaults | self._topic_config).items()}
        try:
            config = {
                name: each.value or "" for name, each in self._worker.cluster.admin.describe_config(topic).items()
            }
        except AuthorizationError:
            self._worker.warn(f"cannot check that `{topic}` keeps old rows without the permission DescribeConfigs")
            return has_key and "compact" in wanted["cleanup.policy"]
        except BrokerError as error:
            # Another broker may not know a new topic yet.
            error.retriable |= error.code == "UNKNOWN_TOPIC_OR_PARTITION"
            raise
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
        for message in messages:
            topic, value, key, headers, timestamp, error = message
            value, key = to_bytes(value), to_bytes(key)
            if (size := len(value or b"") + len(key or b"")) > self._bytes_max:
                error = error or f"a record for `{topic}` has {size:,} bytes, more than `record_bytes_max`"
            if error is not None:
                self.reject(BadRecord(topic, None, None, key, value, headers or (), error))
                continue
            if topic not in self._topics:
                self._create(topic)
            self._producer.produce(topic, value, key=key, headers=headers, timestamp=timestamp)
            self.records += 1
        put(self._producer, position_topic(self._worker.name), position or {})

    def reject(self, record: BadRecord, hint: str | None = None) -> None:
        """Sends a dead letter, or stops a pipeline that has no topic for them."""
        topic, reason = self._worker.connector.dead_letters, self._worker.redact(record.error)
        if topic is None:
            hint = hint or "set `dead_letters` to a topic to continue after bad records"
            raise PipelineError(reason if record.offset is None else f"{place(record)}: {reason}", hint=hint)
        self._worker.warn(f"bad records were sent to `{topic}`")
        self._begin()
        if topic not in self._topics:
            self._create(topic)
        self._producer.produce(topic, **dead_letter(record._replace(error=reason), self._bytes_max)._asdict())
        self._dead_letters += 1

    def commit(self) -> None:
        if self._is_open:
            with waiting(CLUSTER):
                self._producer.commit_transaction()
            self._worker.has_position = True
        self._worker.status.dead_letters += self._dead_letters
        self._worker.progress(self.records)
        self._is_open, self._dead_letters, self.records = False, 0, 0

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
            worker.status.lag = 0 if batch.caught_up and batch.lag is None else batch.lag
            if batch.commit:
                output.commit()
                if batch.caught_up:
                    worker.end_round(seconds("interval", source.interval))
        output.commit()


def await_topic(worker: PipelineWorker, topic: str) -> bool:
    """Waits until the topic of a sink exists. Returns False if the pipeline stops first."""
    worker.status.topic = worker.redact(topic)
    note = worker.redact(f"waiting for the topic `{topic}`, which does not exist")
    while not worker.stopping.is_set():
        if worker.cluster.has(topic):
            worker.status.warnings = [warning for warning in worker.status.warnings if warning != note]
            return True
        # No warning in the first round, because a source of the same runner may be creating the topic.
        if worker.rounds:
            worker.warn(note)
        worker.end_round(1.0)
    return False


def run_sink(sink: Sink, worker: PipelineWorker) -> None:
    if not await_topic(worker, sink.topic):
        return
    # Keep fetches short: one that waits for a partition delays the partition that `Merge` asks for next.
    consumer = worker.cluster.clients.consumer(
        auto_offset_reset="none", fetch_max_bytes=BUFFER_BYTES_MAX, fetch_max_wait_ms=100
    )
    with consumer, closing(Output(worker)) as output, closing(sink):
        delivery = _Delivery(sink, worker, consumer, output)
        worker.progress(0)
        while not worker.stopping.is_set():
            try:
                delivery.round()
            except OffsetError:
                if not delivery.skip_missing():
                    raise


class _Delivery:
    """Hands the records of all partitions to a sink."""

    def __init__(self, sink: Sink, worker: PipelineWorker, consumer: Consumer, output: Output) -> None:
        self._sink, self._worker, self._consumer, self._output = sink, worker, consumer, output
        context = output.take_over()
        if isinstance(sink, RowSink):
            sink._create_decoder(consumer)
        stored = sink.open(context)
        self._sink_stores_position = stored is not None
        position = context.position if stored is None else stored
        self._origin: Mapping[str, str | None] = position.get("origin", {})
        self._offsets: dict[str, int] = dict(position.get("offsets", {}))
        with waiting(CLUSTER):
            self._cluster_id = worker.cluster.admin.describe_cluster().cluster_id
        self._is_first_run = not any(self._offsets.values())
        needs_history = getattr(sink, "mode", None) != "upsert"
        self._compaction = CompactionCheck(worker.cluster.clients, sink.topic, needs_history=needs_history)

    def _on_loss(self, problem: str) -> None:
        if self._sink.on_data_loss == "fail":
            raise PipelineError(problem, hint=f'`on_data_loss="warn"` continues, and {START_AGAIN}')
        self._worker.warn(problem)

    def skip_missing(self) -> bool:
        """Moves each offset that its partition lacks to the oldest record. Returns whether the position has changed."""
        admin, before = self._worker.cluster.admin, self._offsets
        with waiting(CLUSTER):
            self._assign()
            partitions = self._consumer.assignment()
            starts, ends = self._consumer.beginning_offsets(partitions), admin.list_offsets(partitions)
        for at, start in starts.items():
            if not start <= (offset := self._offsets[str(at.partition)]) <= (ends[at] or 0):
                self._on_loss(
                    f"partition {at.partition} of `{at.topic}` no longer holds the next record, at offset {offset}, "
                    f"and now starts at offset {start}"
                )
                self._write([], self._offsets | {str(at.partition): start})
        self._consumer.assign([])
        return self._offsets is not before

    def _assign(self) -> None:
        """Checks that the offsets belong to this topic, and finds partitions that were added."""
        topic = self._worker.cluster.admin.describe_topic(self._sink.topic)
        origin = {"cluster": self._cluster_id, "topic": topic.name, "topic id": topic.topic_id}
        if self._origin.get("topic") == topic.name and self._origin.get("topic id") != topic.topic_id:
            self._continue_in_copy(origin)
        for what, stored in self._origin.items():
            if stored != origin[what] and what == "topic id":
                self._on_loss(f"`{topic.name}` was recreated, so the stored offsets belong to another topic id")
                self._offsets = {}
                self._consumer.assign([])
            elif stored != origin[what]:
                raise PipelineError(
                    f"the stored offsets belong to another {what}: `{stored}`, not `{origin[what]}`",
                    hint=f"if another pipeline has the same name, rename this one; otherwise {START_AGAIN}",
                )
        is_first, self._origin = not self._origin, origin
        if is_first and (sink := self._sink).start != "earliest":
            clients = self._worker.cluster.clients
            first = offsets_at(
                sink.topic, clients.target, sink.start, on_data_loss=sink.on_data_loss, config=clients.for_scans
            )
            # Stored at once, because "latest" would mean other offsets after a restart.
            self._write([], {str(partition): offset for partition, offset in first.items()})
        partitions = [(topic.name, each.partition) for each in topic.partitions]
        if len(partitions) != len(self._consumer.assignment()):
            self._consumer.assign(partitions)
            for partition, start in self._consumer.beginning_offsets(partitions).items():
                self._consumer.seek(partition, self._offsets.setdefault(str(partition.partition), start))
            self._worker.status.offsets = self._offsets
            self._merge = Merge(self._worker.cluster.admin, self._consumer)

    def _continue_in_copy(self, origin: Mapping[str, str | None]) -> None:
        """Keeps the offsets if the topic is a copy of the one that they belong to."""
        admin, offsets = self._worker.cluster.admin, {int(at): offset for at, offset in self._offsets.items()}
        if copy := continued(admin, self._sink.topic, self._origin.get("topic id"), offsets):
            for loss in copy.losses:
                self._on_loss(loss)
            self._origin, self._offsets = origin, {str(at): offset for at, offset in copy.offsets.items()}
            self._consumer.assign([])

    def round(self) -> None:
        """Delivers at least the records that exist now."""
        with waiting(CLUSTER):
            self._assign()
        for records in self._merge.batches():
            if (offsets := self._merge.offsets()) != self._offsets:
                starts, ends = ({int(at): each[at] for at in offsets} for each in (self._offsets, offsets))
                if warning := self._compaction.warning(starts, ends, len(records), is_first=self._is_first_run):
                    self._worker.warn(warning)
                self._write(self._parse(records), offsets)
        self._is_first_run = False
        self._sink.on_caught_up()
        self._worker.end_round(0)

    def _parse(self, records: Sequence[Record]) -> list[tuple[Record, Any]]:
        parsed = []
        for record in records:
            try:
                parsed.append((record, self._sink.parse(record)))
            except BadRecordError as error:
                self._reject(record, error)
        return parsed

    def _reject(self, record: Record, error: BadRecordError) -> None:
        origin = record.topic, record.partition, record.offset
        self._output.reject(BadRecord(*origin, record.key, record.value, record.headers, error.message), error.hint)

    def _write(self, parsed: list[tuple[Record, Any]], offsets: dict[str, int]) -> None:
        sleep(0)
        # Dead letters are committed before the position moves past them.
        self._output.commit()
        position = {"origin": self._origin, "offsets": offsets}
        try:
            if parsed or self._sink_stores_position:
                self._sink.write([item for _, item in parsed], position)
        except BadRecordError as error:
            if not parsed:
                raise
            half = (len(parsed) + 1) // 2
            if len(parsed) == 1:
                self._reject(parsed[0][0], error)
            else:
                middle = {str(record.partition): record.offset + 1 for record, _ in parsed[:half]}
                self._write(parsed[:half], self._offsets | middle)
            self._write(parsed[half:], offsets)
            return
        if not self._sink_stores_position:
            self._output.send((), position)
            self._output.commit()
        self._worker.status.offsets = self._offsets = offsets
        self._worker.progress(len(parsed))
