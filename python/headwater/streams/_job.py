"""A job: its inputs, and the ways to run it."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Literal, Unpack

import polars as pl

from headwater._arguments.durations import Duration, milliseconds
from headwater._arguments.mistakes import explained
from headwater._clients.read_options import CHANGES, FormatOptions, ReadOptions, Schema, accepts, check_on_unknown_order
from headwater._clients.types import ClusterLike, Position
from headwater._headwater import InferredSchema, Plan, TableColumns, wait_for_own_records
from headwater._process.extras import require_version
from headwater._runtime.checkpoints import check_on_data_loss
from headwater._runtime.runnable import Runnable
from headwater._runtime.worker import Goal
from headwater._sources.names import EVENT_FIELDS
from headwater._sources.source import BATCH_ROWS_MAX
from headwater.errors import MisuseError
from headwater.streams._mistakes import warn_of_unwritten_input
from headwater.streams._operators.inputs import Source, TableSource, is_key_type
from headwater.streams._operators.node import Node
from headwater.streams._operators.rows import column_names
from headwater.streams._picture import draw
from headwater.streams._runner.definition import reset
from headwater.streams._runner.instance import ClosingGoal, Instance
from headwater.streams._runner.progress import Progress
from headwater.streams._runner.topics import Settings
from headwater.streams._stream import Stream, Table, TopicTable


class Job(Runnable[Instance, Progress]):
    """Reads topics, transforms their rows, and writes topics, exactly once.

    >>> from headwater import streams
    >>> job = streams.Job("revenue", broker)
    >>> orders = job.stream("orders", "shop string, amount double")
    >>> orders.key_by("shop").agg(total=streams.sum("amount")).to("totals")
    >>> job.catch_up().records
    3

    Experimental: it may change in any release.

    Jobs with the same name are instances of one job: they share its partitions and continue where it stopped. In a
    notebook, a job shows its graph and its progress. Warnings go to the logger `headwater.streams`.

    Args:
        name: the consumer group, and the prefix of the transactional ids and the internal topics.
        cluster: a `Broker`, or the address of any Kafka-compatible cluster. `Stream.test` needs none.
        dead_letters: a topic for records that are invalid, make a transformation fail or cannot be written, with the
            headers `headwater.error`, `headwater.topic`, `headwater.partition` and `headwater.offset`. By default they
            stop the job with a `RecordError`.
        idle: after this long without a record, a partition no longer keeps windows open. Its event time then follows
            the other partitions, or the wall clock if all are silent, at a distance of `idle`. By default only records
            move event time.
        state_bytes_max: the limit for the estimated size of the state of this instance, including tables.
        batch_size: the most records of a topic in one transaction, up to 65,536. The job never waits for a full batch.
        session_timeout: how long until others replace a failed instance, and the limit for writing a transaction.
        batch_timeout: how long until others replace an instance that is alive, but does not finish its batch.
        on_data_loss: the losses of input after which the job warns and continues, as in `headwater.scan`.
        on_topic_change: whether to stop or to continue if the last job with this name had other inputs or outputs.
        on_unknown_order: whether to stop or to continue if a table needs the order of two partitions, and the times of
            their records do not tell it.
        config: client settings for connections, such as those for TLS and SASL, or `config_file`. Also settings that
            only affect speed, such as `compression_type`. Only the connection settings of a file are used.
    """

    @explained
    def __init__(
        self,
        name: str,
        cluster: ClusterLike | None = None,
        *,
        dead_letters: str | None = None,
        idle: Duration | None = None,
        state_bytes_max: int = 1 << 30,
        batch_size: int = BATCH_ROWS_MAX,
        session_timeout: Duration = "15s",
        batch_timeout: Duration = "5m",
        on_data_loss: str = "fail",
        on_topic_change: Literal["fail", "warn"] = "fail",
        on_unknown_order: Literal["fail", "warn"] = "fail",
        config: Mapping[str, Any] | None = None,
    ) -> None:
        if not isinstance(name, str) or not re.fullmatch(r"[A-Za-z0-9._-]{1,200}", name):
            raise MisuseError(f"the name of a job consists of letters, digits, `.`, `_` and `-`, got {name!r}")
        if not 1 <= batch_size <= BATCH_ROWS_MAX:
            raise MisuseError(f"`batch_size` expects a number from 1 to {BATCH_ROWS_MAX}, got {batch_size}")
        check_on_data_loss(on_data_loss)
        check_on_unknown_order(on_unknown_order)
        if on_topic_change not in ("fail", "warn"):
            raise MisuseError(f"`on_topic_change` expects `fail` or `warn`, got {on_topic_change!r}")
        super().__init__(name)
        self.name = name
        self._settings = Settings(
            name,
            cluster,
            config=dict(config or {}),
            dead_letters=dead_letters,
            idle_ms=None if idle is None else milliseconds("idle", idle, 1),
            timeout_ms=milliseconds("session_timeout", session_timeout, 1000),
            batch_timeout_ms=milliseconds("batch_timeout", batch_timeout, 1000),
            batch_size=batch_size,
            state_bytes_max=state_bytes_max,
            on_data_loss=on_data_loss,
            on_topic_change=on_topic_change,
            on_unknown_order=on_unknown_order,
        )
        self._nodes: list[Node] = []

    @accepts(FormatOptions)
    def stream(
        self,
        topic: str,
        value_schema: Schema,
        *,
        key: str | Sequence[str] | None = None,
        time: str | pl.Expr | None = None,
        start: Position = "earliest",
        future: Duration | None = "1h",
        changes: Literal["inserts", "all"] | None = None,
        **options: Unpack[FormatOptions],
    ) -> Stream:
        """Reads the committed records of a topic as events. Tombstones are counted and skipped.

        Args:
            value_schema: the fields of the values, like `"origin string, delay long"`, as in `scan`.
                `__type string` adds the full name of each value's Avro or Protobuf type. `__topic`, `__partition`,
                `__offset` and `__timestamp` are those of the record, unless the value has such a field.
            key: the name of a column for the record's key, which makes `key_by` unnecessary. Keys are text, or JSON
                objects with this field. The column is a string unless the schema gives it a type. Operators
                with state require each key in the partition that Kafka's Java producer chooses for its text. A list
                names several fields; such a stream needs `key_by` if its topic has several partitions.
            time: the event time, as a column, a nested field like "meta.time", or a Polars expression. It is a
                timestamp, a date, or a `long` with milliseconds since 1970; default: the record's timestamp.
                With this argument, `window`, `session` and `join` need a `grace`.
            start: where the first run starts: "earliest", "latest", offsets or a time, as in `scan`. The job stores the
                offsets, and ignores this argument until `reset`.
            future: in a stream that feeds windows, a record is invalid if its `time` is further ahead of its
                timestamp, because it would make other records late. None allows any time.
            changes: which changes are events; required for a topic with Debezium's events. "inserts" includes the
                rows of a snapshot, but misses a changed row whose insert compaction has removed. With "all",
                `__op string` in the schema tells the changes apart. No event takes back an earlier one, so use `table`
                for results that follow the database.
            options: how the records are encoded, as in `scan`.
        """
        key = column_names(key)
        read = ReadOptions.of(options)
        envelope = read.envelope
        if envelope == "auto" and read.value_format != "bytes":
            # A job has fixed columns before it reads a record. `EnvelopeCheck` notices change events later.
            envelope = "debezium" if changes else "connect"
        _check_changes(topic, changes, envelope)
        fields, decoding = self._fields(topic, key, replace(read, value_schema=value_schema, envelope=envelope))
        future_ms = None if future is None else milliseconds("future", future)
        source = Source(
            f"stream {topic}",
            topic,
            fields,
            decoding,
            key=key,
            time=time,
            future_ms=future_ms,
            start=start,
            only_inserts=changes == "inserts",
            may_have_changes=read.envelope == "auto" and not changes and read.value_format != "csv",
        )
        return Stream(self, source)

    @accepts(FormatOptions)
    def table(
        self, topic: str, value_schema: Schema, *, key: str | Sequence[str], **options: Unpack[FormatOptions]
    ) -> Table:
        """Reads a compacted topic as the latest value of each key. A tombstone deletes a key.

        You can filter, project, aggregate and join the table, or look up its rows with `Stream.join_table`. Debezium's
        change events are recognized, so it follows the inserts, updates and deletions of a database table. Change
        events of other formats are invalid records, unless `envelope="none"` makes them rows. Arguments as in
        `stream`.

        Args:
            key: the column for the record's key, or a list with all fields of a composite key.
        """
        if not key:
            raise MisuseError("a table needs a `key`")
        key = column_names(key)
        read = ReadOptions.of(options)
        envelope = CHANGES if read.envelope == "auto" else read.envelope
        fields, decoding = self._fields(topic, key, replace(read, value_schema=value_schema, envelope=envelope))
        return TopicTable(self, TableSource(topic, fields, decoding, key, self._settings.on_unknown_order))

    def catch_up(
        self,
        *,
        close_windows: bool = False,
        timeout: Duration | None = None,
        progress: bool | Callable[[Progress], object] = True,
    ) -> Progress:
        """Runs until all instances together have processed the records that exist now, also those of open transactions.

        After `start`, the job continues in the background. Otherwise it stops, and an outage is retried 8 times.

        Args:
            close_windows: the input is complete, so move event time forward until all windows and joins have given
                their results. Records that still arrive for that time are late. Pass it in all instances.
            timeout: how long to wait; default: no limit.
            progress: True shows the progress in terminals and notebooks. A function is called with it instead.

        Raises:
            RecordError: a record is invalid, made a transformation fail or cannot be written. Its batch is discarded.
            StateError: the state is too large, or was stored by a different job.
            OffsetError: input was deleted before it was read.
            MisuseError: an input topic is missing, or the topics of a join are not partitioned alike.
            TimedOutError: `timeout` has passed. The message says what the job was waiting for.
        """
        return self._catch_up(ClosingGoal if close_windows else Goal, timeout, progress)

    def reset(self) -> None:
        """Deletes the job's state and offsets, so that it reads its input again. Output topics keep their records.

        Raises:
            MisuseError: an instance is running.
        """
        self._require_stopped()
        reset(self._settings)
        self._workers = ()

    @property
    def progress(self) -> Progress:
        """The status and the counters of this instance, in its current or last run."""
        return self._workers[0].progress if self._workers else Progress()

    def graph(self) -> str:
        """Returns a picture of the job as SVG."""
        return draw(self.name, self._nodes)

    def __repr__(self) -> str:
        return f"Job({self.name!r}, {self.progress})"

    def _repr_html_(self) -> str:
        return self.graph() + self.progress._repr_html_()

    def _require_stopped(self) -> None:
        if self._is_running:
            raise MisuseError(f"the job `{self.name}` is running", hint="call `stop()` first")

    def _wait_for_own_records(self) -> None:
        if self._settings.cluster:
            topics = [node.topic for node in self._nodes if isinstance(node, Source)]
            wait_for_own_records(topics, self._settings.cluster, self._settings.clients.for_scans)

    def _create_workers(self) -> Sequence[Instance]:
        if not any(node.stores or node.topics for node in self._nodes):
            raise MisuseError(f"the job `{self.name}` has no results", hint="end a stream with `to(TOPIC)`")
        warn_of_unwritten_input(self.name, self._nodes)
        return [Instance(self._settings, list(self._nodes))]

    def _add(self, node: Node) -> None:
        self._require_stopped()
        if any(parent not in self._nodes for parent in node.parents):
            raise MisuseError("cannot combine streams of different jobs")
        if node.name and any(node.name == other.name for other in self._nodes):
            raise MisuseError(
                f"the job already reads `{node.label}`", hint="use that stream or table again, or make a new `Job`"
            )
        self._nodes.append(node)

    def _next_name(self, kind: str) -> str:
        count = sum(node.name.startswith(kind) for node in self._nodes)
        return f"{kind}-{count + 1}"

    def _fields(self, topic: str, key: Sequence[str], read: ReadOptions) -> tuple[pl.Schema, dict[str, Any]]:
        """Returns the types of the fields, and the arguments with which the client decodes them."""
        if topic == self._settings.dead_letters:
            raise MisuseError(f"the job would read its own dead letters from `{topic}`", hint="use another topic")
        schema = read.value_schema
        if schema is None:
            raise MisuseError("a job needs a fixed schema", hint="`headwater.infer_schema` finds that of a topic")
        if isinstance(schema, InferredSchema) and len(schema.record_types) > 1 and "__type" not in schema.names:
            schema = f"{schema}, __type string"
        has_changes = read.envelope in ("debezium", CHANGES)
        if isinstance(schema, InferredSchema) and has_changes and not set(EVENT_FIELDS).issubset(schema.names):
            # The decoder adds these fields only to a schema of the user's own.
            schema = str(schema)
        decodes_keys = read.key_format not in (None, "bytes")
        read = replace(
            read,
            value_schema=schema,
            key_format=read.key_format if decodes_keys else None,
            key_schema="string" if decodes_keys else None,
            bad_rows="column",
        )
        # A plan with a schema does not connect.
        plan = Plan(topic, self._settings.cluster or "localhost:9092", read, is_exact=True)
        if not plan.has_columns:
            raise MisuseError("a job needs a fixed schema", hint="pass the `value_schema` of a scan with this one")
        _check_types(topic, plan.value_schema)
        fields = pl.Schema(plan.value_schema)
        for name in key:
            if name in fields and not is_key_type(fields[name]):
                raise MisuseError(
                    f"the key `{name}` must be a string, an integer, a boolean, a date or a timestamp",
                    hint="`key_by` accepts more types",
                )
        names = (*FormatOptions.__annotations__, "value_schema", "key_schema", "bad_rows")
        return fields, {name: getattr(read, name) for name in names}


def _check_types(topic: str, schema: Any) -> None:
    """Requires Polars 2 for maps and variants. Polars 1 turns them into lists and text, which changes the output."""
    for path, kind in TableColumns(schema).types().items():
        if kind in ("map", "variant"):
            require_version(pl, "polars>=2", f"a job that reads the {kind} `{'.'.join(path)}` of `{topic}`")


def _check_changes(topic: str, changes: str | None, envelope: str | None) -> None:
    """Requires `changes` for change events. No default is safe, because both give wrong totals if rows change."""
    if changes not in (None, "inserts", "all"):
        raise MisuseError(f"`changes` expects `inserts` or `all`, got {changes!r}")
    if changes and envelope != "debezium":
        raise MisuseError(f'`changes` has no effect with `envelope="{envelope}"`', hint="remove one of them")
    if envelope == "debezium" and not changes:
        raise MisuseError(
            f"`{topic}` has the changes of a table, but a stream cannot take back a row that is updated or deleted",
            hint="use `job.table(..., key=PRIMARY_KEY)` for results that follow the table; to read changes as events, "
            'pass `changes="inserts"` or `changes="all"`',
        )
