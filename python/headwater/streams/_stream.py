"""The methods that define a job. Each checks its arguments and adds a node to the graph."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from datetime import timedelta
from functools import cached_property
from typing import TYPE_CHECKING, Any, Literal, NoReturn, Self, cast

import polars as pl

from headwater._arguments.durations import Duration, milliseconds
from headwater.errors import MisuseError
from headwater.streams import _testing
from headwater.streams._errors import log
from headwater.streams._mistakes import warn_of_key_without_rank, warn_of_key_without_window, warn_of_second_output
from headwater.streams._operators.aggregates import Aggregate, condition_column, is_subtractable
from headwater.streams._operators.deduplication import Deduplication
from headwater.streams._operators.groups import Aggregation, Grouping, Reaggregation, Sessions, Subtraction
from headwater.streams._operators.inputs import Repartition, TableSource
from headwater.streams._operators.joins import Lookup, UnlimitedJoin, WindowJoin, check_join
from headwater.streams._operators.node import LateRows, Node, Output
from headwater.streams._operators.outputs import OutputRepartition, Sink, needs_repartition
from headwater.streams._operators.rows import HIDDEN, column_names, require_columns, require_sortable
from headwater.streams._operators.store import Store
from headwater.streams._operators.summaries import Aggregates, Top
from headwater.streams._operators.table_joins import Responses, Subscriptions, TableJoin
from headwater.streams._operators.tables import ChangeRepartition, ChangeSource, TableRows
from headwater.streams._operators.transforms import (
    BatchFunction,
    Transform,
    describe_function,
    on_numbered,
    on_visible,
    require_row_wise,
)
from headwater.streams._operators.windows import BOUNDS, COPIES_MAX, SameWindow, SessionWindow, TimeWindow, Window
from headwater.streams._runner.changelog import Restoration
from headwater.streams._runner.reader import TableReader
from headwater.streams._runner.topics import make_plan

if TYPE_CHECKING:
    from headwater.streams._job import Job

_Columns = str | pl.Expr | Sequence[str | pl.Expr]


class Stream:
    """Events with typed columns, from `Job.stream`.

    Methods return a new stream, and a stream can be used several times. One whose results change is a `Table`.

    Expressions must work row by row. Durations are seconds, a `timedelta`, or text like `500ms` or `1h30m`. Invalid
    arguments raise a `MisuseError` or an error of Polars at once, not when the job runs.
    """

    def __init__(self, job: Job, node: Node) -> None:
        self._job = job
        self._node = node
        self._outputs: list[tuple[str, tuple[str, ...]]] = []
        job._add(node)

    def __repr__(self) -> str:
        kind = "Table" if isinstance(self, Table) else "Stream"
        return f"{kind}({dict(self.schema)}, key={self.key})"

    @property
    def schema(self) -> pl.Schema:
        """The names and types of the columns."""
        return pl.Schema(self._node.schema)

    @property
    def key(self) -> tuple[str, ...]:
        """The columns by which the stream is partitioned. It loses its key if you replace or drop one of them."""
        return self._node.key

    def filter(self, *conditions: pl.Expr) -> Self:
        """Keeps the rows for which all conditions are true. An update that fails them deletes its result."""
        require_row_wise(self.schema, conditions)
        keep = pl.all_horizontal(*conditions)
        return self._transform(
            "filter", lambda rows: rows.filter(rows.drop(*HIDDEN).select(keep).to_series()), code=conditions
        )

    def select(self, *columns: _Columns, **named: pl.Expr | str) -> Self:
        """Keeps or computes these columns, as in Polars. Rows keep their event time even without its column."""
        computed = self._computed(columns, named)
        names = pl.DataFrame(schema=self.schema).select(*columns, **named).columns
        function = on_visible(lambda rows: rows.with_columns(*columns, **named)[names])
        return self._transform("select", function, computed, code=[*columns, *named.items()])

    def with_columns(self, *columns: _Columns, **named: pl.Expr | str) -> Self:
        """Adds or replaces columns, as in Polars."""
        computed = self._computed(columns, named)
        function = on_visible(lambda rows: rows.with_columns(*columns, **named))
        return self._transform("with columns", function, computed, code=[*columns, *named.items()])

    def explode(self, *columns: str) -> Self:
        """Makes a row of each element of these lists. An empty or null list gives no row."""
        require_columns(self.schema, columns)
        return self._transform(
            "explode", lambda rows: rows.explode(columns, empty_as_null=False, keep_nulls=False), code=columns
        )

    def map_batches(self, function: Callable[[pl.DataFrame], Any], schema: Mapping[str, Any] | None = None) -> Self:
        """Calls any function for each batch. It may drop, repeat and reorder rows, but not change the key.

        Args:
            function: returns anything that `polars.DataFrame` accepts. It gets the extra column `_row` and must keep
                it. It can be called several times for a row, so its side effects are not exactly once.
            schema: the Polars types of the result, without `_row`; by default found by a call with an empty batch.
        """
        declared = None if schema is None else pl.Schema(schema)
        label = getattr(function, "__name__", "function")
        return self._transform(label, on_numbered(function, self.key, declared), code=[describe_function(function)])

    def branch(self, *conditions: pl.Expr) -> tuple[Self, ...]:
        """Returns a stream for each condition and one for the other rows. A row goes to the first that fits."""
        tests = [condition.fill_null(False) for condition in conditions]
        branches = []
        earlier_fail: list[pl.Expr] = []
        for test in tests:
            branches.append(self.filter(test, *earlier_fail))
            earlier_fail.append(~test)
        return (*branches, self.filter(*earlier_fail))

    def merge(self, *others: Stream) -> Self:
        """Combines streams with the same columns. The result has a key if they all have the same one."""
        for other in others:
            if dict(other.schema) != dict(self.schema):
                raise MisuseError(f"cannot merge {self} and {other}", hint="give them the same columns with `select`")
        key = self.key if all(other.key == self.key for other in others) else ()
        return self._then(Node("merge", [self._node, *(other._node for other in others)], self.schema, key))

    def key_by(self, *columns: str) -> Self:
        """Makes these columns the key, and moves each row to the instance of its key. Null is a key like any other.

        Without columns, all rows form one group, which one instance processes.
        """
        key = column_names(columns)
        require_columns(self.schema, key)
        for each in key:
            if self.schema[each].is_nested() or self.schema[each] in (pl.Binary, pl.Duration):
                raise MisuseError(f"the key `{each}` cannot have the type {self.schema[each]}", hint="make it a string")
        # Get the node before the next name, because the first use of a table's node adds a repartition too.
        parent = self._node
        return self._then(Repartition(*self._next_repartition(), parent, key))

    def deduplicate(self, *columns: str, within: Duration | None) -> Stream:
        """Keeps only the first to arrive of the rows with the same key and the same values in `columns`.

        Args:
            within: how far the clock of the partition may move between two copies. A dropped copy extends the time, so
                copies at 0, 9 and 18 s give one row with "10s". None remembers all rows forever.
        """
        self._require_keyed_events("deduplicate")
        require_columns(self.schema, columns)
        within_ms = None if within is None else milliseconds("within", within, 1)
        return self._then(Deduplication(self._job._next_name("deduplicate"), self._node, columns, within_ms))

    def agg(self, **aggregates: Aggregate) -> Table:
        """Aggregates all rows of each key, as in `agg(total=streams.sum("price"))`.

        The result has one update for each key that a batch changes. If this stream has updates itself, only the
        current row of each of its results counts.
        """
        return cast(Table, self._aggregate(aggregates, None))

    def top(
        self,
        n: int,
        *,
        by: str | Sequence[str],
        descending: bool | Sequence[bool] = True,
        ties: bool = False,
        rank: str = "rank",
    ) -> Table:
        """Keeps the `n` rows of each key with the largest values. The result has an update for each rank that changes.

        Of rows with equal values, the earliest comes first. Nulls come last. If this stream has updates itself, only
        the current row of each of its results counts.

        Args:
            by: the column or the columns to order by.
            descending: False keeps the smallest values; a list has a direction for each column.
            ties: also keep the rows with the same values as row `n`.
            rank: the name of a new column that numbers the rows from 1, also equal ones. It is part of the record key.
        """
        return cast(Table, self._top(None, n, by=by, descending=descending, ties=ties, rank=rank))

    def window(
        self,
        size: Duration,
        *,
        every: Duration | None = None,
        time_zone: str = "UTC",
        offset: Duration = "0s",
        grace: Duration | None = None,
        emit: Literal["final", "updates"] = "final",
        late: str | None = None,
    ) -> Windows:
        """Groups the rows of each key in windows of event time, which include their start but not their end.

        Args:
            every: the time between two starts; default: `size`, for tumbling windows. Days start at midnight, and
                weeks on Monday.
            time_zone: a name like "Europe/Berlin". Windows that start more than an hour apart follow its clocks, so a
                day can have 23 or 25 hours.
            offset: moves all windows: "6h" for days from 6:00, or "-1d" for weeks from Sunday.
            grace: how long after its end a window still accepts rows, in the event time of their partition.
                Required if the stream has `time=`; otherwise "0s" by default, and a late row stops the job.
            emit: "final" gives one result when the window closes, "updates" one for each batch that changes it.
            late: a topic for rows that missed one or more of their windows. They are counted in any case.
        """
        if re.fullmatch(r"\d+ ?(M|mo|months?|q|y|years?)", str(size)):
            raise MisuseError(
                f"windows cannot be months or years, got {size!r}",
                hint='use `with_columns(month=pl.col("time").dt.truncate("1mo"))`, and add `month` to `key_by`',
            )
        size_ms = milliseconds("size", size, 1)
        every_ms = size_ms if every is None else milliseconds("every", every, -(-size_ms // COPIES_MAX))
        if every_ms > size_ms:
            raise MisuseError(f"`every` ({every}) exceeds `size` ({size}), so some rows would be in no window")
        _require_time_zone(time_zone)
        self._require_events("window")
        grace_ms, late_rows = _lateness("window", grace, 0, late, self._node)
        window = TimeWindow(
            size_ms,
            every_ms,
            _offset_ms(offset) % every_ms,
            label=f"window {size} every {every}" if every else f"window {size}",
            is_final=_is_final(emit),
            grace_ms=grace_ms,
            time_zone=time_zone,
            late=late_rows,
        )
        return Windows(self, window)

    def session(
        self,
        gap: Duration,
        *,
        grace: Duration | None = None,
        emit: Literal["final", "updates"] = "final",
        late: str | None = None,
    ) -> Windows:
        """Groups the rows of each key in sessions, which last from their first row until `gap` after their last.

        Args:
            gap: the longest pause in event time between two rows of one session, inclusive.
            grace: how far a row may be behind the newest one of its partition. Within this limit, the order of the
                rows does not matter. A session closes this long after its end. Required if the stream has `time=`;
                otherwise `gap` by default, and a late row stops the job.
            emit: "final" gives one result when the session closes. "updates" gives one for each batch that changes it,
                and deletes the result with its earlier bounds.
            late: a topic for the rows that are further behind. They are counted in any case.
        """
        self._require_events("session")
        gap_ms = milliseconds("gap", gap, 1)
        grace_ms, late_rows = _lateness("session", grace, gap_ms, late, self._node)
        window = SessionWindow(
            gap_ms, label=f"session {gap}", is_final=_is_final(emit), grace_ms=grace_ms, late=late_rows
        )
        return Windows(self, window)

    def per_window(self) -> Windows:
        """Groups the results of windows by their key and the window that they already have.

        `counts.key_by().per_window().top(3, by="n")` gives the three highest counts of each window. The new results are
        final if these are, and otherwise updates.
        """
        start = self.schema.get("window_start")
        if not self._node.is_windowed or not isinstance(start, pl.Datetime):
            raise MisuseError(
                "`per_window` needs the results of windows, with their column `window_start`",
                hint="use `window` or `session` for other rows",
            )
        time_zone = start.time_zone or "UTC"
        return Windows(self, SameWindow(label="per window", is_final=not self._node.updaters, time_zone=time_zone))

    def join(
        self,
        other: Stream,
        *,
        within: Duration | tuple[Duration, Duration] | None,
        how: Literal["inner", "left"] = "inner",
        grace: Duration | None = None,
        late: str | None = None,
        suffix: str = "_right",
    ) -> Stream:
        """Pairs each row with the rows of another stream that have the same key and are close in event time.

        A result has the event time of the row of this stream. A null key has no partner.

        Args:
            within: how much earlier or later the other row may be, inclusive; or a pair `(earlier, later)`. None
                is an inner join without a limit: all rows stay in the state, up to `state_bytes_max`, none is late, and
                a result has the later time of its two rows.
            how: "left" also returns rows without a partner, as soon as none can arrive any more.
            grace: how far a row may be behind the newest one of its partition. Required if a stream has `time=`;
                otherwise the longer of `within` by default, and a late row stops the job.
            late: a topic for the rows of both streams that are further behind. They are counted in any case.
            suffix: added to the names of columns of `other` that this stream has too.
        """
        if not isinstance(other, Stream) or isinstance(other, TopicTable):
            raise MisuseError("`join` expects a stream", hint="use `join_table` for a table")
        self._require_keyed_events("join")
        other._require_keyed_events("join")
        name = self._job._next_name("join")
        if within is None:
            if how != "inner":
                raise MisuseError(
                    f"a join without a time limit must be `inner`, because a partner can always arrive, got {how!r}",
                    hint="set `within`, or use `join_table`",
                )
            if grace is not None or late is not None:
                raise MisuseError("a join without a time limit has no late rows", hint="omit `grace` and `late`")
            return self._then(UnlimitedJoin(name, self._node, other._node, suffix))
        earlier, later = within if isinstance(within, tuple) else (within, within)
        within_ms = milliseconds("within", earlier), milliseconds("within", later)
        grace_ms, late_rows = _lateness("join", grace, max(within_ms), late, self._node, other._node)
        node = WindowJoin(
            name,
            self._node,
            other._node,
            how=how,
            suffix=suffix,
            within_ms=within_ms,
            grace_ms=grace_ms,
            late=late_rows,
        )
        return self._then(node)

    def join_table(
        self,
        table: Table,
        *,
        on: str | Sequence[str] | None = None,
        how: Literal["inner", "left"] = "inner",
        suffix: str = "_right",
    ) -> Self:
        """Adds the columns of the table's current row to each event. The table is read to its end before each batch.

        Each instance holds the whole table, so its partitions need not match the stream's.

        Args:
            on: the columns of this stream that hold the table's key, in its order; default: those with the same names.
            how: "left" also keeps the rows that the table has no row for.
            suffix: added to the names of columns of the table that this stream has too.
        """
        if not isinstance(table, TopicTable):
            raise MisuseError(
                "a stream can only look up rows in the result of `job.table`",
                hint="filter and select after the join, or write the table to a topic and read that with `job.table`"
                if isinstance(table, Table)
                else "use `join` for a stream",
            )
        columns = column_names(on) or table.key
        require_columns(self.schema, columns)
        node = Lookup(self._node, table._source, columns, how, suffix)
        if table._job is self._job and table._source not in self._job._nodes:
            self._job._add(table._source)
        return self._then(node)

    def to(
        self,
        topic: str,
        *,
        key: str | Sequence[str] | None = None,
        timestamp: str | None = None,
        value_format: Literal["json", "avro"] = "json",
        schema_registry: str | Mapping[str, Any] | None = None,
        keep_headers: bool = True,
    ) -> None:
        """Writes each row as a record. A missing topic is created with the partitions and replicas of the input.

        Each call adds an output. The job warns if it already writes rows of the same input to this topic. When an
        update deletes a result, its key gets a tombstone. A new topic for a table without windows is compacted.

        Args:
            key: one column, written as text, or several, written as JSON; default: the key that the row has. For the
                result of a window, that is a JSON object with its key columns, `window_start` and `window_end`.
                `top` adds the rank.
            timestamp: the column with the record's timestamp; default: now, because retention deletes by this time.
            value_format: "json" names the types of decimals, bytes and null fields in the header `headwater.types`.
                "avro" uses or registers a schema under the subject `TOPIC-value`, as `send_arrow` does. If the
                registry rejects it, the job stops with a `MisuseError`.
            schema_registry: for Avro, as in `scan`; default: the registry of the cluster.
            keep_headers: give a row the headers of its input record, except those that describe the old encoding.
                The results of `agg`, `top`, `join` and a join of tables have no such record.
        """
        names = column_names(key)
        require_columns(self.schema, [*names, timestamp] if timestamp else names)
        if (topic, names) in self._outputs:
            raise MisuseError(f"this stream would write each row to `{topic}` twice", hint="call `to` only once")
        if timestamp and self.schema[timestamp] not in (pl.Datetime, pl.Int64):
            raise MisuseError(
                f"the timestamp `{timestamp}` has the type {self.schema[timestamp]}", hint="cast it to `Datetime`"
            )
        if any(isinstance(node, Repartition) for node in self._node.updaters):
            raise MisuseError(
                "after `key_by`, the updates of one result could be written out of order",
                hint="call `to` before `key_by`, or after the next `agg` or `top`",
            )
        encoding = _encoding(value_format, schema_registry)
        if any(
            isinstance(node, Sink) and node.topic == topic and node.encoding != encoding for node in self._job._nodes
        ):
            raise MisuseError(f"the job already writes `{topic}` with another format or registry")
        parent = self._node
        if needs_repartition(parent, names):
            parent = OutputRepartition(*self._next_repartition(), parent, names)
            self._job._add(parent)
        sink = Sink(
            self._job._next_name("output"),
            parent,
            topic,
            key=names,
            timestamp=timestamp,
            encoding=encoding,
            keep_headers=keep_headers,
        )
        self._job._add(sink)
        warn_of_second_output(self._job.name, sink, self._job._nodes)
        warn_of_key_without_window(self._job.name, sink, names)
        warn_of_key_without_rank(self._job.name, sink, names)
        self._outputs.append((topic, names))

    def state(self) -> pl.DataFrame:
        """Returns the committed state of all instances, which it reads from the changelog. The job need not run.

        That is the current results of `agg` or `top` (with windows: of the open ones), the rows of both sides that a
        `join` keeps, the rows of joined tables, or the rows that `deduplicate` remembers.
        Each partition is shown as of one commit.
        """
        node = self._node
        settings = self._job._settings
        if not node.stores or isinstance(node, Repartition):
            raise MisuseError(
                "only the results of `agg`, `top`, `join`, `deduplicate` and a join of tables have a state"
            )
        with settings.clients.admin() as admin:
            if settings.changelog not in admin.list_topics():
                return node.state({name: Store(schema) for name, schema in node.stores.items()})
            plan = make_plan(admin, self._job._nodes)
            waits = settings.waits()
            with closing(Restoration(admin, settings, plan, range(plan.count))) as restoration:
                while not restoration.poll(waits.note):
                    pass
            if restoration.may_lack_rows():
                log.warning(
                    "job %s: this state may lack rows that the job has replaced while it was read; stop the job to get "
                    "all of them",
                    settings.name,
                )
        states = (node.state(task.stores) for task in restoration.tasks.values())
        return pl.concat(states).sort(self.key, maintain_order=True) if self.key else pl.concat(states)

    def test(
        self, data: pl.DataFrame | Mapping[str, pl.DataFrame], *, close_windows: bool = True, current: bool = False
    ) -> pl.DataFrame:
        """Returns the rows of this stream for some input. Needs no broker, and starts with an empty state.

        Args:
            data: the rows of the input topic in their order, or a DataFrame for each topic. The column `__timestamp`
                stands for the record's timestamp, `__tombstone` marks tombstones, and `__op` is the operation of a
                database change.
            close_windows: also return the results of the windows that are open at the end.
            current: omit the updates that were replaced or deleted, which leaves the rows of an upserted table.
        """
        return _testing.run(self._node, self._job._settings, data, close_windows=close_windows, current=current)

    @property
    def _is_from_table(self) -> bool:
        return any(isinstance(node, TableRows) for node in self._node.lineage())

    def _then(self, node: Node) -> Self:
        # Only `merge`, `agg` and `top` can turn a stream into a table, which is a stream too.
        kind = Table if node.updaters else Stream
        return cast(Self, kind(self._job, node))

    def _transform(
        self, label: str, function: BatchFunction, computed: Sequence[str] | None = None, *, code: Sequence[object]
    ) -> Self:
        """Adds a function that either keeps all rows and changes the `computed` columns, or may drop rows."""
        # Flatten lists, because their text has the `repr` of each expression, whose address changes with each run.
        text = ", ".join(str(part) for part in _flattened(code))
        return self._then(Transform(label, self._node, function, computed or (), text, drops_rows=computed is None))

    def _next_repartition(self) -> tuple[str, str]:
        """Returns the name and the topic of a new repartition."""
        name = self._job._next_name("repartition")
        return name, f"{self._job.name}-{name}"

    def _computed(self, columns: Sequence[_Columns], named: Mapping[str, pl.Expr | str]) -> list[str]:
        """Checks expressions, and returns the names of those that do more than select a column."""
        flat = _flattened(columns)
        if not all(isinstance(each, str | pl.Expr) for each in flat):
            raise MisuseError("expected names of columns, Polars expressions, or lists of them")
        computed = [each for each in flat if isinstance(each, pl.Expr) and not each.meta.is_column_selection()]
        require_row_wise(self.schema, [*computed, *named.values()])
        return pl.DataFrame(schema=self.schema).select(*computed, **named).columns

    def _aggregate(self, aggregates: Mapping[str, Aggregate], window: Window | None) -> Stream:
        kind = self._grouping("agg", window)
        if not aggregates:
            raise MisuseError("`agg` needs at least one aggregate, such as `count=streams.count()`")
        conditions = {}
        for name, each in aggregates.items():
            if not isinstance(each, Aggregate):
                raise MisuseError(f'`{name}` expects an aggregate like `streams.sum("column")`, got `{each}`')
            if each.function in ("first", "last") and self._node.updaters and not self._node.is_windowed:
                raise MisuseError(
                    f"`{each}` needs event times, which the rows of a table do not have",
                    hint="use `min_by` or `max_by` with a time column, or `min` if any value will do",
                )
            if each.condition is not None:
                if self._node.empty.select(each.condition).dtypes != [pl.Boolean]:
                    raise MisuseError(f"the filter of `{name}` must be true or false, got `{each.condition}`")
                conditions[condition_column(name)] = each.condition
        summary = Aggregates(aggregates, self.schema, has_fixed_groups=kind is Aggregation)
        if kind is Reaggregation and all(is_subtractable(each, self.schema) for each in aggregates.values()):
            kind = Subtraction
        parent = self.with_columns(**conditions) if conditions else self
        return self._then(kind(self._job._next_name("agg"), parent._node, summary, window))

    def _top(
        self,
        window: Window | None,
        n: int,
        *,
        by: str | Sequence[str],
        descending: bool | Sequence[bool],
        ties: bool,
        rank: str,
    ) -> Stream:
        kind = self._grouping("top", window)
        names = column_names(by)
        require_sortable(self.schema, names)
        if not isinstance(n, int) or n < 1:
            raise MisuseError(f"`top` expects a number of rows of at least 1, got {n!r}")
        directions = [descending] * len(names) if isinstance(descending, bool) else descending
        if not names or len(directions) != len(names):
            raise MisuseError("`by` needs at least one column, and `descending` one value or one for each column")
        if rank in self.schema:
            raise MisuseError(f"the stream already has a column `{rank}`", hint="pass another name as `rank`")
        group = [*self.key, *BOUNDS] if isinstance(window, SameWindow) else self.key
        shown = [name for name in self.schema if name not in group]
        summary = Top(n, dict(zip(names, directions, strict=True)), shown, ties=ties, rank=rank)
        return self._then(kind(self._job._next_name("top"), self._node, summary, window))

    def _grouping(self, method: str, window: Window | None) -> type[Grouping]:
        """Checks the key, and returns the operator for these rows and windows."""
        if not self.key and not self._node.is_gathered:
            raise MisuseError(
                f"`{method}` needs a stream with a key", hint="call `key_by` first, without columns to group all rows"
            )
        if window and not isinstance(window, SameWindow) and (twice := BOUNDS.keys() & self.key):
            raise MisuseError(f"the result would have two columns `{min(twice)}`", hint="use `per_window`")
        if self._node.updaters:
            return Reaggregation
        return Sessions if isinstance(window, SessionWindow) else Aggregation

    def _require_events(self, method: str) -> None:
        if self._is_from_table:
            raise MisuseError(
                f"`{method}` needs events, but the rows of a table can change at any time",
                hint='to group them by time, use `with_columns(day=pl.col("time").dt.date())` and `key_by("day")`'
                if method in ("window", "session")
                else "read the topic with `job.stream`, or look up its rows with `join_table`",
            )
        if self._node.updaters:
            raise MisuseError(
                f"`{method}` cannot follow an aggregation that emits updates, because it would take each for a new "
                "event",
                hint='use a window with `emit="final"`, or start from the original stream',
            )

    def _require_keyed_events(self, method: str) -> None:
        self._require_events(method)
        if not self.key:
            raise MisuseError(f"`{method}` needs a stream with a key", hint="call `key_by` with a column first")


def _flattened(items: Sequence[Any]) -> list[Any]:
    """Replaces each list or tuple with its elements."""
    flat: list[Any] = []
    for item in items:
        if isinstance(item, list | tuple):
            flat += item
        else:
            flat.append(item)
    return flat


def _is_final(emit: str) -> bool:
    if emit not in ("final", "updates"):
        raise MisuseError(f"`emit` expects `final` or `updates`, got {emit!r}")
    return emit == "final"


def _lateness(
    method: str, grace: Duration | None, default_ms: int, late: str | None, *inputs: Node
) -> tuple[int, LateRows]:
    """Reads `grace` and `late`. Only the user knows how far the times in the values can be out of order."""
    if grace is not None:
        return milliseconds("grace", grace), LateRows(late)
    default = f"{default_ms}ms" if default_ms % 1000 else f"{default_ms // 1000}s"
    if any(node.needs_grace for node in inputs):
        raise MisuseError(
            f"`{method}` needs a `grace` for a stream with `time=`, because it leaves out rows that arrive too late",
            hint=f'say how late a record can be, as in `grace="5m"`; a job that has run without it continues with '
            f'`grace="{default}"`',
        )
    return default_ms, LateRows(late, None if late else default)


def _offset_ms(offset: Duration) -> int:
    """Reads a duration that may be negative."""
    value = offset.total_seconds() if isinstance(offset, timedelta) else offset
    if str(value).startswith("-"):
        return -milliseconds("offset", value[1:] if isinstance(value, str) else -value)
    return milliseconds("offset", value)


def _require_time_zone(name: str) -> None:
    if not isinstance(name, str):
        raise MisuseError(f'`time_zone` expects a name like "Europe/Berlin", got {name!r}')
    with suppress(pl.exceptions.PolarsError):
        if name:
            pl.Series([0], dtype=pl.Datetime("ms")).dt.replace_time_zone(name)
            return
    raise MisuseError(f"unknown time zone {name!r}", hint='use a name like "Europe/Berlin", or `offset`')


def _encoding(value_format: str, schema_registry: object) -> dict[str, Any]:
    """Returns the arguments for `send_arrow`."""
    if value_format == "avro":
        return {"value_format": value_format, "schema_registry": schema_registry}
    if value_format != "json":
        raise MisuseError(f"`value_format` expects `json` or `avro`, got {value_format!r}")
    if schema_registry is not None:
        raise MisuseError("JSON output does not use `schema_registry`", hint='pass `value_format="avro"`')
    return {}


class Windows:
    """The windows of a stream, from `Stream.window`, `Stream.session` or `Stream.per_window`."""

    def __init__(self, stream: Stream, window: Window) -> None:
        self._stream = stream
        self._window = window

    def agg(self, **aggregates: Aggregate) -> Stream:
        """Returns the key, `window_start`, `window_end` and the aggregates. With `emit="updates"`, this is a `Table`.

        The event time of a result is the last millisecond of its window.
        """
        return self._stream._aggregate(aggregates, self._window)

    def top(
        self,
        n: int,
        *,
        by: str | Sequence[str],
        descending: bool | Sequence[bool] = True,
        ties: bool = False,
        rank: str = "rank",
    ) -> Stream:
        """Returns the top rows of each key and window, with `window_start` and `window_end`. See `Stream.top`."""
        return self._stream._top(self._window, n, by=by, descending=descending, ties=ties, rank=rank)


class Table(Stream):
    """Rows that change: the latest value of each key of a topic, or results that are updated, such as those of `agg`.

    A table has the methods of a `Stream`, except those that need events: `window`, `session`, `deduplicate` and `join`.
    Their results are tables that follow it. A new version of a row replaces the old one, also in another group, and a
    deletion removes it. No change is late.
    """

    def join_table(
        self,
        table: Table,
        *,
        on: str | Sequence[str] | None = None,
        how: Literal["inner", "left"] = "inner",
        suffix: str = "_right",
    ) -> Self:
        """Adds the columns of the rows of another table, and corrects the result whenever either table changes.

        This is a join by key or by a foreign key, as in Kafka Streams (KIP-213). The result has the key of this table.
        Once the job has caught up, it does not depend on the order in which the changes arrived. Both tables are part
        of the job's state.

        Args:
            table: any table with a key, such as the result of `job.table`, `agg` or another join.
            on: the columns of this table that hold the other one's key, in its order; default: those with the same
                names. A null has no partner.
            how: "left" also keeps the rows without a partner.
            suffix: added to the names of columns of `table` that this table has too.
        """
        if not isinstance(table, Table):
            raise MisuseError("`join_table` expects a table", hint="aggregate the stream, or read it with `job.table`")
        if table._job is not self._job:
            raise MisuseError("cannot combine streams of different jobs")
        if not table.key:
            raise MisuseError("the other table has no key", hint="keep its key columns, or choose some with `key_by`")
        columns = column_names(on) or table.key
        require_columns(self.schema, columns)
        check_join(self._node, table._node, columns, how, suffix)
        left = self._node
        right = table._partitioned()._node
        name = self._job._next_name("table-join")
        if columns == self.key and _is_partitioned(left):
            return self._then(TableJoin(name, left, right, on=columns, how=how, suffix=suffix))
        subscriptions = self._then(Subscriptions(name, left, columns, right.key)).key_by(*right.key)
        found = self._then(
            TableJoin(f"{name}-remote", subscriptions._node, right, on=right.key, how=how, suffix=suffix)
        )
        responses = self._then(Responses(*self._next_repartition(), found._node))
        return self._then(TableJoin(name, left, responses._node, on=columns, how=how, suffix=suffix, is_remote=True))

    def join(self, *_: Any, **__: Any) -> NoReturn:
        """Raises a `MisuseError`, because `join` pairs events. Use `join_table`."""
        raise MisuseError(
            "`join` needs events, but the rows of a table can change at any time",
            hint="join two tables with `table.join_table(other, on=...)`, or a stream with `stream.join_table(table)`",
        )

    def _partitioned(self) -> Table:
        return self if _is_partitioned(self._node) else self.key_by(*self.key)


def _is_partitioned(node: Node) -> bool:
    """Returns whether the job itself has put each key in its task."""
    return all(isinstance(each, Repartition) for each in node.inputs())


class TopicTable(Table):
    """The result of `Job.table`. A table that is only used for lookups needs no nodes for its updates."""

    def __init__(self, job: Job, source: TableSource) -> None:
        self._job = job
        self._settings = job._settings
        self._source = source
        self._outputs = []

    @property
    def schema(self) -> pl.Schema:
        return pl.Schema(self._source.schema)

    @property
    def key(self) -> tuple[str, ...]:
        return self._source.key

    @cached_property
    def _node(self) -> Node:  # type: ignore[override]
        source = ChangeSource(self._source)
        moved = ChangeRepartition(*self._next_repartition(), source, source.key)
        rows = TableRows(self._job._next_name("table-rows"), moved, source)
        for node in (source, moved, rows):
            self._job._add(node)
        return rows

    def state(self) -> pl.DataFrame:
        """Reads the topic, and returns its current rows in the order of their keys."""
        output = Output(self._settings.dead_letters)
        waits = self._settings.waits()
        with self._settings.clients.admin() as admin:
            reader = TableReader(self._settings, self._source, admin)
            with reader.consumer:
                for obstacle in reader.load(admin, output):
                    waits.note(obstacle)
        if output.counts["dead_letters"]:
            output.warnings.add(f"skipped bad records of `{self._source.topic}`: {output.counts['dead_letters']:,}")
        for warning in sorted(output.warnings):
            log.warning("job %s: %s", self._settings.name, warning)
        return reader.store.rows()[self._source.schema.names()].sort(self._source.key)
