"""The nodes that read topics: the user's streams and tables, and repartition topics."""

from __future__ import annotations

import io
import time
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import polars as pl

from headwater.errors import MisuseError
from headwater.streams._operators.node import RAW, REASON, Node, Output
from headwater.streams._operators.rows import (
    CLOCK,
    END,
    KEY,
    ORIGIN,
    TIME,
    identity,
    partitions_of,
    record_key,
    require_columns,
    unsigned_zero,
)
from headwater.streams._operators.store import ID, UNTIL

TOMBSTONE = "@@tombstone"
DEBEZIUM_OPERATION = "__op"
# The columns of the client, and their names in the records that a source receives. The fields follow.
RECORD_COLUMNS = {"key": KEY, "partition": "@@partition", "offset": "@@offset", "timestamp": TIME}
_CHUNK_BYTES_MAX = 512 << 10


def _utf8(data: bytes | None) -> str | None:
    try:
        return None if data is None else data.decode()
    except UnicodeDecodeError:
        return None


class Source(Node):
    """Checks the decoded records of a topic, and gives them a key and an event time."""

    def __init__(
        self,
        name: str,
        topic: str,
        fields: pl.Schema,
        decoding: Mapping[str, Any],
        *,
        key: str | None,
        time_column: str | None = None,
        future_ms: int = 0,
    ) -> None:
        schema = pl.Schema({key: pl.String(), **fields}) if key and key not in fields else fields
        if time_column:
            require_columns(schema, [time_column])
            if schema[time_column] not in (pl.Datetime, pl.Date, pl.Int64):
                raise MisuseError(
                    f"the event time `{time_column}` has the type {schema[time_column]}\n"
                    f"hint: declare it as `{time_column} timestamp` in the schema"
                )
        super().__init__(topic, [], schema, (key,) if key else ())
        self.name, self.topic, self.fields, self.decoding = name, topic, fields, decoding
        self.time_column, self._future_ms = time_column, future_ms
        self.definition = f"key {key}, time {time_column}"

    def inputs(self) -> list[Node]:
        return [self]

    def rows(self, records: pl.DataFrame, output: Output, *, clock: int, is_timed: bool) -> pl.DataFrame:
        """Returns the valid rows of one partition, whose clock was at `clock` before them."""
        output.counts["read"] += len(records)
        output.counts["tombstones"] += int(records[TOMBSTONE].sum())
        when = pl.col(self.time_column or TIME)
        if records.schema[self.time_column or TIME] != pl.Int64:
            when = when.dt.epoch("ms")
        checks = [pl.when(when.is_null()).then(pl.lit(f"the event time `{self.time_column or 'timestamp'}` is null"))]
        if is_timed:
            ahead = pl.lit("the event time is further ahead than `future` allows, and would close all windows")
            checks.append(pl.when(when > int(time.time() * 1000) + self._future_ms).then(ahead))
        rows = self._valid(records.filter(~records[TOMBSTONE]), output, checks)
        return rows.select(*self.schema, when.alias(TIME), when.cum_max().clip(clock).alias(CLOCK), KEY, *ORIGIN)

    def require_default_partitioner(self, rows: pl.DataFrame, count: int) -> None:
        """Raises an error if a row may be in another partition than the other rows of its key.

        Accepting any partitioner would require the partition of every key that any instance has ever read.
        """
        if len(wrong := rows.filter(partitions_of(rows, self.key, count) != rows["@@partition"])):
            key, topic, partition, offset = wrong.select(*self.key, *ORIGIN).row(0)
            raise MisuseError(
                f"the input and the state are not partitioned alike: the key {key!r} in topic `{topic}`, "
                f"partition {partition}, offset {offset} is not where Kafka's default partitioner (murmur2) puts it\n"
                f"hint: call `key_by({self.key[0]!r})` on this stream, and reset the job"
            )

    def _valid(self, records: pl.DataFrame, output: Output, checks: Sequence[pl.Expr]) -> pl.DataFrame:
        columns = [pl.lit(self.topic).alias("@@topic")]
        for name in self.key:
            key = pl.lit(self._keys(records[KEY], name))
            is_wrong = key.is_null() | (key != pl.col(name)) if name in self.fields else key.is_null()
            reason = f"the record's key is missing or is not its `{name}`; to group by a field, use `key_by`"
            # Avro and big-endian numbers are often valid UTF-8, but would never equal the same key as text.
            is_binary = pl.col(KEY).bin.starts_with(b"\0")
            not_text = pl.lit('the key is not text; if it has a schema id, pass `key_format="auto"`')
            checks = [*checks, pl.when(is_binary).then(not_text).when(is_wrong).then(pl.lit(reason))]
            columns.append(key.alias(name))
        checked = records.with_columns(*columns, pl.coalesce(REASON, *checks))
        if checked[REASON].null_count() == len(checked):
            return checked
        # Dead letters get the fields as they were read, also one that contradicts the key.
        bad = checked.with_columns(records[self.fields.names()]).drop_nulls(REASON).drop(TOMBSTONE)
        for rows in bad.with_columns(pl.col(RAW).is_null().alias("@@kind")).partition_by("@@kind", include_key=False):
            output.reject(rows.drop(RAW) if rows[RAW].has_nulls() else rows)
        return checked.filter(pl.col(REASON).is_null())

    def _keys(self, raw: pl.Series, name: str) -> pl.Series:
        """Reads keys that are text, or JSON objects with the single field `name`. Invalid ones become null."""
        try:
            text = raw.cast(pl.String)
        except pl.exceptions.PolarsError:
            text = pl.Series([_utf8(each) for each in raw], dtype=pl.String)
        if text.str.starts_with("{").any():
            # Kafka Connect wraps keys with their schema.
            payload = pl.when(text.str.contains(r'^\{\s*"schema"')).then(text.str.json_path_match("$.payload"))
            text = pl.select(pl.coalesce(payload, text)).to_series()
            is_single = text.str.contains(r'^\{\s*"[^"]*"\s*:\s*("([^"\\]|\\.)*"|[^,"]*)\s*\}$')
            field = pl.when(is_single).then(text.str.json_path_match(f"$['{name}']"))
            text = pl.select(pl.coalesce(field, text)).to_series()
        return pl.Series(text.cast(self.schema[name], strict=False))


class TableSource(Source):
    """The latest value of each key. The topic is its own changelog."""

    def inputs(self) -> list[Node]:
        return []

    @property
    def store_schema(self) -> pl.Schema:
        return pl.Schema({**self.schema, "@@partition": pl.Int32(), ID: pl.String(), UNTIL: pl.Int64()})

    def changes(self, records: pl.DataFrame, output: Output) -> pl.DataFrame:
        """Returns the valid records, for `Store.replay`."""
        is_deleted = pl.col(TOMBSTONE)
        if self.decoding.get("envelope") == "debezium":
            is_deleted |= pl.col(DEBEZIUM_OPERATION).eq_missing("d")
        return self._valid(records, output, []).with_columns(
            identity(self.schema, self.key).alias(ID), pl.when(~is_deleted).then(END).alias(UNTIL)
        )


class Repartition(Node):
    """Moves rows to the partition of their new key, as chunks of Arrow IPC with their hidden columns."""

    def __init__(self, name: str, topic: str, parent: Node, key: tuple[str, ...]) -> None:
        super().__init__(f"key by {', '.join(key)}", [parent], parent.schema, key)
        self.name, self.topic = name, topic
        self.definition = f"{key} of {dict(parent.schema)}"

    def inputs(self) -> list[Node]:
        return [self]

    def chunks(self, rows: pl.DataFrame, count: int) -> dict[int, list[bytes]]:
        """Returns the encoded rows for each partition that gets some."""
        if rows.is_empty():
            return {}
        rows = rows.with_columns(unsigned_zero(pl.col(name)) for name in self.key if self.schema[name].is_float())
        rows = rows.with_columns(record_key(self.key), partitions_of(rows, self.key, count).alias("@@to"))
        parts = rows.partition_by("@@to", as_dict=True, include_key=False)
        return {partition: list(_encoded(part)) for (partition,), part in parts.items()}

    def rows(self, chunks: pl.Series) -> pl.DataFrame:
        """Decodes chunks."""
        return pl.concat([self.empty, *(pl.read_ipc_stream(io.BytesIO(chunk)) for chunk in chunks if chunk)])


def _encoded(rows: pl.DataFrame) -> Iterator[bytes]:
    if len(rows) > 1 and rows.estimated_size() > _CHUNK_BYTES_MAX:
        yield from _encoded(rows[: len(rows) // 2])
        yield from _encoded(rows[len(rows) // 2 :])
    else:
        yield rows.rechunk().write_ipc_stream(None, compression="lz4").getvalue()
