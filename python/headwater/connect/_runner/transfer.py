"""One attempt to run a source or a sink. Each starts from the stored position, so a retry is the same as a restart."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any

from headwater._headwater import Consumer, Record
from headwater.connect._connector import (
    BATCH_RECORDS_MAX,
    START_AGAIN,
    BadRecordError,
    Context,
    Message,
    PipelineError,
    Sink,
    Source,
    place,
)
from headwater.connect._json import to_bytes
from headwater.connect._runner.topics import CLOSE_SECONDS_MAX, positions_topic, put
from headwater.connect._runner.worker import TEXT_LENGTH_MAX, Worker
from headwater.errors import HeadwaterError, OffsetError

if TYPE_CHECKING:
    from headwater.lake import BadRecord

POLL_SECONDS = 0.2
BUFFER_BYTES_MAX = 8 << 20
# Room for headers and framing. With the default `record_bytes_max`, the sum is Kafka's default limit.
OVERHEAD_BYTES = 48_588
_HEADERS_BYTES_MAX = 32 << 10
_HEADER_FRAMING_BYTES = 6


def transactional_id(name: str) -> str:
    return f"headwater-connect-{name}"


class Output:
    """Writes the records, dead letters and position of a pipeline in transactions."""

    def __init__(self, worker: Worker, partitions: int | None = None, transaction_seconds: int = 60) -> None:
        self._worker, self._partitions = worker, partitions
        self._bytes_max = worker.connector.record_bytes_max
        self._topics: set[str] = set()
        self._is_open = False
        self._dead_letters = self.records = 0
        self._producer = worker.cluster.clients.producer(
            transactional_id=transactional_id(worker.name),
            transaction_timeout_ms=transaction_seconds * 1000,
            compression_type="lz4",
            max_request_size=self._bytes_max + OVERHEAD_BYTES,
            buffer_memory=BUFFER_BYTES_MAX + self._bytes_max,
        )

    def take_over(self) -> Context:
        """Ends the transaction of the previous attempt or runner, and then reads the position."""
        worker, topic = self._worker, positions_topic(self._worker.name)
        worker.cluster.create(topic)
        self._producer.init_transactions()
        cluster = worker.cluster
        return Context(
            worker.name, cluster.read(topic), worker.warn, cluster.clients.consumer, cluster.infer_schema, cluster.admin
        )

    def _begin(self) -> None:
        if not self._is_open:
            self._producer.begin_transaction()
            self._is_open = True

    def _create(self, topic: str) -> None:
        self._worker.cluster.create(topic, self._partitions, {"max.message.bytes": self._bytes_max + OVERHEAD_BYTES})
        self._topics.add(topic)

    def send(self, messages: Sequence[Message], position: Mapping[str, Any] | None = None) -> None:
        if messages or position:
            self._begin()
        for message in messages:
            topic, value, key, headers, timestamp, error = message
            value, key = to_bytes(value), to_bytes(key)
            if (size := len(value or b"") + len(key or b"")) > self._bytes_max:
                error = error or f"a record for `{topic}` has {size:,} bytes, more than `record_bytes_max`"
                headers = [*(headers or ()), ("headwater.truncated", str(size))]
                value, key = value and value[: self._bytes_max // 2], key and key[: self._bytes_max // 2]
            if error is None:
                self.records += 1
            else:
                reason = self._worker.redact(error)[:TEXT_LENGTH_MAX]
                headers = [*(headers or ()), ("headwater.error", reason), ("headwater.topic", topic)]
                topic, timestamp = self._dead_letter_topic(reason), None
                self._dead_letters += 1
            if topic not in self._topics:
                self._create(topic)
            self._producer.produce(topic, value, key=key, headers=headers, timestamp=timestamp)
        put(self._producer, positions_topic(self._worker.name), position or {})

    def _dead_letter_topic(self, reason: str) -> str:
        topic = self._worker.connector.dead_letter
        if topic is None:
            raise PipelineError(f"{reason}\nhint: set `dead_letter` to a topic to continue after bad records")
        self._worker.warn(f"bad records were sent to `{topic}`")
        return topic

    def commit(self) -> None:
        if self._is_open:
            self._producer.commit_transaction()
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


def dead_letter(record: Record | BadRecord, error: str) -> Message:
    reason = f"{place(record)}: {error}"
    origin = [("headwater.partition", str(record.partition)), ("headwater.offset", str(record.offset))]
    headers = [*record.headers, *origin]
    size = sum(len(name.encode()) + len(value or b"") + _HEADER_FRAMING_BYTES for name, value in record.headers)
    if size > _HEADERS_BYTES_MAX:
        headers = [*origin, ("headwater.truncated", "headers")]
    return Message(record.topic, record.value, record.key, headers, error=reason)


def run_source(source: Source, worker: Worker) -> None:
    output = Output(worker, source.partitions, source.transaction_seconds_max)
    with closing(output), closing(source.read(output.take_over())) as batches:
        for batch in batches:
            # Not at the end of the loop: the source must resume to acknowledge what was committed.
            if worker.stopping.is_set():
                return
            output.send(batch.messages, batch.position)
            worker.status.lag = 0 if batch.caught_up and batch.lag is None else batch.lag
            if batch.commit:
                output.commit()
                if batch.caught_up:
                    worker.end_round(source.interval)
        output.commit()


def await_topic(worker: Worker, topic: str) -> bool:
    """Waits until the topic of a sink exists. Returns False if the pipeline stops first."""
    worker.status.topic = worker.redact(topic)
    note = worker.redact(f"waiting for the topic `{topic}`, which does not exist")
    while not worker.stopping.is_set():
        if worker.cluster.has(topic):
            worker.status.warnings = [warning for warning in worker.status.warnings if warning != note]
            return True
        # A source that starts at the same time needs a moment to create it.
        if worker.rounds:
            worker.warn(note)
        worker.end_round(1.0)
    return False


def run_sink(sink: Sink, worker: Worker) -> None:
    if not await_topic(worker, sink.topic):
        return
    consumer = worker.cluster.clients.consumer(auto_offset_reset="none", fetch_max_bytes=BUFFER_BYTES_MAX)
    with consumer, closing(Output(worker)) as output, closing(sink):
        delivery = _Delivery(sink, worker, consumer, output)
        worker.progress(0)
        try:
            while not worker.stopping.is_set():
                delivery.round()
        except OffsetError as error:
            raise PipelineError(f"the topic no longer holds the next record: {error}\n{START_AGAIN}") from None


class _Delivery:
    """Hands the records of all partitions to a sink."""

    def __init__(self, sink: Sink, worker: Worker, consumer: Consumer, output: Output) -> None:
        self._sink, self._worker, self._consumer, self._output = sink, worker, consumer, output
        context = output.take_over()
        stored = sink.open(context)
        self._sink_stores_position = stored is not None
        position = context.position if stored is None else stored
        self._topic_id: str | None = position.get("topic_id")
        self._offsets: dict[str, int] = dict(position.get("offsets", {}))

    def _assign(self) -> None:
        """Also finds partitions that were added."""
        topic = self._worker.cluster.admin.describe_topic(self._sink.topic)
        if self._topic_id not in (None, topic.topic_id):
            raise PipelineError(
                f"the stored offsets are of another topic, or of an earlier `{topic.name}`\n{START_AGAIN}"
            )
        self._topic_id = topic.topic_id
        partitions = [(topic.name, each.partition) for each in topic.partitions]
        if len(partitions) != len(self._consumer.assignment()):
            self._consumer.assign(partitions)
            for partition, start in self._consumer.beginning_offsets(partitions).items():
                self._consumer.seek(partition, self._offsets.setdefault(str(partition.partition), start))
            self._worker.status.offsets = self._offsets

    def round(self) -> None:
        """Delivers at least the records that exist now."""
        self._assign()
        # High watermarks: a transaction counts as committed shortly before its markers make it readable.
        ends = self._worker.cluster.admin.list_offsets(self._consumer.assignment())
        while not self._worker.stopping.is_set():
            records = self._consumer.poll(max_records=BATCH_RECORDS_MAX, timeout=POLL_SECONDS)
            offsets = self._offsets | {str(at.partition): to.offset for at, to in self._consumer.positions().items()}
            if offsets != self._offsets:
                self._write(self._parse(records), offsets)
            if all(offsets[str(at.partition)] >= (end or 0) for at, end in ends.items()):
                self._worker.end_round(0)
                return

    def _parse(self, records: Sequence[Record]) -> list[tuple[Record, Any]]:
        parsed = []
        for record in records:
            try:
                parsed.append((record, self._sink.parse(record)))
            except BadRecordError as error:
                self._reject(record, error)
        return parsed

    def _reject(self, record: Record, error: BadRecordError) -> None:
        self._output.send([dead_letter(record, str(error))])

    def _write(self, parsed: list[tuple[Record, Any]], offsets: dict[str, int]) -> None:
        # Dead letters are committed before the position moves past them.
        self._output.commit()
        position = {"topic_id": self._topic_id, "offsets": offsets}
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
