"""Joins of a stream with a table, and of two streams with or without a time limit. See also `table_joins.py`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

import polars as pl

from headwater.errors import MisuseError
from headwater.streams._operators.node import LateRows, Node, Step
from headwater.streams._operators.rows import CLOCK, CLOCK_OFFSET, END, KEY, ORIGIN, TIME, identity
from headwater.streams._operators.store import BUCKET, ID, UNTIL, Store, with_new_ids

_UNMATCHED = "@@unmatched"
_RIGHT_TIME = "@@right time"
_ROW = "@@row"
_NUMBER = "@@number of bucket"
_JOINED_KEY = "@@joined key"
_RIGHT_KEY = "@@right key"
_RIGHT_CLOCK = {name: f"{name} of right" for name in (CLOCK, CLOCK_OFFSET, *ORIGIN)}
_CELL_BYTES = 8


def _can_match(left: pl.DataType, right: pl.DataType) -> bool:
    return left == right or (left.is_integer() and right.is_integer())


def check_join(
    left: Node, right: Node, on: Sequence[str], how: str, suffix: str, *, right_on: Sequence[str] | None = None
) -> list[pl.Expr]:
    """Returns the columns that `right` adds. `right_on` is the joined part of its key; default: all of it."""
    if how not in ("inner", "left"):
        raise MisuseError(f"`how` expects `inner` or `left`, got {how!r}")
    right_on = right_on or right.key
    ours = [left.schema[name] for name in on]
    theirs = [right.schema[name] for name in right_on]
    if len(ours) != len(theirs) or not all(map(_can_match, ours, theirs)):
        raise MisuseError(
            f"cannot join {list(on)} of the types {ours} with {list(right_on)} of the types {theirs}",
            hint="give the keys the same types in the schemas, or cast one with `with_columns`",
        )
    added = {name: name + suffix if name in left.schema else name for name in right.schema if name not in right.key}
    if twice := [name for name in added.values() if name in left.schema]:
        raise MisuseError(f"the join would have two columns `{twice[0]}`", hint="pass another `suffix`")
    return [pl.col(name).alias(renamed) for name, renamed in added.items()]


class _Join(Node):
    def __init__(
        self,
        left: Node,
        right: Node,
        on: Sequence[str],
        how: Literal["inner", "left"],
        suffix: str,
        *,
        right_on: Sequence[str] | None = None,
    ) -> None:
        self._on = on
        self._how = how
        self._right_columns = check_join(left, right, on, how, suffix, right_on=right_on)
        added = right.empty.select(self._right_columns).schema
        super().__init__(f"{how} join", [left, right], pl.Schema({**left.schema, **added}), left.key)
        self.is_windowed = left.is_windowed
        self.is_gathered = left.is_gathered


class Lookup(_Join):
    """Looks rows up in a table, which all partitions of an instance share."""

    def process(self, step: Step, batches: Sequence[pl.DataFrame]) -> pl.DataFrame:
        rows = batches[0].with_columns(identity(self.schema, self._on).alias(ID))
        found = step.stores[self.parents[1].name].find(rows[ID]).select(ID, *self._right_columns)
        return rows.join(found, on=ID, how=self._how, maintain_order="left")[self.empty.columns]


class StatefulJoin(_Join):
    """A join that stores both sides."""

    _REMEDY = "use a shorter `within` or a finer key"

    def _candidates(self, step: Step, lefts: pl.DataFrame, rights: pl.DataFrame, bucket: str = BUCKET) -> pl.DataFrame:
        """Returns the pairs with the same value in the column `bucket`."""
        self._require_memory(step, lefts, rights, bucket)
        return lefts.join(rights, on=bucket)

    def _require_memory(self, step: Step, lefts: pl.DataFrame, rights: pl.DataFrame, bucket: str = BUCKET) -> None:
        pair_bytes = (lefts.width + rights.width) * _CELL_BYTES
        fewer, more = sorted((lefts, rights), key=len)
        partners_max = step.state_bytes_max / max(len(more) * pair_bytes, 1)
        # Counting the pairs takes as long as the join, so try two upper bounds first.
        if len(fewer) <= partners_max or not (fewer[bucket].hash().unique_counts() > partners_max).any():
            return
        left_sizes = lefts.group_by(bucket).agg(pl.len(), pl.first(KEY))
        sizes = left_sizes.join(rights.group_by(bucket).len(), on=bucket)
        sizes = sizes.select(pl.col("len").cast(pl.Int64) * pl.col("len_right"), KEY)
        if len(sizes):
            most, key = sizes.top_k(1, by="len").row(0)
            what = f"one batch of `{self.name}`, with {most:,} pairs of the key {key!r}"
            step.require_memory(int(sizes["len"].sum()) * pair_bytes, what, self._REMEDY)

    def _right_key(self) -> list[pl.Expr]:
        """Returns the key of the right side with the names and types of the left one, for `state`."""
        names = zip(self.key, self.parents[1].key, strict=True)
        return [pl.col(theirs).cast(self.schema[ours], strict=False).alias(ours) for ours, theirs in names]


class UnlimitedJoin(StatefulJoin):
    """Keeps the rows of both sides forever.

    A result has the later event time of its two rows, and the clock and the origin of the row with the later clock. If
    it had the time of the left row, a partner that arrives much later would make the result late for a following
    window.
    """

    def __init__(self, name: str, left: Node, right: Node, suffix: str) -> None:
        super().__init__(left, right, left.key, "inner", suffix)
        self.name = name
        self.definition = f"on {left.key} and {right.key} without limit"
        self.is_windowed = False
        self.stores = {
            f"{name}-left": self._stored(left.empty, left).schema,
            f"{name}-right": self._rights(right.empty).schema,
        }

    def process(self, step: Step, batches: Sequence[pl.DataFrame]) -> pl.DataFrame:
        if not any(map(len, batches)):
            return self.empty
        left_store, right_store = (step.stores[name] for name in self.stores)
        lefts = self._stored(batches[0], self.parents[0])
        rights = self._rights(batches[1])
        right_store.add(rights)
        sides = (left_store.find(rights[BUCKET]), rights), (lefts, right_store.find(lefts[BUCKET]))
        pairs = pl.concat(self._candidates(step, left, right.drop(ID, UNTIL, *self.key)) for left, right in sides)
        left_store.add(lefts)
        is_right_later = pl.col(_RIGHT_CLOCK[CLOCK]) > pl.col(CLOCK)
        clock = {ours: pl.when(is_right_later).then(theirs).otherwise(ours) for ours, theirs in _RIGHT_CLOCK.items()}
        joined = pairs.with_columns(pl.max_horizontal(TIME, _RIGHT_TIME), **clock)
        return joined[self.empty.columns].sort(TIME, *ORIGIN)

    def _stored(self, rows: pl.DataFrame, side: Node) -> pl.DataFrame:
        bucket = identity(side.schema, side.key).alias(BUCKET)
        return with_new_ids(rows.drop_nulls(side.key).with_columns(bucket, pl.lit(END + 1).alias(UNTIL)))

    def _rights(self, rows: pl.DataFrame) -> pl.DataFrame:
        hidden = (pl.col(name).alias(renamed) for name, renamed in {TIME: _RIGHT_TIME, **_RIGHT_CLOCK}.items())
        stored = self._stored(rows, self.parents[1])
        return stored.select(*self._right_columns, *self._right_key(), *hidden, BUCKET, ID, UNTIL)


class WindowJoin(StatefulJoin):
    """Keeps the rows of both sides until no partner can arrive. A result has the time and origin of its left row.

    Rows are in buckets of one key and one period as long as the window. The partners of a row are thus in two buckets,
    however many rows its key has.
    """

    def __init__(
        self,
        name: str,
        left: Node,
        right: Node,
        *,
        how: Literal["inner", "left"],
        suffix: str,
        within_ms: tuple[int, int],
        grace_ms: int,
        late: LateRows,
    ) -> None:
        super().__init__(left, right, left.key, how, suffix)
        self._before_ms, self._after_ms = within_ms
        self._grace_ms = grace_ms
        self._late = late
        self.needs_grace = False
        self.name = name
        self.topics = [late.topic]
        self.definition = f"{how} on {left.key} and {right.key} within {within_ms} ms, grace {grace_ms} ms"
        self.span_ms = max(within_ms) + grace_ms + 1
        self.delay_ms = self._after_ms + grace_ms
        lefts = self._stored(left.empty, left, self._after_ms)
        self.stores = {
            f"{name}-left": lefts.with_columns(pl.lit(False).alias(_UNMATCHED)).schema,
            f"{name}-right": self._rights(right.empty).schema,
        }

    def process(self, step: Step, batches: Sequence[pl.DataFrame]) -> pl.DataFrame:
        left, right = self.parents
        left_store, right_store = (step.stores[name] for name in self.stores)
        results = []
        rights = step.output.on_time(batches[1], self._grace_ms, self._late).drop_nulls(right.key)
        lefts = step.output.on_time(batches[0], self._grace_ms, self._late)
        if len(rights):
            pairs = self._pairs(step, self._find(left_store, rights, right, self._after_ms), self._as_right(rights))
            matched = left_store.take(pairs.filter(_UNMATCHED))
            left_store.add(matched.with_columns(pl.lit(False).alias(_UNMATCHED)))
            results.append(pairs)
        if len(lefts):
            stored = self._find(right_store, lefts, left, self._before_ms).drop(BUCKET, ID, UNTIL)
            lefts = lefts.with_row_index(_ROW)
            pairs = self._pairs(step, lefts, pl.concat([stored, self._as_right(rights)]))
            is_unmatched = ~pl.col(_ROW).is_in(pairs[_ROW].implode()) if self._how == "left" else pl.lit(False)
            lefts = lefts.with_columns(is_unmatched.alias(_UNMATCHED))
            # The other rows expire in this step, so they need neither the store nor the changelog.
            is_kept = self._until(self._after_ms) > step.watermark
            left_store.add(self._stored(lefts.filter(is_kept), left, self._after_ms))
            results += [pairs, lefts.filter(~is_kept, _UNMATCHED)]
        if len(rights):
            right_store.add(self._rights(rights.filter(self._until(self._before_ms) > step.watermark)))
        right_store.expire(step.watermark)
        expired = left_store.expire(step.watermark)
        if len(expired):
            results.append(expired.filter(_UNMATCHED))
        if not results:
            return self.empty
        joined = pl.concat([self.empty, *results], how="diagonal")[self.empty.columns]
        return joined.with_columns(pl.col(TIME).alias(CLOCK)).sort(TIME, *ORIGIN)

    def _period(self, time: pl.Expr) -> pl.Expr:
        return time // (self._before_ms + self._after_ms + 1)

    def _bucket(self, side: Node, back_ms: int = 0, shift: int = 0) -> pl.Expr:
        return identity(side.schema, side.key, self._period(pl.col(TIME) - back_ms) + shift).alias(BUCKET)

    def _find(self, store: Store, rows: pl.DataFrame, side: Node, back_ms: int) -> pl.DataFrame:
        """Returns the stored rows of the other side that may be partners of these."""
        rows = rows.filter(pl.col(TIME) + self._grace_ms < store.until_max)
        return store.find(pl.concat(rows.select(self._bucket(side, back_ms, shift))[BUCKET] for shift in (0, 1)))

    def _pairs(self, step: Step, lefts: pl.DataFrame, rights: pl.DataFrame) -> pl.DataFrame:
        """Joins by a number for each bucket. Its text would take longer than the join."""
        is_plain = len(self.key) == 1 and (
            self.schema[self.key[0]].is_integer() or self.schema[self.key[0]] == pl.String
        )
        key = pl.col(self.key[0]) if is_plain else identity(self.schema, self.key)
        number = pl.col(_JOINED_KEY).hash().reinterpret(dtype=pl.Int64).alias(_NUMBER)
        lefts = lefts.drop_nulls(self.key).with_columns(key.alias(_JOINED_KEY))
        lefts = lefts.with_columns(number + self._period(pl.col(TIME) - self._before_ms))
        probes = pl.concat([lefts, lefts.with_columns(pl.col(_NUMBER) + 1)])
        rights = rights.with_columns(key.alias(_JOINED_KEY)).with_columns(number + self._period(pl.col(_RIGHT_TIME)))
        rights = rights.drop(self.key).rename({_JOINED_KEY: _RIGHT_KEY})
        is_near = (pl.col(_RIGHT_TIME) - pl.col(TIME)).is_between(-self._before_ms, self._after_ms)
        return self._candidates(step, probes, rights, _NUMBER).filter(
            is_near, pl.col(_JOINED_KEY) == pl.col(_RIGHT_KEY)
        )

    def _until(self, ahead_ms: int) -> pl.Expr:
        return pl.col(TIME) + (ahead_ms + self._grace_ms + 1)

    def _stored(self, rows: pl.DataFrame, side: Node, ahead_ms: int) -> pl.DataFrame:
        return with_new_ids(rows.with_columns(self._bucket(side), self._until(ahead_ms).alias(UNTIL)))

    def _rights(self, rows: pl.DataFrame) -> pl.DataFrame:
        return self._as_right(self._stored(rows, self.parents[1], self._before_ms), BUCKET, ID, UNTIL)

    def _as_right(self, rows: pl.DataFrame, *stored: str) -> pl.DataFrame:
        return rows.select(*self._right_columns, pl.col(TIME).alias(_RIGHT_TIME), *stored, *self._right_key())
