"""Finds the types of keys and values for a DataFrame without `.schema(…)`, in the records that its options select."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any

import pyarrow as pa

from pyspark_headwater.cluster import Origin, open_origin, plan_of
from pyspark_headwater.errors import OptionError, warn
from pyspark_headwater.formats import SIMPLE_FORMATS
from pyspark_headwater.options import ReadOptions
from pyspark_headwater.selection import selections
from pyspark_headwater.subscription import Assigned, TopicPartition

#: Spark shows no progress during `load()`, so an inference says what it does after this time.
SILENT_SECONDS = 10
#: With fewer offsets, reading less would not help.
MANY_OFFSETS = 100_000


@dataclass(frozen=True)
class Fields:
    """The schemas behind the columns of a DataFrame, which Spark's types cannot fully express."""

    #: The `headwater.types.InferredSchema` of the values, with the names that the records use.
    values: Any
    #: The same for the keys, with the one field `key`; None without `keyFormat`.
    keys: Any
    #: The columns that `headwater.scan` makes of them: `__key`, and one for each field of the values.
    columns: pa.Schema
    #: The result of inference; None if the options give all types.
    inference: Any
    #: Whether inference has found records, and none of them has a key.
    is_keyless: bool

    @property
    def has_bad_records(self) -> bool:
        """Whether inference found a key or a value that cannot be decoded."""
        return bool(self.inference and self.inference.bad_records)

    def plain_parts(self, read: ReadOptions) -> list[str]:
        """Returns those of `"value"` and `"key"` whose types are inferred from plain JSON."""
        return [part for part in read.inferred_parts if part not in self.inference.declared_parts]

    def needed_columns(self, read: ReadOptions) -> list[str]:
        """Returns the optional columns that the records need, so that a DataFrame has them by default."""
        is_inferred = "value" in read.inferred_parts
        # Spark does not say whether `load()` is for a stream, whose columns must not depend on the records. So given
        # types and `schemaInference` always add `__tombstone`, which is never null. They never add `__key`, because
        # `dropna()` would then drop all rows without a key.
        follows_records = is_inferred and not read.schema_inference
        has_keys = follows_records and not self.is_keyless
        # A stream with registered types needs no option, and its first tombstone can come after `load()`.
        expects_tombstones = has_keys and "value" in self.inference.declared_parts
        is_needed = {
            "__type": is_inferred and len(self.values.record_types) > 1,
            "__tombstone": not follows_records or expects_tombstones or self.values.has_tombstones,
            "__key": has_keys and self.keys is None,
        }
        return [name for name in is_needed if is_needed[name]]


def find_fields(read: ReadOptions) -> Fields:
    """Returns the types in `valueSchema` and `keySchema`, and infers the missing ones."""
    options = scan_options(read)
    if read.inferred_parts:
        plans = _plans(read, options | {"sample": read.value_sample})
        offset_count = 0 if read.value_sample else sum(map(_offset_count, plans))
        with _notice_if_slow(offset_count):
            fields = fields_of(plans)
        return in_stable_order(fields, read) if read.schema_inference else fields
    values_follow_file = read.decoding.value_definition and read.infers_values
    keys_follow_file = read.decoding.key_definition and read.key_schema is None
    if values_follow_file or keys_follow_file:
        # An `.avsc` or `.proto` file fixes the types, but a scan only tells them after it has seen a record.
        origin = open_origin(read)
        topic, number = _subscribed(read, origin)[0]
        plan = origin.plan(topic, partitions=[number], start=-1, **options)
    else:
        # A scan with known types does not look at its topic.
        plan = plan_of("-", read, **options)
    return replace(fields_of([plan]), inference=None)


def scan_options(read: ReadOptions) -> dict[str, Any]:
    """Returns the options of the plans for `fields_of`."""
    # A simple format is also a type. Inference would only find it once a record has a value or a key.
    values = read.value_schema
    if read.value_format in SIMPLE_FORMATS:
        values = values or f"value {read.value_format}"
    keys = read.key_schema
    if read.decoding.key_format in SIMPLE_FORMATS:
        keys = keys or read.decoding.key_format
    options = read.decoding.arguments(read.value_format, values, keys)
    return options | {"columns": ["__key", "__fields"], "bad_rows": read.bad_rows}


def fields_of(plans: list[Any], earlier: Fields | None = None) -> Fields:
    """Returns the fields that hold the records of all plans, and those that `earlier` was inferred from."""
    from headwater._integration import common_schemas

    found = common_schemas(plans, earlier.inference if earlier else None)
    assert found.values is not None, "a query with fields has a `valueFormat`"
    columns = pa.schema(list(found.columns)[: 1 + len(found.values.names)])
    return Fields(found.values, found.keys, columns, found.inference, found.is_keyless)


def in_stable_order(fields: Fields, read: ReadOptions) -> Fields:
    """Sorts the fields of plain JSON. Their order depends on the records, but Spark's state goes by position."""
    from headwater._integration import sorted_by_name

    plain_parts = fields.plain_parts(read)
    values = sorted_by_name(fields.values) if "value" in plain_parts else fields.values
    keys = sorted_by_name(fields.keys) if "key" in plain_parts else fields.keys
    options = scan_options(read) | read.decoding.arguments(read.value_format, values, keys)
    columns = fields_of([plan_of("-", read, **options)]).columns
    return replace(fields, values=values, keys=keys, columns=columns)


def _plans(read: ReadOptions, options: dict[str, Any]) -> list[Any]:
    """Returns the plans of the selected records, in the order for inference."""
    origin = open_origin(read)
    plans = []
    for topic, selection in selections(read, _subscribed(read, origin), origin):
        # List no partitions if all are read. Only then does the plan know that it sees all schemas of the topic.
        if not isinstance(read.subscription, Assigned) and selection["partitions"] == origin.partitions_of(topic):
            del selection["partitions"]
        plans.append(origin.plan(topic, threads=read.threads, **selection, **options))
    # Put the empty plans last, because a plan samples its topic if neither it nor an earlier one has found a record.
    return sorted(plans, key=lambda plan: _offset_count(plan) == 0)


def _subscribed(read: ReadOptions, origin: Origin) -> list[TopicPartition]:
    if partitions := origin.subscribed(read.subscription):
        return partitions
    raise OptionError(
        "no topic matches subscribePattern, so the types cannot be inferred",
        hint=f"list all types in the option {'valueSchema' if read.infers_values else 'keySchema'}",
    )


def _offset_count(plan: Any) -> int:
    return sum(end - first for first, end in plan.ranges.values())


@contextmanager
def _notice_if_slow(offset_count: int) -> Iterator[None]:
    message = f"`load()` is still inferring the types from up to {offset_count:,} records"
    hint = "set valueSchema or valueSample, or select fewer records, as with startingTimestamp, assign or grace"
    timer = threading.Timer(SILENT_SECONDS, warn, [message], {"hint": hint})
    if offset_count >= MANY_OFFSETS:
        timer.start()
    try:
        yield
    finally:
        timer.cancel()
