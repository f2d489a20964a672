"""Finds the types of keys and values for a DataFrame without `.schema(…)`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import pyarrow as pa

from pyspark_headwater.cluster import open_origin, plan_of
from pyspark_headwater.errors import OptionError
from pyspark_headwater.options import ReadOptions


@dataclass(frozen=True)
class Fields:
    """The schemas behind the columns of a DataFrame, which Spark's types cannot fully express."""

    #: The `headwater.types.InferredSchema` of the values, with the names that the records use.
    values: Any
    #: The same for the keys, with the one field `key`; None without `keyFormat`.
    keys: Any
    #: The columns that `headwater.scan` makes of them: `__key`, and one for each field of the values.
    columns: pa.Schema

    @property
    def has_bad_records(self) -> bool:
        """Whether inference found a key or a value that cannot be decoded."""
        return any(schema is not None and schema.bad_records for schema in (self.values, self.keys))


def find_fields(read: ReadOptions) -> Fields:
    """Returns the types in `valueSchema` and `keySchema`, and infers the missing ones from all topics of the query."""
    from headwater._integration import common_schemas

    topics = ["-"]  # a scan with known types does not look at its topic
    if read.infers_values or (read.decoding.key_format and read.key_schema is None):
        topics = sorted({topic for topic, _ in open_origin(read).subscribed(read.subscription)})
    if not topics:
        raise OptionError(
            "no topic matches subscribePattern, so the types cannot be inferred",
            hint=f"list all types in the option {'valueSchema' if read.infers_values else 'keySchema'}",
        )
    formats = read.decoding.arguments(read.value_format, read.value_schema, read.key_schema)
    options = {"columns": ["__key", "__fields"], "sample": read.value_sample, "bad_rows": read.bad_rows, **formats}
    plans = (plan_of(topic, read, threads=read.threads, **options) for topic in topics)
    values, keys, columns = common_schemas(*plans)
    assert values is not None, "a query with fields has a `valueFormat`"
    return Fields(values, keys, pa.schema(list(columns)[: 1 + len(values.names)]))
