"""A job: its inputs, and the ways to run it."""

from __future__ import annotations

import re
import sys
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Literal

import polars as pl

from headwater._command import stop_on_signal
from headwater._headwater import Broker, scan
from headwater._runtime.progress import notebook_bar
from headwater.errors import ClosedError, MisuseError
from headwater.streams._operators.inputs import DEBEZIUM_OPERATION, Source, TableSource
from headwater.streams._operators.node import Node
from headwater.streams._operators.rows import Duration, milliseconds
from headwater.streams._picture import draw
from headwater.streams._runner.topics import Settings, delete_state
from headwater.streams._runner.worker import Goal, Progress, Worker
from headwater.streams._stream import Stream, Table

_BATCH_SIZE_MAX = 65_536
_PROGRESS_SECONDS = 0.1


class Job:
    """Reads topics, transforms their rows, and writes topics, exactly once.

    Jobs with the same name are instances of one job: they share its partitions and continue where it stopped. In a
    notebook, a job shows its graph and its progress. Warnings go to the logger `headwater.streams`.

    Args:
        name: the consumer group, and the prefix of the transactional ids and the internal topics.
        target: a `Broker`, or the address of any Kafka-compatible cluster. `Stream.test` needs none.
        dead_letters: a topic for records that are invalid, make a transformation fail or cannot be written, with the
            headers `reason`, `topic`, `partition` and `offset`. By default they stop the job with a `RecordError`.
        idle: after this long without a record, a partition no longer keeps windows open. Its event time then follows
            the other partitions, or the wall clock if all are silent, at a distance of `idle`. By default only records
            move event time.
        state_bytes_max: the limit for the estimated size of the state of this instance, including tables.
        batch_size: the most records of a topic in one transaction, up to 65,536. The job never waits for a full batch.
        timeout: how long until others replace an instance that has failed, and the limit for writing a transaction.
        on_data_loss: whether to stop or to continue if retention has deleted input before the job has read it.
        config: client settings for connections, such as those for TLS and SASL, or `config_file`. Also settings that
            only affect speed, such as `compression_type`. Only the connection settings of a file are used.
    """

    def __init__(
        self,
        name: str,
        target: Broker | str | Sequence[str] | None = None,
        *,
        dead_letters: str | None = None,
        idle: Duration | None = None,
        state_bytes_max: int = 1 << 30,
        batch_size: int = _BATCH_SIZE_MAX,
        timeout: Duration = "15s",
        on_data_loss: Literal["fail", "warn"] = "fail",
        config: Mapping[str, Any] | None = None,
    ) -> None:
        if not isinstance(name, str) or not re.fullmatch(r"[A-Za-z0-9._-]{1,200}", name):
            raise MisuseError(f"the name of a job consists of letters, digits, `.`, `_` and `-`, got {name!r}")
        if not 1 <= batch_size <= _BATCH_SIZE_MAX:
            raise MisuseError(f"`batch_size` expects a number from 1 to {_BATCH_SIZE_MAX}, got {batch_size}")
        if on_data_loss not in ("fail", "warn"):
            raise MisuseError(f"`on_data_loss` expects `fail` or `warn`, got {on_data_loss!r}")
        self.name = name
        self._settings = Settings(
            name,
            target,
            config=dict(config or {}),
            dead_letters=dead_letters,
            idle_ms=None if idle is None else milliseconds("idle", idle, 1),
            timeout_ms=milliseconds("timeout", timeout, 1000),
            batch_size=batch_size,
            state_bytes_max=state_bytes_max,
            on_data_loss=on_data_loss,
        )
        self._nodes: list[Node] = []
        self._worker: Worker | None = None

    def stream(
        self,
        topic: str,
        schema: Any,
        *,
        key: str | None = None,
        time: str | None = None,
        future: Duration = "1d",
        **decoding: Any,
    ) -> Stream:
        """Reads the committed records of a topic as events, from its beginning. Tombstones are counted and skipped.

        Args:
            schema: the fields of the values, like `"origin string, delay long"`; see `value_schema` of `scan`.
            key: the name of a column for the record's key, which makes `key_by` unnecessary. Keys are text, or JSON
                objects with just this field. The column is a string unless the schema makes it an integer. Operators
                with state require each key in the partition that Kafka's Java producer chooses for its text.
            time: the column with the event time: a timestamp, a date, or a `long` with milliseconds since 1970;
                default: the record's timestamp.
            future: in a stream that feeds windows, a record that is further ahead of the wall clock is invalid.
            decoding: `value_format` (default: "json"), `key_format`, `envelope` and `schema_registry`, as in `scan`.
        """
        fields, decoding = self._fields(topic, schema, key, decoding)
        if topic == self._settings.dead_letters:
            raise MisuseError(f"the job would read its own dead letters from `{topic}`\nhint: use another topic")
        future_ms = milliseconds("future", future)
        source = Source(f"stream {topic}", topic, fields, decoding, key=key, time_column=time, future_ms=future_ms)
        return Stream(self, source)

    def table(self, topic: str, schema: Any, *, key: str, **decoding: Any) -> Table:
        """Reads a compacted topic as the latest value of each key, for `Stream.join_table`. A tombstone deletes a key.

        Each instance holds the whole table, so its partitions need not match the stream's. Arguments as in `stream`.
        With `envelope="debezium"`, the schema needs `__op string`, and a delete event also deletes its key.
        """
        fields, decoding = self._fields(topic, schema, key, decoding)
        if decoding.get("envelope") == "debezium" and DEBEZIUM_OPERATION not in fields:
            raise MisuseError(f"the table `{topic}` would keep deleted rows\nhint: add `__op string` to its schema")
        return Table(self, TableSource(f"table {topic}", topic, fields, decoding, key=key))

    def start(self) -> Job:
        """Starts the job in a background thread, unless it runs, and returns it. The end of a `with` block stops it.

        If the job fails, it logs the error, and the next `stop` or `catch_up` raises it.

        Raises:
            MisuseError: an input topic is missing, or the topics of a join are not partitioned alike.
        """
        self._running_worker()
        return self

    def stop(self) -> Progress:
        """Finishes the current transaction and leaves the group. Raises the error with which the job has failed."""
        if worker := self._worker:
            worker.stop()
            error, worker.error = worker.error, None
            if error:
                raise error
        return self.progress

    def run(self, *, progress: bool = True) -> Progress:
        """Runs until Ctrl-C, SIGTERM or `stop`. Waits for brokers that fail. Argument and errors as in `catch_up`."""
        worker = self._running_worker()
        # A second signal ends a program, but must not end the kernel of a notebook.
        is_program = threading.current_thread() is threading.main_thread() and not notebook_bar(self.name)
        with stop_on_signal(worker.stopping.set) if is_program else suppress(KeyboardInterrupt):
            self._wait(worker, worker.ended, progress)
        return self.stop()

    def catch_up(self, *, close_windows: bool = False, progress: bool = True) -> Progress:
        """Runs until all instances together have processed the records that exist now, also those of open transactions.

        A job that was started in the background continues afterwards.

        Args:
            close_windows: the input is complete, so move event time forward until all windows and joins have given
                their results. Records that still arrive for that time are late. Pass it in all instances.
            progress: show the progress in notebooks and terminals.

        Raises:
            RecordError: a record is invalid, made a transformation fail or cannot be written. Its batch is discarded.
            StateError: the state is too large, or was stored by a different job.
            OffsetError: input was deleted before it was read.
            MisuseError: as in `start`.
        """
        was_running = self._is_running
        if not was_running:
            self.stop()
        worker, goal = self._running_worker(), Goal(close_windows)
        worker.goals.append(goal)
        try:
            self._wait(worker, goal.reached, progress)
        finally:
            worker.goals.remove(goal)
            if not was_running or worker.ended.is_set():
                self.stop()
        if not goal.reached.is_set():
            raise ClosedError(f"the job `{self.name}` was stopped before it had caught up")
        return self.progress

    def reset(self) -> None:
        """Deletes the job's state and offsets, so that it reads its input again. Output topics keep their records.

        Raises:
            MisuseError: an instance is running.
        """
        self._require_stopped()
        delete_state(self._settings)
        self._worker = None

    @property
    def progress(self) -> Progress:
        """The status and the counters of this instance, in its current or last run."""
        return self._worker.progress if self._worker else Progress()

    def graph(self) -> str:
        """Returns a picture of the job as SVG."""
        return draw(self.name, self._nodes)

    def __enter__(self) -> Job:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def __repr__(self) -> str:
        return f"Job({self.name!r}, {self.progress})"

    def _repr_html_(self) -> str:
        return self.graph() + self.progress._repr_html_()

    @property
    def _is_running(self) -> bool:
        return self._worker is not None and not self._worker.ended.is_set()

    def _require_stopped(self) -> None:
        if self._is_running:
            raise MisuseError(f"the job `{self.name}` is running\nhint: call `stop()` first")

    def _running_worker(self) -> Worker:
        if self._worker is None or not self._is_running:
            if not any(node.stores or node.topics for node in self._nodes):
                raise MisuseError(f"the job `{self.name}` has no results\nhint: end a stream with `to(TOPIC)`")
            self._worker = Worker(self._settings, list(self._nodes))
            self._worker.start()
        return self._worker

    def _add(self, node: Node) -> None:
        self._require_stopped()
        if any(parent not in self._nodes for parent in node.parents):
            raise MisuseError("cannot combine streams of different jobs")
        if node.name and any(node.name == other.name for other in self._nodes):
            raise MisuseError(f"the job already reads `{node.label}`\nhint: use that stream again, or make a new `Job`")
        self._nodes.append(node)

    def _next_name(self, kind: str) -> str:
        return f"{kind}-{1 + sum(node.name.startswith(kind) for node in self._nodes)}"

    def _fields(
        self, topic: str, schema: Any, key: str | None, decoding: Mapping[str, Any]
    ) -> tuple[pl.Schema, dict[str, Any]]:
        """Returns the types of the fields, and the arguments with which the client decodes them."""
        if unknown := decoding.keys() - {"value_format", "key_format", "envelope", "schema_registry"}:
            raise MisuseError(f"unknown argument `{min(unknown)}`")
        if schema is None:
            raise MisuseError("a job needs a fixed schema\nhint: `headwater.infer_schema` finds that of a topic")
        options = {"value_format": "json", "value_schema": schema, "bad_rows": "column", **decoding}
        if decoding.get("key_format"):
            options["key_schema"] = "string"
        # A scan with a schema does not connect.
        fields = pl.Schema(scan(topic, self._settings.cluster or "localhost:9092", **options).value_schema)
        if key is not None and key in fields and not (fields[key] == pl.String or fields[key].is_integer()):
            raise MisuseError(f"the key `{key}` must be a string or an integer\nhint: `key_by` accepts more types")
        return fields, options

    def _wait(self, worker: Worker, event: threading.Event, show: bool) -> None:
        bar = notebook_bar(self.name) if show else None
        in_terminal = show and not bar and sys.stderr.isatty()
        is_over = False
        while not is_over:
            is_over = event.wait(_PROGRESS_SECONDS) or worker.ended.is_set()
            now = worker.progress
            if bar:
                bar(now.read, now.read + now.lag)
            elif in_terminal:
                line = f"{now.status}, {now.read:,} read, {now.written:,} written, {now.late:,} late, lag {now.lag:,}"
                print(f"\r{self.name}: {line}\x1b[K", end="\n" if is_over else "", file=sys.stderr, flush=True)
        if bar:
            bar.finish(worker.error is None)
