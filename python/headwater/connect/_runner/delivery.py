"""One attempt to run a sink: resume from its checkpoint, and hand it the records with the checkpoint after them.

A sink that stores both in one transaction gets each record exactly once. For other sinks, the runner stores the
checkpoint in the position topic after each write.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from contextlib import closing
from typing import Any

from headwater._clients.types import Offsets
from headwater._headwater import Consumer, Record
from headwater._runtime.checkpoints import accept, describe_expired_keys
from headwater._runtime.dead_letters import BadRecord
from headwater._runtime.waits import sleep, waiting
from headwater._sources.resuming import History, resume
from headwater.connect._connector import (
    BATCH_BYTES_MAX,
    POSITION_FORMAT,
    START_AGAIN,
    BadRecordError,
    BadRecordsError,
    PipelineError,
    RewindError,
    Sink,
    check_format,
)
from headwater.connect._rows import RowSink
from headwater.connect._runner.merge import POLL_SECONDS, Merge
from headwater.connect._runner.topics import CLUSTER
from headwater.connect._runner.transfer import BUFFER_BYTES_MAX, Output
from headwater.connect._runner.worker import PipelineWorker
from headwater.errors import DataLossError, OffsetError

# A round that takes longer may have left the sink behind compaction.
_SLOW_ROUND_SECONDS = 60


def await_topic(worker: PipelineWorker, topic: str) -> bool:
    """Waits until the topic of a sink exists. Returns False if the pipeline stops first."""
    worker.update(topic=worker.redact(topic))
    note = worker.redact(f"waiting for the topic `{topic}`, which does not exist")
    while not worker.stopping.is_set():
        if worker.cluster.has(topic):
            worker.update(warnings=[warning for warning in worker.status.warnings if warning != note])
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
            except RewindError as rewind:
                delivery.continue_at(rewind.offsets)
            except OffsetError as error:
                # The consumer only knows that its offset is gone. `resume` finds out why.
                if isinstance(error, DataLossError) or not delivery.resume():
                    raise


class _Delivery:
    """Hands the records of all partitions to a sink."""

    def __init__(self, sink: Sink, worker: PipelineWorker, consumer: Consumer, output: Output) -> None:
        self._sink = sink
        self._worker = worker
        self._consumer = consumer
        self._output = output
        context = output.take_over()
        if isinstance(sink, RowSink):
            sink._create_decoder(consumer, context.warn)
        stored = sink.open(context)
        self._sink_stores_position = stored is not None
        position = context.position if stored is None else stored
        check_format(position.get("format"))
        self._history = History(worker.cluster.clients, consumer, sink.topic)
        self._last_records: dict[str, str] = dict(position.get("last records", {}))
        self._origin: Mapping[str, str | None] = position.get("origin", {})
        self._offsets: dict[str, int] = dict(position.get("offsets", {}))
        with waiting(CLUSTER):
            self._cluster_id = worker.cluster.admin.describe_cluster().cluster_id
        if self._origin.get("topic", sink.topic) != sink.topic:
            raise self._foreign("topic", sink.topic)
        self.resume()

    def _foreign(self, what: str, own: str | None) -> PipelineError:
        return PipelineError(
            f"the stored offsets belong to another {what}: `{self._origin[what]}`, not `{own}`",
            hint=f"if another pipeline has the same name, rename this one; otherwise {START_AGAIN}",
        )

    def continue_at(self, offsets: dict[str, int]) -> None:
        """Reads from offsets that the sink has stored itself."""
        self._offsets = offsets
        self._last_records = {}
        self.resume()

    def resume(self) -> bool:
        """Adjusts the checkpoint to what the topic holds now, and reads from there. Returns whether it has changed."""
        sink = self._sink
        worker = self._worker
        checkpoint = Offsets(
            {int(at): offset for at, offset in self._offsets.items()},
            self._origin.get("topic id"),
            {int(at): last for at, last in self._last_records.items()},
        )
        start = checkpoint if self._origin else sink.start
        needs = "state" if getattr(sink, "mode", None) == "upsert" else "history"
        with waiting(CLUSTER):
            resumed, losses = resume(worker.cluster.clients, sink.topic, start, needs=needs)
        is_elsewhere = self._origin.get("cluster", self._cluster_id) != self._cluster_id
        if is_elsewhere and any(loss.kind == "recreated" for loss in losses):
            raise self._foreign("cluster", self._cluster_id)
        accept(losses, sink.on_data_loss, worker.warn, restart=START_AGAIN)
        if needs == "state" and start == "earliest" and any(resumed.values()):
            worker.warn(describe_expired_keys(sink.topic))
        # The empty assignment drops what the consumer has fetched.
        self._consumer.assign([])
        self._consumer.assign([(sink.topic, partition) for partition in resumed])
        self._history.continue_at(resumed)
        has_changed = resumed.text != checkpoint.text
        if has_changed:
            # Store the offsets at once, because "earliest" and "latest" would mean other offsets after a restart.
            self._origin = {"cluster": self._cluster_id, "topic": sink.topic, "topic id": resumed.topic_id}
            self._write([], [], {str(partition): offset for partition, offset in resumed.items()})
        self._note_stored()
        with waiting(CLUSTER):
            self._merge = Merge(worker.cluster.admin, self._consumer, self._history, sink._batch_records_max)
        return has_changed

    def _note_stored(self) -> None:
        offsets = {int(partition): offset for partition, offset in self._offsets.items()}
        self._worker.note_stored(Offsets(offsets, self._origin.get("topic id")))

    def round(self) -> None:
        """Delivers at least the records that exist now."""
        began_at = time.monotonic()
        with waiting(CLUSTER):
            topic = self._worker.cluster.admin.describe_topic(self._sink.topic)
        if self._origin["topic id"] not in (None, topic.topic_id) or len(topic.partitions) > len(self._offsets):
            self.resume()
        # A request to catch up or to stop cannot end a poll, but it ends the pause after the round.
        is_following = self._worker.is_following
        for records in self._merge.batches(may_wait=is_following and not self._worker.open_goals()):
            offsets = self._merge.offsets()
            if offsets != self._offsets:
                self._deliver(records, offsets)
        if time.monotonic() > began_at + _SLOW_ROUND_SECONDS:
            self.resume()
        self._sink.on_caught_up()
        self._worker.end_round(0 if is_following else POLL_SECONDS)

    def _deliver(self, records: list[Record], offsets: dict[str, int]) -> None:
        """Writes one batch, or several if it is too large once it is parsed."""
        while True:
            parsed = self._sink._parse_batch(records, BATCH_BYTES_MAX)
            for record, error in parsed.bad:
                self._reject(record, error)
            count = len(parsed.records) + len(parsed.bad)
            if count == len(records):
                self._write(parsed.records, parsed.items, offsets)
                return
            self._write(parsed.records, parsed.items, self._offsets_after(records[:count]))
            records = records[count:]

    def _offsets_after(self, records: Sequence[Record]) -> dict[str, int]:
        return self._offsets | {str(record.partition): record.offset + 1 for record in records}

    def _reject(self, record: Record, error: BadRecordError) -> None:
        origin = record.topic, record.partition, record.offset
        self._output.reject(BadRecord(*origin, record.key, record.value, record.headers, error.message), error.hint)

    def _write(self, records: Sequence[Record], items: Sequence[Any], offsets: dict[str, int]) -> None:
        sleep(0)
        # Dead letters are committed before the position moves past them.
        self._output.commit()
        lasts = {}
        for partition, offset in offsets.items():
            if last := self._history.before(int(partition), offset):
                lasts[partition] = last
        position = {"format": POSITION_FORMAT, "origin": self._origin, "offsets": offsets, "last records": lasts}
        try:
            if records or self._sink_stores_position:
                # The sink gets a copy, because it may change its list.
                self._sink.write(items[:], position)
        except BadRecordsError as found:
            for record, reason in found.bad:
                self._reject(record, reason)
            bad = {(record.partition, record.offset) for record, _ in found.bad}
            kept = [at for at, record in enumerate(records) if (record.partition, record.offset) not in bad]
            self._write([records[at] for at in kept], [items[at] for at in kept], offsets)
            return
        except BadRecordError as error:
            if not records:
                raise
            # The error does not name its record, so write the halves separately until only that record is left.
            half = (len(records) + 1) // 2
            if len(records) == 1:
                self._reject(records[0], error)
            else:
                self._write(records[:half], items[:half], self._offsets_after(records[:half]))
            self._write(records[half:], items[half:], offsets)
            return
        if not self._sink_stores_position:
            self._output.send((), position)
            self._output.commit()
        self._offsets = offsets
        self._note_stored()
        self._last_records = lasts
        self._worker.progress(len(records))
