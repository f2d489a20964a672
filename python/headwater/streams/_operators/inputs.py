"""The nodes that read topics: the user's streams and tables, and repartition topics."""

from __future__ import annotations

import io
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, cast

import polars as pl

from headwater._clients.read_options import CHANGES
from headwater._headwater import key_columns, unchanged_fields
from headwater._sources.names import EVENT_FIELDS, OPERATION, SOURCE_TIME, TRUNCATE, UPSERT
from headwater._sources.order import Order, Truncation
from headwater.errors import MisuseError
from headwater.streams._operators.node import REASON, Node, Output, Parcel, Step
from headwater.streams._operators.order import (
    CHANGED,
    PLACE,
    PROGRESS,
    PROGRESS_OFFSETS,
    WRITTEN,
    Removals,
    after_truncations,
)
from headwater.streams._operators.rows import (
    CLOCK,
    CLOCK_OFFSET,
    END,
    KEY,
    ORIGIN,
    RESULT,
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
from headwater.streams._operators.transforms import apply_or_reject, require_row_wise
from headwater.streams._operators.updates import destinations, exchange_destinations

TOMBSTONE = "@@tombstone"
# The decoder's `__action`, under a name that passes through a repartition.
ACTION = "__action on table"
_EVENT_TIME = "@@event time"
_IS_REMOVAL = "@@is removal"
_ROW = "@@row"
_CHUNK_BYTES_MAX = 512 << 10
_YEARS_1_TO_9999_MS = -62_135_596_800_000, 253_402_300_799_999
# As seconds, these are the years 2001 to 2096. As milliseconds, they are in early 1970.
_LIKELY_SECONDS = 10**9, 4 * 10**9


def _field(schema: pl.Schema, path: str) -> pl.Expr:
    """Returns a column, or a field of a struct by a path like `meta.time`."""
    first, *rest = path.split(".") if isinstance(path, str) and path not in schema else [path]
    require_columns(schema, [first])
    value = pl.col(first)
    dtype = schema[first]
    for name in rest:
        fields: Any = dtype.to_schema() if isinstance(dtype, pl.Struct) else {}
        if name not in fields:
            raise MisuseError(f"unknown field `{path}`", hint=f"`{first}` has the type {schema[first]}")
        value = value.struct.field(name)
        dtype = fields[name]
    return value


def _event_time(schema: pl.Schema, time: str | pl.Expr) -> tuple[pl.Expr, str]:
    """Checks the argument `time`. Returns its expression, and a name that does not change with Polars."""
    if isinstance(time, pl.Expr):
        require_row_wise(schema, [time])
        value = time
        columns = sorted(set(time.meta.root_names()))
        name = f"expression of {', '.join(columns)}"
    else:
        value = _field(schema, time)
        name = time
    value = value.alias(_EVENT_TIME)
    dtype = pl.DataFrame(schema=schema).select(value).dtypes[0]
    if dtype not in (pl.Datetime, pl.Date, pl.Int64):
        raise MisuseError(
            f"the event time `{name}` has the type {dtype}",
            hint="declare the field as `timestamp` in the schema, or convert it with an expression",
        )
    return value, name


def is_key_type(dtype: Any) -> bool:
    """Returns whether a column of this type can be read from the keys of records."""
    return bool(dtype.is_integer() or dtype in (pl.String, pl.Boolean, pl.Date, pl.Datetime))


def _from_text(text: pl.Series, dtype: Any) -> pl.Expr:
    """Converts a field of keys. Invalid values become null."""
    value = pl.lit(text)
    if dtype == pl.Boolean:
        value = value.replace_strict({"true": True, "false": False}, default=None)
    elif dtype == pl.Date:
        # Debezium writes the days since 1970.
        value = pl.coalesce(value.str.to_date("%F", strict=False), value.cast(pl.Int32, strict=False).cast(pl.Date))
    elif dtype == pl.Datetime:
        forms = ("%FT%T%.f%#z", "%FT%T%.f")
        times = (value.str.to_datetime(form, time_unit=dtype.time_unit, strict=False) for form in forms)
        value = pl.coalesce(time.cast(pl.Int64) for time in times)
    return pl.lit(pl.select(value.cast(dtype, strict=False)).to_series())


def _listed(values: Sequence[object]) -> str:
    return ", ".join(map(repr, values))


def _epoch_ms(schema: pl.Schema, name: str) -> pl.Expr:
    return pl.col(name) if schema[name] == pl.Int64 else pl.col(name).dt.epoch("ms")


class Source(Node):
    """Checks the decoded records of a topic, and gives them a key and an event time."""

    _KEY_ADVICE = "to group by a field, use `key_by`"
    # A stream may use some of the fields, such as the key of a window's result without the window.
    _HAS_EXACT_KEY = False
    # Whether its records replace and delete rows, and so need an `ACTION`.
    keeps_table = False

    def __init__(
        self,
        name: str,
        topic: str,
        fields: pl.Schema,
        decoding: Mapping[str, Any],
        *,
        key: tuple[str, ...],
        time: str | pl.Expr | None = None,
        future_ms: int | None = None,
        start: Any = "earliest",
        only_inserts: bool = False,
        may_have_changes: bool = False,
    ) -> None:
        only_in_key = {name: pl.String() for name in key if name not in fields}
        schema = pl.Schema({**only_in_key, **fields})
        super().__init__(topic, [], schema, key)
        # Without `time`, the event time is the record's timestamp.
        self.time: pl.Expr | None = None
        self.time_name: str | None = None
        if time is not None:
            self.time, self.time_name = _event_time(schema, time)
        self.is_single = True
        self.needs_grace = time is not None
        self.name = name
        self.topic = topic
        self.fields = fields
        self.decoding = decoding
        self.start = start
        self._future_ms = future_ms
        self._only_inserts = only_inserts
        self.has_changes = decoding.get("envelope") in ("debezium", CHANGES)
        # A job always decodes the operation of a change, but only shows it if the schema has it.
        event_fields = EVENT_FIELDS if self.has_changes else ()
        self.decoded_columns = list(dict.fromkeys([*fields, *event_fields]))
        # Whether the user has neither ruled out change events, nor said how to read them.
        self.may_have_changes = may_have_changes
        self.definition = f"key {key}, time {self.time_name}"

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
        events = self._valid(self._with_keys(events), output)
        events = self._with_event_time(events, output)
        if is_timed and self.time_name and clock == START:
            self._require_milliseconds(events[_EVENT_TIME].drop_nulls())
        if self.has_changes and (marks := unchanged_fields(events[list(self.fields)])):
            output.warnings.add(
                f"the stream of `{self.topic}` has placeholders for unchanged large values of "
                f"`{pl.DataFrame(marks).columns[0]}`; use REPLICA IDENTITY FULL, or `job.table`"
            )
        name = self.time_name or "__timestamp"
        time = _epoch_ms(events.schema, _EVENT_TIME)
        written = _epoch_ms(events.schema, TIME)
        problems = {"is null": time.is_null() & ~self.is_operation("d", "t")}
        if is_timed:
            problems["is not in the years 1 to 9999"] = ~time.is_between(*_YEARS_1_TO_9999_MS)
        if is_timed and self.time_name and self._future_ms is not None:
            ahead = f"is more than `future` ({self._future_ms / 1000:g} s) ahead of the record's timestamp"
            problems[f"{ahead}, and would make other records late"] = time > written + self._future_ms
        checks = [pl.when(test).then(pl.lit(f"the event time `{name}` {text}")) for text, test in problems.items()]
        rows = self._valid(events.with_columns(pl.coalesce(REASON, *checks)), output)
        rows = rows.with_columns(time.fill_null(clock).cum_max().clip(clock).alias(CLOCK))
        now = pl.col(CLOCK)
        mover = pl.when(now > now.shift(fill_value=clock)).then("@@offset").forward_fill()
        # A deletion usually has only the key, and so no event time. Use the clock, so that it makes no other row late.
        time = pl.coalesce(time, pl.when(now > START).then(now), written, 0)
        mover = mover.fill_null(pl.lit(clock_offset, pl.Int64))
        no_result = pl.lit(None, pl.String).alias(RESULT)
        return rows.select(*self.schema, time.alias(TIME), CLOCK, mover.alias(CLOCK_OFFSET), KEY, no_result, *ORIGIN)

    def _require_milliseconds(self, first_times: pl.Series) -> None:
        if len(first_times) and first_times.dtype == pl.Int64 and first_times.is_between(*_LIKELY_SECONDS).all():
            raise MisuseError(
                f"the event time `{self.time_name}` of `{self.topic}` looks like seconds, such as {first_times[0]}, "
                "but a `long` counts as milliseconds",
                hint="declare the field as `timestamp`, or as `timestamp[ms]` if the times are in 1970; if the job has "
                "run before, reset it",
            )

    def _with_event_time(self, records: pl.DataFrame, output: Output) -> pl.DataFrame:
        def add(rows: pl.DataFrame) -> pl.DataFrame:
            times = rows[TIME] if self.time is None else rows[self.schema.names()].with_columns(self.time)[_EVENT_TIME]
            return rows.hstack([times.alias(_EVENT_TIME)])

        return pl.concat(apply_or_reject(add, "time", records, output) or [add(records.clear())])

    def _events(self, records: pl.DataFrame, output: Output) -> pl.DataFrame:
        """Drops tombstones, and the database changes that this stream does not include."""
        records = records.filter(~records[TOMBSTONE])
        if self._only_inserts:
            return records.filter(~self.is_operation("u", "d", "t"))
        if not (self.has_changes and self.key):
            return records
        events = records.filter(~self.is_operation("t"))
        if len(events) < len(records):
            output.warnings.add(f"the stream of `{self.topic}` skips truncate events, because they have no key")
        return events

    def require_default_partitioner(self, rows: pl.DataFrame, count: int) -> None:
        """Raises an error if a row may be in another partition than the other rows of its key.

        Accepting any partitioner would require the partition of every key that any instance has ever read.
        """
        wrong = rows.filter(partitions_of(rows, self.key, count) != rows["@@partition"])
        if len(wrong):
            *key, topic, partition, offset = wrong.select(*self.key, *ORIGIN).row(0)
            raise MisuseError(
                f"the input and the state are not partitioned alike: the key {_listed(key)} in topic `{topic}`, "
                f"partition {partition}, offset {offset} is not where Kafka's default partitioner (murmur2) puts it",
                hint=f"call `key_by({_listed(self.key)})` on this stream, and reset the job",
            )

    def _with_keys(self, records: pl.DataFrame) -> pl.DataFrame:
        """Adds the topic and the key columns, and a `REASON` to the records with a bad key."""
        columns = [pl.lit(self.topic).alias("@@topic")]
        checks = []
        rules = {"is_exact": self._HAS_EXACT_KEY, "is_text": self.decoding.get("key_format") == "string"}
        texts = pl.DataFrame(key_columns(records[[KEY]], list(self.key), **rules)) if self.key else ()
        for text in texts:
            name = text.name
            key = _from_text(text, self.schema[name])
            is_wrong = key.is_null()
            if name in self.fields:
                is_wrong |= key != pl.col(name)
            reason = f"the record's key is missing or is not its `{name}`; {self._KEY_ADVICE}"
            # Avro and big-endian numbers are often valid UTF-8, but would never equal the same key as text.
            is_binary = pl.col(KEY).bin.starts_with(b"\0")
            not_text = pl.lit('the key is not text; if it has a schema id, pass `key_format="auto"`')
            checks.append(pl.when(is_binary).then(not_text).when(is_wrong).then(pl.lit(reason)))
            columns.append(key.alias(name))
        return records.with_columns(*columns, pl.coalesce(REASON, *checks))

    def _valid(self, checked: pl.DataFrame, output: Output) -> pl.DataFrame:
        if checked[REASON].null_count() == len(checked):
            return checked
        output.reject(checked.drop_nulls(REASON))
        return checked.filter(pl.col(REASON).is_null())


class TableSource(Source):
    """The latest value of each key, and the rules by which records change it.

    As a node, it is the whole table for lookups, and the topic is its own changelog. See `tables.py` for its updates.
    """

    _KEY_ADVICE = "the `key` of a table must list all fields of the record's key"
    # A table must use all fields of the record's key. Otherwise rows with different keys would replace each other.
    _HAS_EXACT_KEY = True
    keeps_table = True

    def __init__(
        self, topic: str, fields: pl.Schema, decoding: Mapping[str, Any], key: tuple[str, ...], on_unknown_order: str
    ) -> None:
        super().__init__(f"table {topic}", topic, fields, decoding, key=key)
        self.is_single = False
        self._on_unknown_order = on_unknown_order

    def inputs(self) -> list[Node]:
        return []

    @property
    def store_schema(self) -> pl.Schema:
        return pl.Schema({**self.schema, **PLACE, ID: pl.String(), UNTIL: pl.Int64()})

    def apply(
        self, records: pl.DataFrame, store: Store, removals: Store, output: Output, partition_count: int
    ) -> int | None:
        """Updates stores that have no changelog. Returns the `awaited_time`."""
        changes = self.changes(records, output)
        latest, truncated = self.latest(changes, store, removals, output, partition_count)
        store.take(truncated)
        store.replay(latest)
        removals.changes()
        return self.awaited_time(changes, removals)

    def changes(self, records: pl.DataFrame, output: Output) -> pl.DataFrame:
        """Returns the valid records with their key columns and `PLACE`, and some markers. A truncation needs no key."""
        action = pl.col(ACTION)
        written = _epoch_ms(records.schema, TIME).fill_null(-1)
        unknown = pl.coalesce(REASON, pl.lit(f"its `{OPERATION}` is unknown"))
        reason = pl.when(action.is_null()).then(unknown).when(action != TRUNCATE).then(REASON)
        has_time = records.schema.get(SOURCE_TIME) in (pl.Int64, pl.Datetime)
        changed = pl.coalesce(_epoch_ms(records.schema, SOURCE_TIME), written) if has_time else written
        columns = reason.alias(REASON), changed.alias(CHANGED), written.alias(WRITTEN)
        changes = self._valid(self._with_keys(records).with_columns(columns), output)
        markers = changes.filter((pl.col("@@offset") + 1) % PROGRESS_OFFSETS == 0)
        return pl.concat([changes, markers.with_columns(pl.lit(PROGRESS).alias(ACTION))])

    def awaited_time(self, batch: pl.DataFrame, removals: Store) -> int | None:
        """Returns the time of the newest marker in a batch, if so many deletions wait that idle partitions matter."""
        if len(removals) < PROGRESS_OFFSETS:
            return None
        return cast("int | None", batch.filter(pl.col(ACTION) == PROGRESS)[WRITTEN].max())

    def latest(
        self, batch: pl.DataFrame, store: Store, removed: Store, output: Output, partition_count: int
    ) -> tuple[pl.DataFrame, pl.DataFrame]:
        """Returns the last change of each key, and the stored rows that are truncated. A deletion has no `UNTIL`."""
        order = Order(self.topic, partition_count, self._on_unknown_order, output.warnings.add)
        removals = Removals(removed, order, has_record_keys=not self.decoding.get("key_format"))
        action = pl.col(ACTION)
        has_partitions = partition_count > 1
        changes = batch.filter(~action.is_in([TRUNCATE, PROGRESS]))
        until = pl.when(action == UPSERT).then(END).alias(UNTIL)
        changes = changes.with_columns(identity(self.schema, self.key).alias(ID), until)

        events = batch.filter(action == TRUNCATE).filter(pl.col("@@partition").is_last_distinct())
        new = [Truncation(*row) for row in events[["@@partition", "@@offset", CHANGED, WRITTEN]].rows()]
        known = removals.truncations() if has_partitions else []
        changes = after_truncations(changes, [*known, *new], order)
        rows = store.rows() if new else pl.DataFrame(schema=store.schema)
        truncated = rows.join(after_truncations(rows, new, order), on=ID, how="anti")

        def stored(ids: pl.Series) -> pl.DataFrame:
            return store.get(ids).join(truncated, on=ID, how="anti")

        if has_partitions:
            changes = removals.in_order(changes, stored(changes[ID]))
        value_fields = [name for name in self.fields if name not in self.key]
        if found := unchanged_fields(changes[value_fields]):
            marks = pl.DataFrame(found)
            earlier = stored(changes.filter(marks.max_horizontal())[ID])
            changes = self._with_unchanged_values(changes, marks, earlier, output)
        latest = changes.filter(pl.col(ID).is_last_distinct())
        if has_partitions:
            removals.update(latest, events, batch.filter(action == PROGRESS))
        return latest, truncated

    def _with_unchanged_values(
        self, changes: pl.DataFrame, marks: pl.DataFrame, stored: pl.DataFrame, output: Output
    ) -> pl.DataFrame:
        """Replaces the marked values with the previous value of their key, or else with null."""
        for is_marked in marks:
            name = is_marked.name
            history = pl.concat(rows[[ID, UNTIL, name]] for rows in (stored, changes)).with_row_index(_ROW)
            is_known = pl.concat([pl.repeat(True, len(stored), eager=True), ~is_marked | changes[UNTIL].is_null()])
            # A deletion counts as known, so that the rows after it do not get a value from before it.
            history = history.with_columns(pl.when(is_known).then(_ROW))
            last = history.select(pl.col(_ROW).forward_fill().over(ID)).to_series().tail(len(changes))
            has_value = history[UNTIL].gather(last).is_not_null()
            changes = changes.with_columns(pl.when(has_value).then(history[name].gather(last)).alias(name))
            lacking = changes.filter(~has_value, pl.col(UNTIL).is_not_null(), pl.col(ID).is_last_distinct())
            if len(lacking):
                output.warnings.add(
                    f"the table `{self.topic}` lacks large values of `{name}`; use REPLICA IDENTITY FULL"
                )
        return changes


class Repartition(Node):
    """Moves rows to the partition of their new key. Its topic has them as chunks of Arrow IPC with the hidden columns.

    A chunk also has the headers of its rows, if there are any and an output needs them.

    An update is preceded by a removal of its earlier row, which goes to the partition of that row's key.
    """

    def __init__(self, name: str, topic: str, parent: Node, key: tuple[str, ...]) -> None:
        super().__init__(f"key by {', '.join(key) or 'nothing'}", [parent], parent.schema, key)
        self.name = name
        self.topic = topic
        self.definition = f"{key} of {describe_columns(parent.schema)}"
        self.is_gathered = not key
        self.result_key = parent.result_key
        if parent.updaters:
            self.updaters = [self]
            self.stores = {name: destinations(self.empty, key).schema}

    def inputs(self) -> list[Node]:
        return [self]

    def parts(self, step: Step, rows: pl.DataFrame, count: int) -> dict[int, pl.DataFrame]:
        """Returns the rows for each partition that gets some."""
        if self.updaters:
            removals = exchange_destinations(step, self, rows, self.key).with_columns(pl.lit(True).alias(_IS_REMOVAL))
            # A removal stays next to its new row, so that both usually arrive in the same step.
            rows = pl.concat([self.empty, removals, rows], how="diagonal").sort(RESULT, maintain_order=True)
            # Only the records of one sender are in order, so a removal must not affect those of another.
            rows = rows.with_columns((f"{self.name}/{step.partition}/" + pl.col(RESULT)).alias(RESULT))
        if rows.is_empty():
            return {}
        rows = rows.with_columns(unsigned_zero(pl.col(name)) for name in self.key if rows[name].dtype.is_float())
        return self._split(rows.with_columns(self._new_record_key()), count)

    def _new_record_key(self) -> pl.Expr:
        return pl.col(KEY) if self.is_windowed or KEY in self.key else record_key(self.schema, self.key)

    def _split(self, rows: pl.DataFrame, count: int) -> dict[int, pl.DataFrame]:
        rows = rows.with_columns(partitions_of(rows, self.key, count).alias("@@to"))
        return {at: part for (at,), part in rows.partition_by("@@to", as_dict=True, include_key=False).items()}

    def rows(self, step: Step, parts: Sequence[pl.DataFrame]) -> pl.DataFrame:
        """Joins parts. Puts their removals into `step.replaced`, and omits rows that a later removal cancels."""
        rows = pl.concat([step.headers.take(part) for part in parts] or [self.empty])
        if _IS_REMOVAL not in rows:
            return rows
        step.replaced[self] = rows.filter(_IS_REMOVAL)[[RESULT, *self.key]]
        numbered = rows.with_row_index(_ROW, 1)
        removed_at = pl.when(_IS_REMOVAL).then(_ROW).otherwise(0).max().over(RESULT)
        return numbered.filter(pl.col(_ROW) > removed_at)[self.empty.columns]


def encode_parcels(parcels: Iterable[tuple[int, Parcel]]) -> pl.DataFrame:
    """Returns the records of a repartition topic for parcels and their partitions."""
    records = []
    for partition, parcel in parcels:
        if isinstance(parcel, str):
            records.append((partition, parcel, b""))
        else:
            records += [(partition, "", chunk) for chunk in _encoded(parcel)]
    return pl.DataFrame(records, ["partition", "key", "value"], orient="row")


def decode_parcels(records: pl.DataFrame) -> list[Parcel]:
    """Returns the parcels in the records of a repartition topic."""
    pairs = records[[KEY, "value"]].iter_rows()
    return [note.decode() if note else pl.read_ipc_stream(io.BytesIO(chunk)) for note, chunk in pairs if note or chunk]


def _encoded(rows: pl.DataFrame) -> Iterator[bytes]:
    if len(rows) > 1 and rows.estimated_size() > _CHUNK_BYTES_MAX:
        yield from _encoded(rows[: len(rows) // 2])
        yield from _encoded(rows[len(rows) // 2 :])
    else:
        yield rows.rechunk().write_ipc_stream(None, compression="lz4").getvalue()
