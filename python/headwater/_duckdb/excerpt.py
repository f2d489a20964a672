"""Infers the fields from an excerpt of a large topic, so that a query of a few records stays fast.

The excerpt has the records that the query selects by their metadata. The first and last records of the topic add the
fields that those lack. If the query then reads a record that would have changed a type, that read fails.
"""

from __future__ import annotations

import re

from headwater._duckdb.outline import Outline
from headwater._headwater import Plan, TableColumns
from headwater._notebook import note
from headwater._sources.source import Source, TopicSource

# Inference reads all of a topic up to about this size.
SMALL_TOPIC_BYTES = 16 << 20
# The size of the first and last records together, and the number of partitions that they come from.
ENDS_BYTES = 2 << 20
PARTITIONS_MAX = 8
# What a record costs besides its key and value.
RECORD_BYTES = 20
# SQL gives these names a constant value unless a column has them.
CONSTANTS = {"user", "current_user", "session_user", "current_role", "current_catalog", "current_schema"}


def record_bytes_if_large(whole: Source) -> int | None:
    """Returns the size of a record; None if an excerpt is not needed, or would not notice a wrong type."""
    plan, options = whole.plan, whole.plan.options
    infers_keys = options.get("key_format") and not options.get("key_schema")
    if options.get("bad_rows") == "column" or infers_keys:
        return None
    size = RECORD_BYTES + plan.value_bytes
    return size if size * _offsets(plan) > SMALL_TOPIC_BYTES else None


def excerpt(whole: Source, record_bytes: int, selected: Plan | None, outline: Outline, statement: str) -> Source | None:
    """Returns the topic with the fields of its ends and of the `selected` records; None if these are not enough."""
    plan = whole.plan
    if selected and (selected.times, _offsets(selected)) == (plan.times, _offsets(plan)):
        return None
    longest = sorted(plan.ranges.items(), key=lambda item: item[1][0] - item[1][1])[:PARTITIONS_MAX]
    count = 1 + ENDS_BYTES // (2 * len(longest) * record_bytes)
    firsts = {at: (first, min(first + count, end)) for at, (first, end) in longest}
    lasts = {at: (max(firsts[at][1], end - count), end) for at, (_, end) in longest}
    parts = [plan.select([]).narrow(ranges) for ranges in (firsts, lasts)]
    source = TopicSource(
        plan.inferred_from([*parts, selected] if selected else parts, outline.columns).narrow(plan.ranges)
    )
    inference, schema = source.plan.inference, source.plan.value_schema
    assert inference is not None
    types = TableColumns(schema).types().values()
    # Other records can show that a map of plain JSON is a struct. And only `whole` reports bad records.
    if not types or ("map" in types and not inference.record_types) or inference.bad_records:
        return None
    if missing := _misunderstood(statement, source) | outline.unknown_names(source.columns):
        note(f"inferring the fields from all records, because the excerpt does not tell what `{min(missing)}` means")
        return None
    note(f"value schema of {plan.topic}, from an excerpt: {schema}")
    return source


def _offsets(plan: Plan) -> int:
    return sum(end - first for first, end in plan.ranges.values())


def _misunderstood(statement: str, source: Source) -> set[str]:
    """Returns the words that DuckDB would take for a constant, or for a field in another case, without an error."""
    words = re.findall(r"\w+", re.sub(r"'[^']*'", "", statement))
    names = {path[-1] for path in TableColumns(source).types()}
    folded = set(map(str.lower, names))
    respelled = {word for word in words if word.lower() in folded} - names
    return respelled | (CONSTANTS.intersection(map(str.lower, words)) - set(map(str.lower, source.value_fields)))
