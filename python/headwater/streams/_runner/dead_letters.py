"""Turns the rejected rows of a job into dead letters.

The headers of their records are fetched again, because a job only reads headers for its outputs, and never stores them.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator

import polars as pl

from headwater._headwater import Consumer
from headwater._runtime.dead_letters import OVERHEAD_BYTES, BadRecord, Headers, dead_letter
from headwater.errors import TimedOutError
from headwater.streams._operators.node import REASON
from headwater.streams._operators.rows import ORIGIN
from headwater.streams._runner.topics import RECORD_BYTES_MAX, Settings

_FETCH_SECONDS_MAX = 30
_POLL_SECONDS = 0.02
# Reading past this many offsets is quicker than a seek, which discards what was fetched.
_GAP_OFFSETS_MAX = 10_000


class DeadLetters:
    """Builds the records for the dead-letter topic. Connects when it first needs headers."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._consumer: Consumer | None = None

    def close(self) -> None:
        if self._consumer:
            self._consumer.close()

    def build(
        self, rows: pl.DataFrame, too_large: Collection[int] = (), still_too_large: Collection[int] = ()
    ) -> pl.DataFrame:
        """Returns a record for each row of `Output.rejected`.

        `too_large` has the numbers of the rows whose key and value are left out. For those in `still_too_large`, the
        original headers are left out too.
        """
        # The producer encodes other values as JSON, so their size is unknown here, and they cannot be cut.
        is_encoded = rows["value"].dtype == pl.Binary
        found = dict(self._headers(rows))
        keys = []
        values = []
        headers = []
        columns = rows.select(*ORIGIN, "key", REASON, value="value" if is_encoded else None)
        for number, (topic, partition, offset, key, reason, value) in enumerate(columns.iter_rows()):
            original = found.get((topic, partition, offset)) if topic else ()
            if original and number in still_too_large:
                original = None
            missing = ["value"] if number in too_large and not is_encoded else []
            if original is None:
                missing.append("headers")
            record = BadRecord(topic, partition, offset, key, value, original or (), reason)
            size_max = 0 if number in too_large else RECORD_BYTES_MAX - OVERHEAD_BYTES
            letter = dead_letter(record, size_max, missing)
            keys.append(letter.key)
            values.append(letter.value)
            headers += [(number, *header) for header in letter.headers]
        flat = pl.DataFrame(headers, {"row": pl.Int64, "key": pl.String, "value": pl.Binary}, orient="row")
        kept = pl.when(~pl.int_range(pl.len()).is_in(list(too_large))).then("value")
        return rows.select(
            *ORIGIN,
            key=pl.Series(keys, dtype=pl.Binary),
            value=pl.Series(values, dtype=pl.Binary) if is_encoded else kept,
            headers=flat.group_by("row", maintain_order=True).agg(headers=pl.struct("key", "value"))["headers"],
        )

    def _headers(self, rows: pl.DataFrame) -> Iterator[tuple[tuple[str, int, int], Headers]]:
        """Yields the origin and the headers of each record that its topic still has."""
        if self._consumer is None:
            # Keep fetches short, because the next partition must wait for the last fetch of the previous one.
            self._consumer = self._settings.consumer(fetch_max_wait_ms=1)
        consumer = self._consumer
        by_partition = rows.select(ORIGIN).drop_nulls().group_by("@@topic", "@@partition").all()
        for topic, partition, offsets in by_partition.iter_rows():
            for offset, headers in _read_headers(consumer, (topic, partition), sorted(offsets)):
                yield (topic, partition, offset), headers
        consumer.assign([])


def _read_headers(consumer: Consumer, partition: tuple[str, int], offsets: list[int]) -> Iterator[tuple[int, Headers]]:
    consumer.assign([partition])
    position = offsets[0]
    consumer.seek(partition, position)
    (end,) = consumer.end_offsets([partition]).values()
    for offset in offsets:
        if offset > position + _GAP_OFFSETS_MAX:
            consumer.seek(partition, offset)
        deadline = time.monotonic() + _FETCH_SECONDS_MAX
        while position <= offset < end:
            if time.monotonic() > deadline:
                raise TimedOutError(f"cannot fetch offset {offset} of `{partition[0]}-{partition[1]}` for its headers")
            batch = pl.DataFrame(
                consumer.poll_arrow(timeout=_POLL_SECONDS, value_format="bytes", columns=["offset", "headers"])
            )
            for at, headers in batch.filter(pl.col("offset").is_in(offsets)).iter_rows():
                yield at, [(each["key"], each["value"]) for each in headers or ()]
            position = consumer.position(partition)
