"""Joins two tables, so that a change on either side corrects the results.

If both are partitioned by the joined columns, one `TableJoin` is enough. Otherwise each task subscribes to the rows
that its foreign keys name, as in Kafka Streams (KIP-213):

    left ─► Subscriptions ─► Repartition ─► TableJoin with right ─► Responses ─► TableJoin with left

Rows of the left table never leave their task, so their updates stay in order, and a result keeps their key. A task
subscribes once for each distinct foreign key, however many of its rows have it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Literal

import polars as pl

from headwater.streams._operators.inputs import Repartition
from headwater.streams._operators.joins import StatefulJoin
from headwater.streams._operators.node import Node, Step
from headwater.streams._operators.rows import END, HIDDEN, KEY, RESULT, START, identity
from headwater.streams._operators.store import BUCKET, ID, UNTIL, Store, with_new_ids

# The task that has subscribed.
TASK = "__task of join"
# The joined columns of a row as one text; null if one of them is null.
_LINK = "@@link"
_CHANGE = "@@change"
_COUNT = "@@count"
_FOREVER = pl.lit(END + 1).alias(UNTIL)


def _link(schema: pl.Schema, columns: Sequence[str]) -> pl.Expr:
    return pl.when(pl.all_horizontal(pl.col(columns).is_not_null())).then(identity(schema, columns)).alias(_LINK)


def _left_store(join: str) -> str:
    return f"{join}-left"


class TableJoin(StatefulJoin):
    """Keeps the current rows of both sides. The results of one left row and one foreign key are replaced together.

    With `is_remote`, the right side has the responses to subscriptions. A left row then has no result until its
    response arrives, because a missing partner is a response too.
    """

    _REMEDY = "give the right table a finer key"

    def __init__(
        self,
        name: str,
        left: Node,
        right: Node,
        *,
        on: Sequence[str],
        how: Literal["inner", "left"],
        suffix: str,
        is_remote: bool = False,
    ) -> None:
        self._right_on = [column for column in right.key if column != TASK]
        self._is_remote = is_remote
        super().__init__(left, right, on, how, suffix, right_on=self._right_on)
        self.name = name
        self.definition = f"{how} on {tuple(on)}"
        self.updaters = [self, *(node for node in left.updaters if isinstance(node, Repartition))]
        self.has_deletions = True
        self.result_key = left.result_key
        self.stores = {
            _left_store(name): self._lefts(left.empty).schema,
            f"{name}-right": self._rights(right.empty).schema,
        }

    def inputs(self) -> list[Node]:
        # Responses go to the task that has asked, however the left side is partitioned.
        return self.parents[0].inputs() if self._is_remote else super().inputs()

    def watermark(self, lowest: int) -> int:
        # A change of the right side can replace the result of any window.
        return START

    def process(self, step: Step, batches: Sequence[pl.DataFrame]) -> pl.DataFrame:
        has_rows = any(len(batch) for batch in batches)
        if not has_rows and not any(len(step.replaced_in(parent)) for parent in self.parents):
            return self.empty
        left_store, right_store = (step.stores[name] for name in self.stores)
        changed_links = self._update_rights(step, right_store, batches[1])
        old = left_store.get(step.replaced_in(self.parents[0])[RESULT])
        new = self._lefts(batches[0])
        left_store.replace(old, new[:0])
        affected = left_store.where(_LINK, changed_links)
        left_store.add(new)
        step.replaced[self] = pl.concat([old, affected]).select(self._result(), *self.key)
        return self._results(step, pl.concat([affected, new]), right_store)

    def state(self, stores: Mapping[str, Store]) -> pl.DataFrame:
        lefts, rights = (stores[name] for name in self.stores)
        return self._results(None, lefts.rows(), rights)[self.schema.names()]

    def _update_rights(self, step: Step, store: Store, rows: pl.DataFrame) -> pl.Series:
        """Stores the changes of the right side, and returns the links whose partners look different now."""
        right = self.parents[1]
        replaced = step.replaced_in(right, right.key)
        new = self._rights(rows)
        if replaced.is_empty() and new.is_empty():
            return new[BUCKET]
        links = replaced.select(_link(right.schema, self._right_on)).to_series().drop_nulls()
        old = store.find(links).join(replaced, on=RESULT, how="semi")
        store.replace(old, new)
        shown = [BUCKET, *(name for name in self.schema if name not in self.parents[0].schema)]
        signed = (
            side.select(BUCKET, identity(new.schema, shown).alias(ID), pl.lit(sign).alias(_CHANGE))
            for side, sign in ((old, -1), (new, 1))
        )
        return pl.concat(signed).group_by(BUCKET, ID).sum().filter(pl.col(_CHANGE) != 0)[BUCKET].unique()

    def _results(self, step: Step | None, lefts: pl.DataFrame, rights: Store) -> pl.DataFrame:
        lefts = lefts.with_columns(self._result(), pl.col(_LINK).alias(BUCKET))
        partners = rights.find(lefts[BUCKET].drop_nulls()).drop(ID, UNTIL, RESULT)
        if step:
            self._require_memory(step, lefts, partners)
        pairs = lefts.join(partners, on=BUCKET, how="inner" if self._is_remote else self._how, maintain_order="left")
        if self._is_remote and self._how == "left":
            pairs = pl.concat([pairs, lefts.filter(pl.col(BUCKET).is_null())], how="diagonal")
        return pairs[self.empty.columns]

    def _result(self) -> pl.Expr:
        return pl.concat_str(pl.lit(self.name), BUCKET, pl.col(_LINK).fill_null("")).alias(RESULT)

    def _lefts(self, rows: pl.DataFrame) -> pl.DataFrame:
        # A merged table can also have events, which nothing replaces.
        bucket = pl.col(RESULT).fill_null("").alias(BUCKET)
        rows = rows.with_columns(_link(self.parents[0].schema, self._on), bucket, _FOREVER).drop(RESULT)
        return with_new_ids(rows if self._how == "left" else rows.drop_nulls(_LINK))

    def _rights(self, rows: pl.DataFrame) -> pl.DataFrame:
        link = _link(self.parents[1].schema, self._right_on).alias(BUCKET)
        return with_new_ids(rows.select(*self._right_columns, RESULT, link, _FOREVER).drop_nulls(BUCKET))


class Subscriptions(Node):
    """The distinct foreign keys of one task, under the names of the right side's key.

    It runs before its join, so the store of that join still has the rows that the batch replaces.
    """

    def __init__(self, join: str, left: Node, on: Sequence[str], right_key: Sequence[str]) -> None:
        self._join = join
        self._on = on
        self._keys = [pl.col(ours).alias(theirs) for ours, theirs in zip(on, right_key, strict=True)]
        schema = pl.Schema({**left.empty.select(self._keys).schema, TASK: pl.Int32()})
        super().__init__("foreign keys", [left], schema, ())
        self.name = f"{join}-keys"
        self.definition = f"{tuple(on)}"
        self.updaters = [self]
        self.has_deletions = True
        self.is_windowed = False
        self.stores = {self.name: pl.Schema({_COUNT: pl.Int64(), ID: pl.String(), UNTIL: pl.Int64()})}

    def watermark(self, lowest: int) -> int:
        return START

    def process(self, step: Step, batches: Sequence[pl.DataFrame]) -> pl.DataFrame:
        left = self.parents[0]
        store = step.stores[self.name]
        old = step.stores[_left_store(self._join)].get(step.replaced_in(left)[RESULT])
        if old.is_empty() and batches[0].is_empty():
            return self.empty
        new = batches[0].select(*self._keys, _link(left.schema, self._on).alias(ID)).drop_nulls(ID)
        signed = [
            side.select(pl.col(link).alias(ID), pl.lit(sign, pl.Int64).alias(_COUNT))
            for side, link, sign in ((old, _LINK, -1), (new, ID, 1))
        ]
        terms = pl.concat(signed).drop_nulls(ID).group_by(ID).sum().filter(pl.col(_COUNT) != 0)
        before = store.find(terms[ID]).join(terms, on=ID, how="semi")
        after = pl.concat([terms, before[terms.columns]]).group_by(ID).sum().filter(pl.col(_COUNT) > 0)
        store.replace(before, after.with_columns(_FOREVER))
        result = (self.name + pl.col(ID)).alias(RESULT)
        step.replaced[self] = before.join(after, on=ID, how="anti").select(result)
        added = new.unique(ID).join(after.join(before, on=ID, how="anti"), on=ID, how="semi")
        absent = (pl.lit(None, dtype).alias(name) for name, dtype in HIDDEN.items() if name != RESULT)
        return added.with_columns(pl.lit(step.partition, pl.Int32).alias(TASK), result, *absent)[self.empty.columns]


class Responses(Repartition):
    """Sends each row to the task that has subscribed to it."""

    def __init__(self, name: str, topic: str, parent: Node) -> None:
        super().__init__(name, topic, parent, (*parent.key, TASK))
        self.label = "responses"

    def _new_record_key(self) -> pl.Expr:
        return pl.lit(None, pl.Binary).alias(KEY)

    def _split(self, rows: pl.DataFrame, count: int) -> dict[int, pl.DataFrame]:
        return {at: part for (at,), part in rows.partition_by(TASK, as_dict=True).items()}
