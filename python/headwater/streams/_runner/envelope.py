"""Stops a stream that reads database changes as ordinary records, where it would miss its fields or the deletions."""

from __future__ import annotations

from contextlib import suppress

import polars as pl

from headwater._sources.names import MARKERS, OPERATION
from headwater.errors import HeadwaterError, MisuseError
from headwater.streams._operators.inputs import TOMBSTONE, Source
from headwater.streams._runner.topics import Settings

# More than one, because compaction may remove a record before it is read again.
_RECORDS_READ = 100
_READ_SECONDS = 30


class EnvelopeCheck:
    """Asks the decoder whether the first values of a source are change events, unless its schema expects them."""

    def __init__(self, settings: Settings, source: Source) -> None:
        self._settings = settings
        self._source = source
        self._is_done = not source.may_have_changes

    def add(self, records: pl.DataFrame) -> None:
        """Checks decoded records."""
        if self._is_done:
            return
        values = records.filter(~records[TOMBSTONE])
        if values.is_empty():
            return
        self._is_done = True
        fields = self._source.fields
        found = {name for name in fields if values[name][:1].count()}
        is_expected = found and fields.keys() & MARKERS
        if not is_expected and self._are_changes(values):
            problem = "whose deletions would count as rows" if found else "whose columns are inside an envelope"
            raise MisuseError(
                f"`{self._source.topic}` has the changes of a database table, {problem}",
                hint='read it with `job.table`, its changes with `changes="inserts"` or `changes="all"`, or its '
                'values as they are with `envelope="none"`',
                arguments={"changes": "all", "envelope": "none"},
            )

    def _are_changes(self, values: pl.DataFrame) -> bool:
        # An audit record can be opened like an event, but a scan recognizes it as an ordinary row.
        return bool(self._have_operations(values, "debezium")) and self._have_operations(values, "auto") is not False

    def _have_operations(self, values: pl.DataFrame, envelope: str) -> bool | None:
        """Reads the values again with this envelope. Returns None if the decoder rejects it, or cannot decide."""
        partition, offset = values.select("@@partition", "@@offset").row(0)
        topic = self._source.topic
        decoding = self._source.decoding
        options = {**decoding, "envelope": envelope, "value_schema": f"{OPERATION} string"}
        schema = decoding["value_schema"]
        if isinstance(schema, tuple):
            options["value_schema"] = schema[0], options["value_schema"]
        # The decoder can reject these options for other records. `Sample` still warns of their null fields.
        with suppress(HeadwaterError), self._settings.consumer() as consumer:
            consumer.assign([(topic, partition)])
            consumer.seek((topic, partition), offset)
            events = consumer.poll_arrow(timeout=_READ_SECONDS, max_records=_RECORDS_READ, **options)
            return pl.DataFrame(events)[OPERATION].is_in(list("rcudt")).any()
        return None
