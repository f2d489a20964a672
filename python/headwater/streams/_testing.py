"""Runs a graph on DataFrames instead of topics, with the same task that runs it in a cluster."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from itertools import zip_longest

import polars as pl

from headwater._sources.names import IS_TOMBSTONE, OPERATION, SOURCE_TIME, TRUNCATE, UPSERT
from headwater.errors import MisuseError
from headwater.streams._errors import log
from headwater.streams._operators.inputs import ACTION, TOMBSTONE, Source
from headwater.streams._operators.node import REASON, Node, Output
from headwater.streams._operators.order import REMOVALS
from headwater.streams._operators.rows import KEY, RESULT, TIME, record_key, require_columns
from headwater.streams._operators.store import Store
from headwater.streams._operators.tables import ChangeSource
from headwater.streams._operators.task import JobPlan, Task, deliver
from headwater.streams._runner.topics import Settings


def run(
    node: Node,
    settings: Settings,
    data: pl.DataFrame | Mapping[str, pl.DataFrame],
    *,
    close_windows: bool,
    current: bool,
) -> pl.DataFrame:
    """Implements `Stream.test`."""
    topics = [each.topic for each in node.lineage() if isinstance(each, Source)]
    frames = data if isinstance(data, Mapping) else {topics[0]: data}
    if missing := set(topics) - set(frames):
        raise MisuseError(f"no data for the topic `{min(missing)}`", hint="pass a dict with a DataFrame for each topic")
    plan = JobPlan(node.lineage(), dict.fromkeys(topics, 1))
    task = Task(plan, 0)
    results = [node.empty]
    tables = {table.name: Store(table.store_schema) for table in plan.tables}
    counts: Counter[str] = Counter()
    warnings: set[str] = set()

    def new_output() -> Output:
        return Output(settings.dead_letters, counts=counts, warnings=warnings)

    for table in plan.tables:
        table.apply(_records(table, frames, plan), tables[table.name], Store(REMOVALS), new_output(), 1)

    def step(records: dict[Node, pl.DataFrame]) -> None:
        output = new_output()
        done = task.step(records, tables, output, settings.state_bytes_max)
        if current:
            replaced = done.replaced_in(node)
            if len(replaced):
                results[:] = [pl.concat(results).join(replaced, on=RESULT, how="anti", maintain_order="left")]
        results.append(done.rows[node])
        if deliver(output, {0: task}, plan.repartitions):
            step({})

    slices = (_records(source, frames, plan).iter_slices(settings.batch_size) for source in plan.sources)
    for batches in zip_longest(*slices):
        step({source: batch for source, batch in zip(plan.sources, batches, strict=True) if batch is not None})
    if close_windows:
        task.close_windows()
        step({})
    if late := counts["late"]:
        warnings.add(f"late rows in the test data: {late}; to include them, sort the data by time or raise `grace`")
    if bad := counts["dead_letters"]:
        warnings.add(f"bad records in the test data: {bad}; a run would send them to `{settings.dead_letters}`")
    for warning in sorted(warnings):
        log.warning("%s", warning)
    return pl.concat(results)[node.schema.names()]


def _records(source: Source, frames: Mapping[str, pl.DataFrame], plan: JobPlan) -> pl.DataFrame:
    rows = pl.DataFrame(frames[source.topic])
    needs_timestamp = source in plan.peers and not (source.time_name or isinstance(source, ChangeSource))
    require_columns(rows.schema, [*source.key, *source.fields])
    if needs_timestamp:
        require_columns(rows.schema, ["__timestamp"])
    default_timestamp = None if source.time_name else 0
    timestamp = pl.col("__timestamp") if "__timestamp" in rows else pl.lit(default_timestamp, pl.Int64)
    if source.has_changes and OPERATION not in rows:
        rows = rows.with_columns(pl.lit("c").alias(OPERATION))
    if source.has_changes and SOURCE_TIME not in rows:
        rows = rows.with_columns(pl.lit(None).alias(SOURCE_TIME))
    is_tombstone = pl.col("__tombstone").fill_null(False) if "__tombstone" in rows else pl.lit(False)
    return rows.select(
        *(pl.col(name).cast(source.fields.get(name, pl.String)) for name in source.decoded_columns),
        record_key(rows.schema, source.key) if source.key else pl.lit(None, pl.Binary).alias(KEY),
        timestamp.alias(TIME),
        pl.lit(0, pl.Int32).alias("@@partition"),
        pl.int_range(pl.len()).alias("@@offset"),
        pl.lit(None, pl.String).alias(REASON),
        is_tombstone.alias(TOMBSTONE),
        pl.when(is_tombstone).then(pl.lit(IS_TOMBSTONE)).otherwise(_action(source, rows)).alias(ACTION),
    )


def _action(source: Source, rows: pl.DataFrame) -> pl.Expr:
    """Stands in for the decoder, because test data has no encoded values."""
    if not source.has_changes:
        return pl.lit(UPSERT)
    actions = dict.fromkeys("rcu", UPSERT) | {"d": "delete", "t": TRUNCATE}
    action = pl.col(OPERATION).cast(pl.String).fill_null("u").replace_strict(actions, default=None)
    is_deleted = pl.col("__deleted").cast(pl.String) == "true" if "__deleted" in rows else pl.lit(False)
    return pl.when(is_deleted).then(pl.lit("delete")).otherwise(action)
