"""Writes the state of tasks to the job's compacted topic, and restores it. Each task has one partition.

A row of a store has the key `STORE/ID` and the value `{"STORE": row}`. The keys `definition` and `checkpoint` hold the
rest. Offsets are part of the checkpoint because those of a group expire, and the input would then be counted twice.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import asdict
from functools import partial

import polars as pl

from headwater._headwater import Admin
from headwater._runtime.topics import read_to_end
from headwater._runtime.waits import Obstacle
from headwater.errors import AuthorizationError
from headwater.streams._errors import RESET_HINT, StateError
from headwater.streams._operators.rows import storable
from headwater.streams._operators.store import BUCKET, ID
from headwater.streams._operators.task import Checkpoint, JobPlan, Task
from headwater.streams._runner.topics import SNAPSHOT_MS, Settings, describe_read, offsets


def _value_type(schema: pl.Schema) -> pl.Struct:
    return pl.Struct({name: dtype for name, dtype in schema.items() if name not in (ID, BUCKET)})


def changes(task: Task) -> Iterator[pl.DataFrame]:
    """Returns the records for what has changed since the last call."""
    partition = pl.lit(task.partition)
    notes = {} if task.has_stored_definition else {"definition": json.dumps(task.plan.definition)}
    notes["checkpoint"] = json.dumps(asdict(task.checkpoint))
    task.has_stored_definition = True
    values = [json.dumps({"note": note}) for note in notes.values()]
    yield pl.DataFrame({"key": list(notes), "value": values, "partition": task.partition})
    for name, store in task.stores.items():
        if changed := store.changes():
            added, expired = changed
            key = f"{name}/" + pl.col(ID)
            row = pl.struct(pl.exclude(ID, BUCKET)).cast(storable(_value_type(store.schema)))
            yield added.select(key=key, value=pl.struct(row.alias(name)), partition=partition)
            yield expired.to_frame().select(key=key, value=pl.lit(None, pl.Binary), partition=partition)


class Restoration:
    """Reads the state of tasks a batch at a time, so that the instance can take part in rebalances meanwhile."""

    def __init__(self, admin: Admin, settings: Settings, plan: JobPlan, partitions: Sequence[int]) -> None:
        self._admin = admin
        self._topic = settings.changelog
        self._plan = plan
        self.tasks = {partition: Task(plan, partition) for partition in partitions}
        stores = {name: storable(_value_type(schema)) for name, schema in plan.stores.items()}
        self._consumer = settings.consumer()
        self._consumer.assign((self._topic, partition) for partition in partitions)
        poll = partial(
            self._consumer.poll_arrow,
            columns=["__key", "__partition", "__offset", "__tombstone", "__fields"],
            value_format="json",
            envelope="none",
            value_schema=pl.Schema({"note": pl.String(), **stores}),
            bad_rows="column",
        )
        self._batches = read_to_end(admin, self._consumer, poll)
        self._started_at = time.monotonic()
        self._ends: dict[int, int] = {}

    def poll(self, note_wait: Callable[[Obstacle], None]) -> bool:
        """Applies a batch, and returns whether all tasks are complete."""
        found = next(self._batches, None)
        if found is None:
            return True
        batch, ends = found
        self._ends = dict(ends)
        note_wait("" if len(batch) else partial(describe_read, self._admin, self._topic, ends))
        if len(batch):
            records = pl.DataFrame(batch).cast({"__key": pl.String})
            for (partition,), part in records.partition_by("__partition", as_dict=True).items():
                self._apply(self.tasks[partition], part.filter(pl.col("__offset") < ends[partition]))
        return False

    def may_lack_rows(self) -> bool:
        """Returns whether a running job has replaced rows so long ago that compaction may have removed them unread."""
        if offsets(self._admin, self._topic, list(self._ends)) == self._ends:
            return False
        safe_ms = SNAPSHOT_MS
        with suppress(AuthorizationError):
            # A hosted cluster may have rejected our value.
            lag = self._admin.describe_topic_config(self._topic).get("min.compaction.lag.ms")
            safe_ms = min(safe_ms, int(lag.value or 0) if lag else 0)
        return time.monotonic() - self._started_at >= safe_ms / 1000

    def close(self) -> None:
        self._consumer.close()

    def _apply(self, task: Task, records: pl.DataFrame) -> None:
        notes = dict(records.select("__key", "note").drop_nulls().iter_rows())
        if "definition" in notes:
            self._plan.require_definition(json.loads(notes["definition"]))
            task.has_stored_definition = True
        if len(records) and (not task.has_stored_definition or records["__value_error"].is_not_null().any()):
            raise StateError(
                f"partition {task.partition} of `{self._topic}` is incomplete or has foreign records", hint=RESET_HINT
            )
        if "checkpoint" in notes:
            task.checkpoint = Checkpoint(**json.loads(notes["checkpoint"]))
        for name, store in task.stores.items():
            rows = records.filter(pl.col("__key").str.starts_with(f"{name}/")).select(
                pl.col("__key").str.strip_prefix(f"{name}/").alias(ID), pl.col(name).cast(_value_type(store.schema))
            )
            if BUCKET in store.schema:
                rows = rows.with_columns(pl.col(ID).str.replace("#[^#]*$", "").alias(BUCKET))
            store.replay(rows.unnest(name))
