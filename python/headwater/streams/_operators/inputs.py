"""The nodes that read topics: the user's streams and tables, and repartition topics."""

from __future__ import annotations

import io
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import polars as pl

from headwater.errors import MisuseError
from headwater.streams._operators.node import REASON, Node, Output
from headwater.streams._operators.rows import (
    CLOCK,
    CLOCK_OFFSET,
    END,
    KEY,
    ORIGIN,
    START,
    TIME,
    describe_columns,
    identity,
    partitions_of,
    record_key,
    require_columns,
    unsigned_zero,
)
from headwater.streams._operators.store import ID, UNTIL, Store

TOMBSTONE = "@@tombstone"
OPERATION = "__op"
_CHUNK_BYTES_MAX = 512 << 10
_YEARS_1_TO_9999_MS = -62_135_596_800_000, 253_402_300_799_999
# Stands for a large value that an update of a PostgreSQL row has not changed.
_UNCHANGED = "__debezium_unavailable_value"


def _utf8(data: bytes | None) -> str | None:
    try:
        return None if data is None else data.decode()
    except UnicodeDecodeError:
        return None


def _epoch_ms(schema: pl.Schema, name: str) -> pl.Expr:
    return pl.col(name) if schema[name] == pl.Int64 else pl.col(name).dt.epoch("ms")


class Source(Node):
    """Checks the decoded records of a topic, and gives them a key and an event time."""

    _KEY_ADVICE = "to group by a field, use `key_by`"

    def __init__(
        self,
        name: str,
        topic: str,
        fields: pl.Schema,
        decoding: Mapping[str, Any],
        *,
        key: str | None,
        time_column: str | None = None,
        future_ms: int | None = None,
        start: Any = "earliest",
    ) -> None:
        schema = pl.Schema({key: pl.String(), **fields}) if key and key not in fields else fields
        if time_column:
            require_columns(schema, [time_column])
            if schema[time_column] not in (pl.Datetime, pl.Date, pl.Int64):
                raise MisuseError(
                    f"the event time `{time_column}` has the type {schema[time_column]}",
                    hint=f"declare it as `{time_column} timestamp` in the schema",
                )
        super().__init__(topic, [], schema, (key,) if key else ())
        self.name, self.topic, self.fields, self.decoding = name, topic, fields, decoding
        self.time_column, self.start, self._future_ms = time_column, start, future_ms
        self.has_changes = decoding.get("envelope") == "debezium"
        # A job always decodes the operation of a change, but only shows it if the schema has it.
        self.decoded_columns = [*fields, OPERATION] if self.has_changes and OPERATION not in fields else [*fields]
        self.definition = f"key {key}, time {time_column}"

    def inputs(self) -> list[Node]:
        return [self]

    def is_operation(self, *operations: str) -> pl.Expr:
        """Returns whether a record is a database change with one of these values of `__op`."""
        return pl.col(OPERATION).is_in(operations).fill_null(False) if self.has_changes else pl.lit(False)

    def rows(
        self, records: pl.DataFrame, output: Output, clock: int, clock_offset: int | None, *, is_timed: bool
    ) -> pl.DataFrame:
        """Returns the valid rows of one partition. The record at `clock_offset` had moved its clock to `clock`."""
        events = self._events(records, output)
        output.counts.update(records=len(records), skipped=len(records) - len(events))
        name = self.time_column or "timestamp"
        time, written = (_epoch_ms(records.schema, column) for column in (self.time_column or TIME, TIME))
        problems = {"is null": time.is_null() & ~self.is_operation("d", "t")}
        if is_timed:
            problems["is not in the years 1 to 9999"] = ~time.is_between(*_YEARS_1_TO_9999_MS)
        if is_timed and self.time_column and self._future_ms is not None:
            ahead = f"is more than `future` ({self._future_ms / 1000:g} s) ahead of the record's timestamp"
            problems[f"{ahead}, and would make other records late"] = time > written + self._future_ms
        checks = [pl.when(test).then(pl.lit(f"the event time `{name}` {text}")) for text, test in problems.items()]
        rows = self._valid(events, output, checks).with_columns(
            time.fill_null(clock).cum_max().clip(clock).alias(CLOCK)
        )
        now = pl.col(CLOCK)
        mover = pl.when(now > now.shift(fill_value=clock)).then("@@offset").forward_fill()
        # A deletion usually has only the key of its row. With the time of the clock, it makes no other row late.
        time = pl.coalesce(time, pl.when(now > START).then(now), written, 0)
        mover = mover.fill_null(pl.lit(clock_offset, pl.Int64))
        return rows.select(*self.schema, time.alias(TIME), CLOCK, mover.alias(CLOCK_OFFSET), KEY, *ORIGIN)

    def _events(self, records: pl.DataFrame, output: Output) -> pl.DataFrame:
        """Drops tombstones, and the database changes that this stream does not include."""
        records = records.filter(~records[TOMBSTONE])
        if not self.has_changes or (OPERATION in self.fields and not self.key):
            return records
        if OPERATION in self.fields:
            skipped, warning = ["t"], "skips truncate events, because they have no key"
        else:
            skipped = ["u", "d", "t"]
            warning = (
                "has only new rows, and misses a changed row if compaction has removed its insert; for updates and "
                "deletions, add `__op string` to its schema"
            )
        events = records.filter(~self.is_operation(*skipped))
        if len(events) < len(records):
            output.warnings.add(f"the stream of `{self.topic}` {warning}")
        return events

    def require_default_partitioner(self, rows: pl.DataFrame, count: int) -> None:
        """Raises an error if a row may be in another partition than the other rows of its key.

        Accepting any partitioner would require the partition of every key that any instance has ever read.
        """
        if len(wrong := rows.filter(partitions_of(rows, self.key, count) != rows["@@partition"])):
            key, topic, partition, offset = wrong.select(*self.key, *ORIGIN).row(0)
            raise MisuseError(
                f"the input and the state are not partitioned alike: the key {key!r} in topic `{topic}`, "
                f"partition {partition}, offset {offset} is not where Kafka's default partitioner (murmur2) puts it",
                hint=f"call `key_by({self.key[0]!r})` on this stream, and reset the job",
            )

    def _valid(self, records: pl.DataFrame, output: Output, checks: Sequence[pl.Expr]) -> pl.DataFrame:
        columns = [pl.lit(self.topic).alias("@@topic")]
        for name in self.key:
            key = pl.lit(self._keys(records[KEY], name))
            is_wrong = key.is_null() | (key != pl.col(name)) if name in self.fields else key.is_null()
            reason = f"the record's key is missing or is not its `{name}`; {self._KEY_ADVICE}"
            # Avro and big-endian numbers are often valid UTF-8, but would never equal the same key as text.
            is_binary = pl.col(KEY).bin.starts_with(b"\0")
            not_text = pl.lit('the key is not text; if it has a schema id, pass `key_format="auto"`')
            checks = [*checks, pl.when(is_binary).then(not_text).when(is_wrong).then(pl.lit(reason))]
            columns.append(key.alias(name))
        checked = records.with_columns(*columns, pl.coalesce(REASON, *checks))
        if checked[REASON].null_count() == len(checked):
            return checked
        output.reject(checked.drop_nulls(REASON))
        return checked.filter(pl.col(REASON).is_null())

    def _keys(self, raw: pl.Series, name: str) -> pl.Series:
        """Reads keys that are text, or JSON objects with the field `name`. Invalid ones become null."""
        try:
            text = raw.cast(pl.String)
        except pl.exceptions.PolarsError:
            text = pl.Series([_utf8(each) for each in raw], dtype=pl.String)
        if text.str.starts_with("{").any():
            # Kafka Connect wraps keys with their schema.
            payload = pl.when(text.str.contains(r'^\{\s*"schema"')).then(text.str.json_path_match("$.payload"))
            text = pl.select(pl.coalesce(payload, text)).to_series()
            field = text.str.json_path_match(f"$['{name}']")
            has_field = text.str.contains(rf'^\{{(?s:.*,)?\s*"{pl.escape_regex(name)}"\s*:') | field.is_not_null()
            text = pl.select(pl.when(~has_field).then(text).when(self._accepts_key(text)).then(field)).to_series()
        return pl.Series(text.cast(self.schema[name], strict=False))

    def _accepts_key(self, objects: pl.Series) -> pl.Series | bool:
        """A stream may use one field of several, such as the key of a window's result without the window."""
        return True


class TableSource(Source):
    """The latest value of each key. The topic is its own changelog."""

    _KEY_ADVICE = "the key of a table has exactly one field"

    def inputs(self) -> list[Node]:
        return []

    @property
    def store_schema(self) -> pl.Schema:
        return pl.Schema({**self.schema, "@@partition": pl.Int32(), ID: pl.String(), UNTIL: pl.Int64()})

    def apply(self, records: pl.DataFrame, store: Store, output: Output, partition_count: int) -> None:
        """Updates the rows in `store`."""
        if len(truncates := records.filter(self.is_operation("t"))):
            records = records.filter(~self.is_operation("t"))
            if partition_count == 1:
                store.clear()
                records = records.filter(pl.col("@@offset") > truncates["@@offset"][-1])
            else:
                reason = "its partitions do not tell which rows are older"
                output.warnings.add(f"the table `{self.topic}` keeps its rows after a truncate event, because {reason}")
        is_deleted = pl.col(TOMBSTONE) | self.is_operation("d")
        changes = self._valid(records, output, []).with_columns(
            identity(self.schema, self.key).alias(ID), pl.when(~is_deleted).then(END).alias(UNTIL)
        )[store.schema.names()]
        if partition_count > 1:
            self._require_one_partition_per_key(changes, store)
        store.replay(self._with_unchanged_values(changes, store, output) if self.has_changes else changes)

    def _with_unchanged_values(self, changes: pl.DataFrame, store: Store, output: Output) -> pl.DataFrame:
        """Replaces the placeholders of large values with the previous value of their key."""
        for name, dtype in self.schema.items():
            is_missing = pl.col(name).cast(pl.Binary).eq_missing(_UNCHANGED.encode())
            if dtype in (pl.String, pl.Binary) and len(incomplete := changes.filter(is_missing)):
                known = pl.when(~is_missing).then(name).forward_fill().over(ID)
                history = pl.concat([store.find(incomplete[ID]), changes])
                filled = history.with_columns(pl.when(is_missing).then(pl.coalesce(known, name)).otherwise(name))
                changes = filled.tail(len(changes))
                if len(changes.filter(is_missing)):
                    output.warnings.add(
                        f"the table `{self.topic}` lacks large values of `{name}`; use REPLICA IDENTITY FULL"
                    )
        return changes

    def _require_one_partition_per_key(self, changes: pl.DataFrame, store: Store) -> None:
        """Partitions have no common order, so a key in two of them has no latest value."""
        columns = [*self.key, "@@partition"]
        places = pl.concat([store.find(changes[ID])[columns], changes[columns]]).unique()
        if len(moved := places.filter(pl.col(self.key).is_duplicated())):
            key, partitions = moved.group_by(self.key).all().row(0)
            raise MisuseError(
                f"the key {key!r} is in the partitions {sorted(partitions)} of `{self.topic}`: the topic has "
                "grown, or its producers use different partitioners",
                hint="write the current rows to a new topic, and use that as the table",
            )

    def _accepts_key(self, objects: pl.Series) -> pl.Series:
        """Accepts only objects with one field. Otherwise rows with different keys would replace each other."""
        return objects.str.contains(r'^\{\s*"[^"]*"\s*:\s*("([^"\\]|\\.)*"|[^,"]*)\s*\}$')


class Repartition(Node):
    """Moves rows to the partition of their new key, as chunks of Arrow IPC with their hidden columns."""

    def __init__(self, name: str, topic: str, parent: Node, key: tuple[str, ...]) -> None:
        super().__init__(f"key by {', '.join(key)}", [parent], parent.schema, key)
        self.name, self.topic = name, topic
        self.definition = f"{key} of {describe_columns(parent.schema)}"

    def inputs(self) -> list[Node]:
        return [self]

    def chunks(self, rows: pl.DataFrame, count: int) -> dict[int, list[bytes]]:
        """Returns the encoded rows for each partition that gets some."""
        if rows.is_empty():
            return {}
        rows = rows.with_columns(unsigned_zero(pl.col(name)) for name in self.key if self.schema[name].is_float())
        key = pl.col(KEY) if self.is_windowed else record_key(self.schema, self.key)
        rows = rows.with_columns(key, partitions_of(rows, self.key, count).alias("@@to"))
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
