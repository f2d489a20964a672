"""Turns the conditions of a need into the partitions, offsets, times and keys to read.

DuckDB evaluates every expression, so casts, time zones and parameters mean what they mean in the statement.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import duckdb
import pyarrow as pa

from headwater._duckdb.mistakes import without_position
from headwater._duckdb.query import Condition, Expression, Limit
from headwater._duckdb.script import quoted
from headwater._duckdb.syntax import to_sql
from headwater._scans import shortcuts
from headwater._sources.pushdown import ALL, Interval, Where, intersect
from headwater._sources.source import Source

# The type that a constant is compared with, and SQL that converts such a constant `v`, or is null if it cannot.
_NUMBER = "BIGINT", "if(typeof(v) NOT IN ('FLOAT', 'BIGNUM') AND isfinite(v), v, NULL)"
_MILLISECONDS = "TIMESTAMPTZ", "if(typeof(v) = 'TIMESTAMP WITH TIME ZONE', epoch_us(v) / 1000, NULL)"
_BYTES = "BLOB", "if(current_setting('default_collation') = '', v, NULL)"
_TEXT = "VARCHAR", "if(current_setting('default_collation') = '', encode(v), NULL)"
_ESCAPED_BYTES = "VARCHAR", "coalesce(try_cast(v AS BLOB), encode(v))"
# A condition that more keys meet selects all records.
KEYS_MAX = 100_000
_VALUE_MAX = 2**62


class Bounds:
    """Evaluates expressions with the parameters of one statement. `show` makes a source a table, and names that.

    Attributes:
        key_types: the types that the keys had when conditions were tested on them.
    """

    def __init__(self, connection: Any, params: Any, show: Callable[[Source], str]) -> None:
        self._connection = connection
        self._show = show
        self.key_types: set[pa.DataType] = set()
        given = params.items() if isinstance(params, Mapping) else enumerate(params or (), 1)
        self._params = {str(name).lower(): value for name, value in given}

    def where(self, source: Source, filters: Sequence[Sequence[Condition]], *, searches_keys: bool) -> Where:
        """Returns bounds around the records that meet all conditions of any filter.

        With `searches_keys`, it may read the keys of all records, which costs much less than parsing their values.
        """
        parts = [self._where(source, conditions, searches_keys=searches_keys) for conditions in filters]
        partitions = _union([part.partitions for part in parts])
        keys = _union([part.keys for part in parts])
        return Where(
            None if partitions is None else tuple(number for number in source.pin() if number in partitions),
            _span([part.offsets for part in parts]),
            _span([part.times for part in parts]),
            keys,
        )

    def counts(self, limit: Limit) -> list[int] | None:
        """Returns the `LIMIT` and the `OFFSET`; None if they limit nothing."""
        counts = self._values(limit.counts, _NUMBER)
        if counts is None or any(count < 0 or count % 1 != 0 for count in counts):
            return None
        return [round(count) for count in counts]

    def _where(self, source: Source, conditions: Sequence[Condition], *, searches_keys: bool) -> Where:
        def on(column: str) -> list[Condition]:
            is_present = source.selection is None or column in source.selection
            return [each for each in conditions if is_present and each.name == column]

        record = source.record
        partitions = f"(SELECT unnest({source.pin()}::INTEGER[]) AS {quoted(record.partition)})"
        matching = self._matching(partitions, record.partition, on(record.partition))
        where = ALL._replace(
            partitions=None if matching is None else tuple(matching),
            offsets=intersect((None, None), *(self._interval(each, _NUMBER) for each in on(record.offset))),
            times=intersect((None, None), *(self._interval(each, _MILLISECONDS) for each in on(record.timestamp))),
        )
        keys = self._named_keys(source.plan.formats.key_format, on(record.key))
        if keys is None and on(record.key) and searches_keys:
            keys = self._found_keys(shortcuts.restrict(source, where), on(record.key))
        return where._replace(keys=None if keys is None else frozenset(keys))

    def _interval(self, condition: Condition, kind: tuple[str, str]) -> Interval:
        values = self._values(condition.values, kind) if condition.operator else None
        if not values:
            return None, None
        low = _clamped(min(values))
        high = _clamped(max(values))
        first = 0
        end = None
        match condition.operator:
            case "=":
                first = math.ceil(low)
                end = math.floor(high) + 1
            case ">=":
                first = math.ceil(low)
            case ">":
                first = math.floor(low) + 1
            case "<=":
                end = math.floor(high) + 1
            case "<":
                end = math.ceil(high)
        return (first if first > 0 else None), (None if end is None else max(end, 0))

    def _named_keys(self, key_format: str, conditions: list[Condition]) -> list[bytes] | None:
        for each in conditions:
            if each.operator == "=" and key_format in ("bytes", "string"):
                return self._keys(each, may_be_bytes=key_format == "bytes" and not each.is_decoded)
        return None

    def _keys(self, condition: Condition, *, may_be_bytes: bool) -> list[bytes] | None:
        """Returns the stored form of constants. Whether the keys are text is unknown before they are selected."""
        texts = self._values(condition.values, _TEXT)
        if not may_be_bytes:
            return texts
        if texts is None:
            return self._values(condition.values, _BYTES)
        return texts + (self._values(condition.values, _ESCAPED_BYTES) or [])

    def _found_keys(self, source: Source, conditions: list[Condition]) -> list[Any] | None:
        records = shortcuts.without_values(source, [source.record.key])
        if source.plan.formats.value_format == "bytes" or "__key_bytes" not in records.optional_columns:
            return None
        table = self._show(records.narrow([source.record.key, "__key_bytes"]))
        keys = self._matching(table, "__key_bytes", conditions)
        if keys:
            self.key_types.add(key_type(records))
        return keys

    def _matching(self, table: str, column: str, conditions: list[Condition]) -> list[Any] | None:
        """Returns the values of a column in the rows that meet the conditions, or in which one fails with an error."""
        if not conditions:
            return None
        tests = []
        parameters: set[str] = set()
        for each in conditions:
            text, names = to_sql(self._connection, [each.expression], each.column)
            tests.append(f"try(({text}) IS TRUE) IS NOT FALSE")
            parameters |= names
        query = f"SELECT DISTINCT {quoted(column)} FROM {table} WHERE {' AND '.join(tests)} LIMIT {KEYS_MAX + 1}"
        found = self._fetch(query, parameters)
        return None if found is None or len(found) > KEYS_MAX else found

    def _values(self, constants: Sequence[Expression], kind: tuple[str, str]) -> list[Any] | None:
        """Evaluates constants. A list converts its items to a common type, as a comparison does."""
        text, names = to_sql(self._connection, constants)
        found = self._fetch(f"SELECT {kind[1]} FROM unnest([NULL::{kind[0]}, {text}][2:]) AS constants(v)", names)
        return None if found is None or None in found else found

    def _fetch(self, query: str, names: set[str]) -> list[Any] | None:
        """Returns the only column of a query; None if its types do not fit, which the statement may tolerate."""
        params = {name: value for name, value in self._params.items() if name in names}
        try:
            return [value for (value,) in self._connection.execute(query, params or None).fetchall()]
        except duckdb.BinderException:
            return None
        except duckdb.Error as error:
            raise without_position(error) from None


def key_type(source: Source) -> pa.DataType:
    key = source.record.key
    return pa.schema(source.narrow([key])).field(key).type


def _clamped(value: Any) -> Any:
    return min(max(value, -1), _VALUE_MAX)


def _union(sets: list[Any]) -> frozenset[Any] | None:
    return None if None in sets else frozenset().union(*sets)


def _span(intervals: list[Interval]) -> Interval:
    """Returns the smallest interval that contains all of these."""
    firsts = [first for first, _ in intervals if first is not None]
    ends = [end for _, end in intervals if end is not None]
    first = min(firsts) if len(firsts) == len(intervals) else None
    end = max(ends) if len(ends) == len(intervals) else None
    return first, end
