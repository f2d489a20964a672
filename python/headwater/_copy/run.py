"""The public function. It checks its arguments, fixes the range, and joins the source, the checks and the writer."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing
from dataclasses import replace
from os import PathLike
from typing import Any, Literal

from headwater._arguments.mistakes import explained
from headwater._clients.read_options import ReadOptions, check_on_unknown_order
from headwater._clients.types import ClusterLike, ClusterOrFiles, Position
from headwater._copy import checkpoints
from headwater._copy.checkpoints import Checkpoint
from headwater._copy.checks import Check, Schemas, Timestamps, check_size, check_target, settings_of
from headwater._copy.merging import check_key_order, merged
from headwater._copy.progress import CopyProgress
from headwater._copy.sources import Records, Step, TopicRecords, raw_plan
from headwater._copy.writer import Writer, open_producer
from headwater._display import notebook, status_line
from headwater._headwater import FieldFilter, SchemaComparison, has_registry_url, pinned
from headwater._process.extras import require
from headwater._runtime.clients import Clients
from headwater._runtime.topics import ensure_topic
from headwater._scans.scan import check_topic_name
from headwater.errors import HeadwaterError, MisuseError

_EXAMPLE = 'headwater.copy("orders", cluster, "orders-again")'
_PARTITIONERS = ("murmur2_random", "consistent_random")


@explained
def copy(
    topic: str,
    cluster: ClusterLike,
    to: str,
    *,
    start: Position | None = None,
    end: Position | None = None,
    filter: str | None = None,
    partitioner: Literal["murmur2_random", "consistent_random"] | None = None,
    on_unknown_order: Literal["fail", "warn"] = "fail",
    new_timestamps: bool = False,
    source: ClusterOrFiles | None = None,
    lake: str | PathLike[str] | None = None,
    catalog: Any = None,
    storage_options: Mapping[str, Any] | None = None,
    schema_registry: str | Mapping[str, Any] | None = None,
    ignore_schemas: bool = False,
    on_data_loss: Literal["fail", "warn"] = "fail",
    source_config: Mapping[str, Any] | None = None,
    config: Mapping[str, Any] | None = None,
    progress: bool | Callable[[CopyProgress], object] = True,
) -> CopyProgress:
    """Appends a range of records to the topic `to`, with their keys, values, headers and timestamps, and new offsets.

    >>> headwater.copy("orders", broker, "north", filter="shop = north").records
    2

    It copies the committed records that exist when it begins, and writes in transactions. After an interruption or a
    crash, a call with the same topics, range, filter and partitioner continues without a duplicate. After a finished
    copy, it copies the records again.

    Args:
        cluster: the Kafka cluster of `to`. If that topic does not exist, it gets as many partitions as the source.
        start, end, filter: the records to copy, as in `scan`. But -5 counts the last records of each partition, and a
            value that `filter` cannot read is an error, unless its field has a `?`.
        partitioner: chooses the partitions by key: "murmur2_random" as Java and Headwater do, or "consistent_random" as
            librdkafka and confluent-kafka do. The source's partitions are then merged by timestamp. Default: each
            record keeps its partition.
        on_unknown_order: "warn" continues if a key is in several partitions, and merging them puts one of its records
            before an older one.
        new_timestamps: give the records the current time.
        source: where `topic` is: another cluster, a backup, or the data directory of a stopped broker as a `Path`.
            Default: `cluster`.
        lake, catalog: also read the table of `topic`, as in `scan`. It must have been exported with `original_values`.
        storage_options: the settings of the object store of the lake or the backup.
        schema_registry: the source's registry, as in `scan`. The target's is `schema.registry.url` in `config`, or else
            its topic `_schemas`.
        ignore_schemas: do not check that the schema ids of the records mean the same in the target.
        on_data_loss: "warn" copies the rest of a range that the source no longer has completely.
        source_config, config: the connection settings of `source` and of `cluster`. `config` also takes
            `compression.type`.
        progress: False shows none; a function receives it after each commit.

    Raises:
        DataLossError: the source no longer has the range.
        MisuseError: the topics have different numbers of partitions and `partitioner` is missing, the target's
            retention would delete records at once, or a schema id means something else there.
    """
    check_topic_name("topic", topic, _EXAMPLE)
    check_topic_name("to", to, _EXAMPLE)
    if partitioner not in (None, *_PARTITIONERS):
        problem = f"`partitioner` expects `murmur2_random` or `consistent_random`, got {partitioner!r}"
        raise MisuseError(problem, hint="they are those of Java and of librdkafka", arguments={"partitioner": None})
    check_on_unknown_order(on_unknown_order)
    if source is None and source_config:
        raise MisuseError("`source_config` needs `source`", arguments={"source_config": None, "source": None})
    display = status_line.Display(f"{topic} to {to}", progress)
    target = Clients(cluster, config)
    origin: Any = cluster if source is None else source
    reader = target if source is None else Clients(origin, source_config)
    origin = pinned(origin, storage_options)
    options = ReadOptions(
        start=start,
        end=end,
        filter=filter,
        lake=lake,
        catalog=catalog,
        storage_options=storage_options,
        schema_registry=schema_registry,
        on_data_loss=on_data_loss,
        config=reader.for_scans,
    )
    asked = raw_plan(topic, origin, options)

    with ExitStack() as stack:
        stack.enter_context(notebook.quiet(only_progress=True))
        admin = stack.enter_context(target.admin())
        records = stack.enter_context(closing(_open(topic, origin, options)))
        topics = admin.list_topics(internal=True)
        check_target(to, topics)
        # Only a copy whose range exists creates its target.
        first = None
        if to not in topics:
            first = records.pin(None)
            ensure_topic(admin, to, len(first.end), None)
        described = admin.describe_topic(to)
        settings = settings_of(admin, to)

        # Without their `?`, so that a copy that has stopped at a value that is not JSON continues with one.
        conditions = FieldFilter(filter).conditions if filter and filter.strip() else None
        what = (topic, records.identity, asked.offset_limits, asked.times, conditions)
        name = checkpoints.name_of(*what, to, described.topic_id, partitioner)
        producer = stack.enter_context(open_producer(target, name, partitioner or _PARTITIONERS[0], settings))
        unfinished = checkpoints.load(target, admin, name)
        if unfinished:
            notebook.note(f"continuing an unfinished copy after {unfinished.records:,} records")
        checkpoint = records.pin(unfinished) if unfinished or first is None else first
        partitions = len(described.partitions)
        if partitioner is None and not unfinished:
            _check_partitions(topic, len(checkpoint.end), to, partitions)

        checks: list[Check] = [] if new_timestamps else [Timestamps(to, settings).check]
        if not ignore_schemas:
            checks.append(_schema_check(topic, to, (origin, options), target, is_own_cluster=source is None))
        check_size(to, settings, partitions, partitioner, (step.rows for step in records.steps() if step.rows))
        keeps_partitions = partitioner is None and len(checkpoint.end) <= partitions
        writer = Writer(producer, name, to, keeps_partitions=keeps_partitions, keeps_timestamps=not new_timestamps)
        is_merged = not keeps_partitions and len(checkpoint.end) > 1
        if is_merged and not unfinished:
            check_key_order(topic, records, len(checkpoint.end), on_unknown_order)
        steps = merged(records.steps_by_partition()) if is_merged else records.steps()
        return _transfer(_checked(records, steps, checks), writer, checkpoint, display)


def _schema_check(
    topic: str, to: str, source: tuple[Any, ReadOptions], target: Clients, *, is_own_cluster: bool
) -> Check:
    _, options = source
    names_two = options.schema_registry is not None and has_registry_url(target.cluster, target.connection)
    share_registry = is_own_cluster and not names_two
    of_target = options if share_registry else ReadOptions(config=target.connection)
    registries = SchemaComparison(topic, to, source, (target.cluster, of_target))
    return Schemas(registries, share_registry=share_registry).check


def _checked(records: Records, steps: Iterator[Step], checks: list[Check]) -> Iterator[Step]:
    for rows in records.preview() if checks else ():
        for check in checks:
            check(rows)
    for step in steps:
        if step.rows is not None:
            for check in checks:
                check(step.rows)
        yield step


def _transfer(
    steps: Iterator[Step], writer: Writer, checkpoint: Checkpoint, display: status_line.Display[CopyProgress]
) -> CopyProgress:
    earlier = checkpoint.records
    report = CopyProgress(0, earlier, checkpoint.offsets, checkpoint.lag)
    try:
        for committed in writer.write(steps, checkpoint):
            report = replace(report, records=committed.records - earlier, lag=committed.lag)
            display.show(report)
        writer.finish()
    except BaseException as error:
        display.finish(succeeded=False)
        if isinstance(error, HeadwaterError) and error.code in ("PRODUCER_FENCED", "INVALID_PRODUCER_EPOCH"):
            hint = "if the same copy was started again, that run continues it; otherwise run it again"
            raise error.reworded("the cluster has ended the transaction of this copy", hint=hint) from None
        if earlier or writer.has_committed:
            notebook.note("the copy is unfinished; run it again with the same arguments to continue")
        raise
    display.finish(succeeded=True)
    return replace(report, lag=0)


def _open(topic: str, cluster: Any, options: ReadOptions) -> Records:
    if options.lake is None:
        if options.catalog is not None:
            raise MisuseError("`catalog` needs `lake`", arguments={"catalog": None, "lake": None})
        return TopicRecords(topic, cluster, options)
    require("pyarrow", "lake")
    from headwater._copy.lake import LakeRecords

    return LakeRecords(topic, cluster, options)


def _check_partitions(topic: str, of_source: int, to: str, of_target: int) -> None:
    if of_target not in (1, of_source):
        raise MisuseError(
            f"`{to}` has {of_target} partitions and `{topic}` has {of_source}, so the records cannot keep theirs",
            hint='send each key where the producers of the target do: `partitioner="murmur2_random"` for Java, '
            "kafka-python and Headwater, or `consistent_random` for librdkafka, confluent-kafka and kcat",
            arguments={"partitioner": "murmur2_random"},
        )
