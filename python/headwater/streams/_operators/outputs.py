"""The output to a topic.

Readers of a table keep one row for each record key. If two results can get the same key, they must meet in one task.
Otherwise no task would notice, and the tombstone of a result that gives up its key could follow the record of the one
that takes it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import polars as pl

from headwater.streams._operators.headers import still_true
from headwater.streams._operators.inputs import Repartition, Source
from headwater.streams._operators.joins import StatefulJoin
from headwater.streams._operators.node import Node, Step
from headwater.streams._operators.rows import HIDDEN, KEY, ORIGIN, RESULT, partitions_of, record_key
from headwater.streams._operators.store import BUCKET, with_new_ids
from headwater.streams._operators.type_header import type_header
from headwater.streams._operators.updates import FINAL_AT, destinations, exchange_destinations
from headwater.streams._operators.windows import BOUNDS

_PARTITION = "@@to"
_PLACE = [KEY, _PARTITION]
_NO_PARTITION = pl.lit(None, pl.Int32).alias(_PARTITION)


def lacks_window(results: Node, key: Sequence[str]) -> bool:
    """Returns whether the user's key is the same for all windows of a group."""
    return bool(results.is_windowed and key) and set(key) <= set(results.key) - set(BOUNDS)


def _may_share_keys(results: Node, key: Sequence[str]) -> bool:
    """Returns whether two results may get the same record key. A key that lacks the window has its own warning."""
    if not results.updaters or lacks_window(results, key):
        return False
    if not key:
        return len(results.updaters) > 1
    return not (results.result_key and set(results.result_key) <= set(key))


def needs_repartition(results: Node, key: Sequence[str]) -> bool:
    """Returns whether results of different tasks may get the same record key."""
    names_task = len(results.updaters) == 1 and results.key and set(results.key) <= set(key)
    return _may_share_keys(results, key) and not (results.is_gathered or names_task)


def _record_key(results: Node, key: Sequence[str]) -> pl.Expr:
    return record_key(results.schema, key, is_result=bool(results.updaters)) if key else pl.col(KEY)


def _encodes_keys(node: Node) -> bool:
    """Returns whether a node gives single rows other bytes as their record key."""
    decodes_keys = isinstance(node, Source) and bool(node.decoding.get("key_format"))
    return node.is_single and (decodes_keys or isinstance(node, Repartition))


class OutputRepartition(Repartition):
    """Moves results to the task of the record key that they will have."""

    def __init__(self, name: str, topic: str, results: Node, key: Sequence[str]) -> None:
        super().__init__(name, topic, results, (KEY,))
        self.label = "by record key"
        self._record_key = _record_key(results, key)

    def parts(self, step: Step, rows: pl.DataFrame, count: int) -> dict[int, pl.DataFrame]:
        return super().parts(step, rows.with_columns(self._record_key), count)


class Sink(Node):
    """Writes rows to a topic.

    Results of windows are partitioned without their window. Otherwise the results of all tasks would mix in each
    partition, out of order, and be late for a job that reads them.

    If an update can delete a result or change its record key, the sink remembers the keys, and writes tombstones. If
    results can share a key, it remembers their rows, and writes another one again when one of them gives up the key.

    Attributes:
        results: the node whose rows it writes. An `OutputRepartition` can lie in between.
        keeps_headers: whether rows get the headers of their records.
    """

    def __init__(
        self,
        name: str,
        parent: Node,
        topic: str,
        *,
        key: Sequence[str],
        timestamp: str | None,
        encoding: Mapping[str, Any],
        keep_headers: bool,
    ) -> None:
        results = parent.parents[0] if isinstance(parent, OutputRepartition) else parent
        self.results = results
        super().__init__(topic, [parent], results.schema, results.key)
        self.topic = topic
        self.topics = [topic]
        self.encoding = encoding
        self._record_key = _record_key(results, key)
        self._has_own_key = bool(key)
        lineage = parent.lineage()
        # The result of a join has the origin of a record too, but whether that is in the same step depends on timing.
        has_join = any(isinstance(node, StatefulJoin) for node in lineage)
        self.keeps_headers = keep_headers and self.is_single and not has_join
        self._has_same_key = not key and not any(map(_encodes_keys, lineage))
        self._columns = {"timestamp": pl.col(timestamp)} if timestamp else {}
        self._may_share_keys = _may_share_keys(results, key)
        can_change_key = not set(key) <= {*results.key, *results.result_key}
        placed = self.empty.with_columns(_NO_PARTITION)
        if self._may_share_keys:
            self.name = name
            self.definition = f"the rows in `{topic}`, for equal keys"
            self.stores = {name: _stored(placed).schema}
        elif self.updaters and (self.has_deletions or can_change_key):
            self.name = name
            self.definition = f"the keys in `{topic}`, for tombstones"
            self.stores = {name: destinations(placed, _PLACE).schema}

    def process(self, step: Step, batches: Sequence[pl.DataFrame]) -> pl.DataFrame:
        rows = batches[0].with_columns(self._record_key)
        columns = dict(self._columns)
        partition = _NO_PARTITION
        if self.is_windowed and not self._has_own_key:
            count = step.partition_counts[self]
            chosen = partitions_of(rows, self.key, count) if self.key and len(rows) else step.partition % count
            columns["partition"] = pl.col(_PARTITION)
            partition = pl.lit(chosen, pl.Int32).alias(_PARTITION)
        rows = rows.with_columns(partition)
        if self._may_share_keys:
            old, rows = self._exchange_rows(step, rows)
            self._write_tombstones(step, rows, old)
        elif self.stores:
            self._write_tombstones(step, rows, exchange_destinations(step, self, rows, _PLACE))
            self._check_keys(step, rows.drop_nulls(RESULT))
        if len(rows):
            if headers := self._headers(step, rows):
                columns["headers"] = pl.concat_list(headers)
            step.output.write(self.topic, rows, value=pl.struct(pl.exclude(*HIDDEN, _PARTITION)), **columns)
            step.output.counts["written"] += len(rows)
        return self.empty

    def _headers(self, step: Step, rows: pl.DataFrame) -> list[pl.Expr]:
        """Returns lists of headers: those of the input, and our own."""
        # Only Avro has an `encoding`, and its schema has the types.
        is_json = not self.encoding
        lists = []
        if self.keeps_headers and (kept := step.headers.of(rows)) is not None:
            lists.append(still_true(kept, is_json=is_json, has_same_key=self._has_same_key))
        if is_json and (types := type_header(rows, self.schema)) is not None:
            lists.append(types)
        return lists

    def _exchange_rows(self, step: Step, rows: pl.DataFrame) -> tuple[pl.DataFrame, pl.DataFrame]:
        """Stores new rows. Returns those that they replace, and all that must be written."""
        store = step.stores[self.name]
        replaced = step.replaced_in(self.parents[0])[RESULT]
        old = store.get(replaced)
        new = _stored(rows)
        store.replace(old, new)
        vacated = old.join(rows, on=_PLACE, how="anti", nulls_equal=True)
        # A result that keeps its key was checked when it got it.
        taken = new.join(old, on=[BUCKET, KEY], how="anti")
        holders = store.where(KEY, pl.concat([vacated[KEY], taken[KEY]]))
        store.expire(step.watermark)
        self._check_keys(step, new, holders)
        heirs = holders.join(vacated, on=_PLACE, how="semi", nulls_equal=True).rename({BUCKET: RESULT})
        return old, pl.concat([heirs[rows.columns], rows])

    def _check_keys(self, step: Step, *groups: pl.DataFrame) -> None:
        """Warns if two current rows have the same record key, because readers would keep only one."""
        if any(rows[KEY].is_duplicated().any() for rows in groups):
            step.output.warnings.add(
                f"several rows have the same key in `{self.topic}`, so compaction and readers of its current state "
                "keep only one of them; name the columns that tell them apart with `to(..., key=[...])`"
            )

    def _write_tombstones(self, step: Step, rows: pl.DataFrame, old: pl.DataFrame) -> None:
        gone = old[_PLACE].join(rows, on=_PLACE, how="anti", nulls_equal=True).unique()
        if len(gone):
            gone = gone.with_columns(pl.lit(None, HIDDEN[name]).alias(name) for name in ORIGIN)
            step.output.write(self.topic, gone, value=pl.lit(None, pl.Binary), partition=pl.col(_PARTITION))
            step.output.counts["written"] += len(gone)


def _stored(rows: pl.DataFrame) -> pl.DataFrame:
    return with_new_ids(rows.drop_nulls(RESULT).rename({RESULT: BUCKET}).with_columns(FINAL_AT))
