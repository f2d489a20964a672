"""Decodes a few records for display. It reports nothing, and shows bytes instead of an error."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from headwater._clients.read_options import ReadOptions
from headwater._display import notebook
from headwater._display.record_tables import Fields, columns_of
from headwater._headwater import Plan, Record
from headwater._sources.names import ALL_FIELDS, DECODED, VALUE_ERRORS
from headwater._sources.source import TopicSource
from headwater.errors import HeadwaterError


def decoded_fields(cluster: Any, config: Mapping[str, Any], records: Sequence[Record]) -> Fields:
    """Returns the fields of those records of one topic whose values name a registered schema."""
    offsets: dict[int, list[int]] = {}
    for record in records:
        if record.value and record.value.startswith(b"\0"):
            offsets.setdefault(record.partition, []).append(record.offset)
    if not offsets:
        return {}
    starts = {at: min(each) for at, each in offsets.items()}
    ends = {at: max(each) + 1 for at, each in offsets.items()}
    options = ReadOptions(
        start=starts,
        end=ends,
        partitions=list(offsets),
        columns=[DECODED.partition, DECODED.offset, ALL_FIELDS],
        bad_rows="column",
        on_data_loss="warn",
        config=config,
    )
    try:
        with notebook.quiet():
            source = TopicSource(Plan(records[0].topic, cluster, options, is_exact=True))
            (_, partitions), (_, numbers), *fields = columns_of(source, len(records))
    except (HeadwaterError, ValueError):
        return {}
    errors = dict(fields).get(VALUE_ERRORS[0], [None] * len(numbers))
    values_by_name = {name: values for name, values in fields if name not in VALUE_ERRORS}
    decoded = {}
    for row, (partition, offset) in enumerate(zip(partitions, numbers, strict=True)):
        if errors[row] is None:
            decoded[int(partition), int(offset)] = {name: values[row] for name, values in values_by_name.items()}
    return decoded
