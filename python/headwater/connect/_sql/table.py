"""The table of a SQL sink during one transaction: its columns, and the statements that change its rows."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from decimal import Decimal
from functools import reduce
from itertools import groupby, pairwise
from operator import not_

from headwater._headwater import sql_type_of_text, wider_sql_type
from headwater.connect._connector import START_AGAIN, BadRecordError, PipelineError
from headwater.connect._json import document
from headwater.connect._rows import Row
from headwater.connect._sql.batch import Column, Rows, where
from headwater.connect._sql.constraints import judges_rows
from headwater.connect._sql.database import MARK, Database, Statement, quote, quote_table
from headwater.connect._sql.postgres import Postgres
from headwater.connect._sql.repeated_keys import keys_of, last_indexes, merged
from headwater.connect._sql.state import State

_NAME_BYTES_MAX = 63
_FEATURE_NOT_SUPPORTED = "0A000"
# Whole numbers are `numeric` too, because JSON does not tell whether the next one has a fraction.
_INFERRED = {type(None): None, bool: "boolean", str: "text", bytes: "bytea", dict: "jsonb", list: "jsonb"}
# What `_type_of` can return for the most common values, apart from a declared type.
_POSSIBLE_TYPES: dict[type, tuple[str, ...]] = {
    type(None): (),
    bool: ("boolean",),
    int: ("bigint",),
    float: ("bigint", "float8"),
    str: ("text", "float8", "date", "timestamp", "timestamptz"),
}
_REASON_CHARS_MAX = 300
_LACKS_VALUES = "large values that an event left out were stored as null; use REPLICA IDENTITY FULL"
_NUMBER = re.compile(r"\s*[+-]?((\d+(\.\d*)?|\.\d+)([eE][+-]?\d+)?|0[xXoObB]\w+|\d+_[\d_.]+)\s*", re.ASCII)
# The digits of a time that follow its microseconds.
_NANOSECONDS = re.compile(r"(?<=:\d\d\.\d{6})\d+", re.ASCII)
_TIMESTAMP = re.compile(r"\d{4}-\d\d-\d\d(?P<separator>[T ])(?P<time>\d\d:[\d:.]+)(?P<zone>Z|[+-][\d:]+|)", re.ASCII)
_PLAIN_NUMBER = re.compile(r"-?(0|[1-9]\d*)(\.\d+)?", re.ASCII)
# The text that PostgreSQL accepts for a type although it changes its meaning, and what happens to it.
_DROPS_OFFSET = (re.compile(r":\d\d(\.\d+)? ?[+-][0:]*[1-9]"), "drops the offsets of time zones")
_CHANGED_TEXT = {
    "date": (re.compile(r"\d[T ](?=\d\d:)[0:.]*[1-9]"), "drops the time of day"),
    "time": _DROPS_OFFSET,
    "timestamp": _DROPS_OFFSET,
    "boolean": (re.compile(r"^(?!true$|false$)", re.I), "stores text such as `n` as true or false"),
    "bytea": (re.compile(r"^(?!\\x)."), "stores the characters of text, and does not decode base64"),
}


def _type_of(value: object, declared: str | None) -> str:
    """Returns the narrowest type for the value of a field. A union of Avro declares `text` for all its branches."""
    if type(value) is int:
        return "bigint"
    if type(value) is float:
        return "bigint" if value.is_integer() and abs(value) <= 2**53 else "float8"
    if isinstance(value, str) and (not declared or declared == "text"):
        return "float8" if value in ("NaN", "Infinity", "-Infinity") else sql_type_of_text(value)
    if declared and isinstance(value, str | list | dict):
        return declared
    return _INFERRED.get(type(value)) or "numeric"


def _holds_all(column: str, found: set[type], declared: Iterable[str | None]) -> bool:
    """Returns True if the Python types of the values already show that the column needs no change for them."""
    if not found <= _POSSIBLE_TYPES.keys():
        return False
    kinds = {kind for each in found for kind in _POSSIBLE_TYPES[each]}
    if str in found:
        kinds.update(filter(None, declared))
    return all(wider_sql_type(column, kind) == column for kind in kinds)


def _form_of(timestamp: re.Match[str]) -> str:
    """Returns the same text for timestamps whose texts sort in the order of their instants.

    The number of digits only matters before `Z`, which sorts after a digit, while `+`, `-` and the end sort before one.
    """
    length = len(timestamp["time"]) if timestamp["zone"] == "Z" else ""
    return f"{timestamp['separator']}{length}{timestamp['zone']}"


def _texts(rows: Rows, name: str) -> Iterable[str]:
    """Returns the different values of a field that are text, in their order."""
    return dict.fromkeys(rows.column(name).of_class(str))


def _first_with_value(rows: Rows, name: str) -> Row | None:
    """Returns the first row in which a field is neither null nor empty text."""
    return next((rows[at] for at, value in enumerate(rows.column(name).values) if value not in (None, "")), None)


def with_nulls(row: Row, misfits: Mapping[str, str]) -> Row:
    """Returns a bad row, which has the record instead of the values that do not fit."""
    reason = ", ".join(misfits.values())[:_REASON_CHARS_MAX]
    report = {"__value_error": reason, "__value_raw": row.record.value}
    return replace(row, fields=row.fields | dict.fromkeys(misfits) | report)


class Table:
    """Upserts rows if it has a key, and appends them otherwise.

    Attributes:
        types: the columns that the pipeline has ever written. A row that lacks one of them sets it to null, because
            many writers leave nulls out of JSON. The other columns of the table keep their values and defaults.
        created: the columns whose types the pipeline has chosen.
    """

    def __init__(
        self, database: Database, name: str, key: list[str], state: State, warn: Callable[[str], None]
    ) -> None:
        self._database = database
        self._unquoted = name
        self._name = quote_table(name)
        self._key = key
        self._warn = warn
        self._existing = {database.fold(column): kind for column, kind in database.columns(name).items()}
        if state.columns and not self._existing:
            raise PipelineError(f"the table `{name}` was dropped after the pipeline wrote to it", hint=START_AGAIN)
        kinds = {column: self._existing.get(database.fold(column)) for column in (*key, *state.columns)}
        self.types = {column: kind for column, kind in kinds.items() if kind is not None}
        self.created = [column for column in state.created if column in self.types]
        self._generated = set(map(database.fold, database.generated_columns(name)))

    def has_rows(self) -> bool:
        exists = self._existing or self.types
        return bool(exists and self._database.execute(f"select 1 from {self._name} limit 1").fetchall())

    def is_own(self) -> bool:
        """Returns whether the pipeline has created the table with all its columns."""
        return 0 < len(self.created) == len(self._existing)

    def clear(self) -> None:
        if self._existing:
            self._database.execute(f"delete from {self._name}")

    def parts(self, rows: Rows) -> list[Rows]:
        """Splits a batch before a new field whose column already exists, so that earlier rows keep its default."""
        columns = self._existing.keys() - self._generated
        new = {name for name in rows.names - self.types.keys() if self._database.fold(name) in columns}
        starts = set()
        for at in where(map(not_, map(new.isdisjoint, rows.fields))) if new else ():
            if not (self._key and rows.ops[at] == "d"):
                starts.add(at)
                new.difference_update(rows.fields[at])
        if starts <= {0}:
            return [rows]
        return [rows[start:end] for start, end in pairwise(sorted({0, *starts, len(rows)}))]

    def extend(self, rows: Rows) -> None:
        """Creates the table or adds columns. A field without a declared type gets its column with its first value."""
        database = self._database
        added = []
        folded = set(map(database.fold, self.types))
        known = set(self.types)
        nulls: set[str] = set()
        for at in () if rows.names <= known else where(map(not_, map(known.issuperset, rows.fields))):
            fields = rows.fields[at]
            unknown = fields.keys() - known
            is_still_null = unknown <= nulls and not rows.types[at] and all(fields[name] is None for name in unknown)
            if is_still_null or (self._key and rows.ops[at] == "d"):
                continue
            row = rows[at]
            earlier = list(self.types)
            new_names = [name for name in row.fields if name not in self.types]
            for name in new_names:
                if MARK in name or not 0 < len(name.encode()) <= _NAME_BYTES_MAX:
                    raise BadRecordError(f"the field name {name!r} must have 1 to {_NAME_BYTES_MAX} bytes, and no NUL")
                if database.fold(name) in folded:
                    raise BadRecordError(f"the field `{name}` differs from another one only in case")
                if database.fold(name) in self._generated:
                    self._warn(f"the field `{name}` is not stored, because the table computes that column")
                    known.add(name)
                elif database.fold(name) in self._existing:
                    self.types[name] = self._existing[database.fold(name)]
                elif kind := row.types.get(name) or self._inferred_type(name, row.fields[name], rows):
                    self._report_renaming(name, row, earlier)
                    self.types[name] = database.column_type(kind, is_key=name in self._key)
                    self.created.append(name)
                    added.append(f"{quote(name)} {self.types[name]}")
                if name in self.types:
                    folded.add(database.fold(name))
                    known.add(name)
                else:
                    nulls.add(name)
            if rows.names <= known:
                break
        if added:
            self._add_columns(added)
        self._retype_empty_columns(rows)
        self._clear_empty_texts(rows)

    def _retype_empty_columns(self, rows: Rows) -> None:
        """Gives a column that has only had empty text the type of its first number, boolean or time."""

        def has(name: str, comparison: str) -> bool:
            query = f"select 1 from {self._name} where {quote(name)} {comparison} '' limit 1"
            return bool(self._database.execute(query).fetchall())

        for name in self.created:
            if self.types[name].lower() != "text" or name in self._key:
                continue
            first = _first_with_value(rows, name)
            if not first or first.types.get(name) or _type_of(first.fields[name], None) in ("text", "bytea", "jsonb"):
                continue
            if has(name, "<>") or not has(name, "="):
                continue
            kind = self._database.column_type(self._inferred_type(name, "", rows) or "text", is_key=False)
            if kind == "text":
                continue
            if isinstance(self._database, Postgres):
                self._change_type(name, kind)
            else:
                # SQLite cannot change the type of a column, nor drop the only one.
                old = quote("__empty")
                for change in (f"rename {quote(name)} to {old}", f"add {quote(name)} {kind}", f"drop {old}"):
                    self._database.execute(f"alter table {self._name} {change}")
                self.types[name] = kind

    def _clear_empty_texts(self, rows: Rows) -> None:
        """Makes empty text null in the columns of numbers, booleans and times."""
        for name, kind in self.types.items():
            is_typed = self._database.holds_numbers(kind) or kind.startswith(("boolean", "date", "time"))
            if is_typed and name not in self._key and "" in rows.column(name).of_class(str):
                for at, value in enumerate(rows.column(name).values):
                    if value == "":
                        rows.set_field(at, name, None)

    def _add_columns(self, added: list[str]) -> None:
        database = self._database
        # The database would only notice this after thousands of slow `alter table` statements.
        if (needed := len(self._existing) + len(added)) > database.columns_max:
            raise BadRecordError(
                f"too many columns: a table can have {database.columns_max:,}, and the fields need {needed:,}",
                hint="use a job to drop fields, or to nest them in an object, which needs only one column."
                " `dead_letters` only helps if few records have these fields",
            )
        if self._existing:
            for column in added:
                database.execute(f"alter table {self._name} add column {column}")
        else:
            key = f", primary key ({quote(*self._key)})" if self._key else ""
            database.execute(f"create table {self._name} ({', '.join(added)}{key})")
        self._existing |= {database.fold(name): kind for name, kind in self.types.items()}

    def fill(self, name: str, value: object, rows: Iterable[Row]) -> None:
        """Replaces the nulls of a new column. One of the `rows` declares the type of the value."""
        if row := next((row for row in rows if name in row.fields), None):
            column = quote(name)
            constant = replace(row, fields={name: value})
            before = f"update {self._name} as stored set {column} = constant.{column} from ("
            after = f") as constant where stored.{column} is null"
            self._database.for_rows(before, {name: self.types[name]}, Rows.of([constant]), after)

    def _inferred_type(self, name: str, value: object, rows: Rows) -> str | None:
        if value == "" and name not in self._key and (first := _first_with_value(rows, name)):
            value = value if isinstance(first.fields[name], bytes | dict | list) else first.fields[name]
        # Keys stay text, because two spellings of one time are different keys in the topic.
        if isinstance(value, str) and value and name not in self._key:
            kinds = {sql_type_of_text(text) for text in _texts(rows, name) if text}
            return reduce(lambda one, other: wider_sql_type(one, other) or "text", kinds)
        return _INFERRED.get(type(value), "numeric")

    def written(self, changes: Rows) -> Rows:
        """Returns the changes that do not delete a row."""
        return changes.without_op("d") if self._key else changes

    def widen(self, changes: Rows) -> dict[int, dict[str, str]]:
        """Gives the columns that the pipeline has created wider types, as far as their stored values allow it.

        Returns the fields that still do not fit, with the reasons, by the index of their change.
        """
        misfits: dict[int, dict[str, str]] = {}
        rows = self.written(changes)
        # The rows of one schema share their types.
        schemas = [types for types, _ in groupby(rows.types)]
        for name in self.created:
            if name in self._key:
                continue
            column = self.types[name].lower()
            values, classes = rows.column(name)
            kinds = set()
            if not _holds_all(column, classes, (types.get(name) for types in schemas)):
                pairs = zip(values, rows.types, strict=True)
                kinds = {_type_of(value, types.get(name)) for value, types in pairs if value is not None}
            unfit = set()
            for kind in sorted(kinds):
                if wider := wider_sql_type(column, kind):
                    column = wider
                else:
                    unfit.add(kind)
            # The columns of SQLite hold numbers of any type.
            if column != self.types[name].lower() and isinstance(self._database, Postgres):
                self._change_type(name, column)
            holds_numbers = self._database.holds_numbers(column)
            if not unfit and not (holds_numbers and self._database.has_too_large(rows.column(name))):
                continue
            for at, value in enumerate(changes.column(name).values):
                if value is None or (self._key and changes.ops[at] == "d"):
                    continue
                is_unfit = _type_of(value, changes.types[at].get(name)) in unfit
                if is_unfit or (holds_numbers and self._database.has_too_large(Column([value], {type(value)}))):
                    shown = document(value)[:_REASON_CHARS_MAX]
                    misfits.setdefault(at, {})[name] = f"field `{name}`: expected {column}, got {shown}"
        return misfits

    def _change_type(self, name: str, kind: str) -> None:
        # A direct cast would keep only 15 digits of a `float8`.
        old = f"nullif({quote(name)}::text, '')::{kind}"
        try:
            self._database.execute(f"alter table {self._name} alter {quote(name)} type {kind} using {old}")
        except Exception as error:
            if getattr(error, "pgcode", None) != _FEATURE_NOT_SUPPORTED:
                raise
            raise PipelineError(
                f"the column `{name}` must become `{kind}` to hold a value: {' '.join(str(error).split())}",
                hint="drop the view or other object that uses the column, run the pipeline, and create it again",
            ) from None
        self._warn(f"the column `{name}` becomes `{kind}`, because `{self.types[name]}` cannot hold a value")
        self.types[name] = kind

    def _report_renaming(self, name: str, row: Row, earlier: list[str]) -> None:
        """Warns if the values of a new column probably belong into one that the row lacks."""
        others = [column for column in self._existing if column.lower() == name.lower()]
        if row.types.get(name) and "__type" not in row.fields:
            others += earlier
        if other := next((column for column in others if column not in row.fields), None):
            self._warn(f"`{name}` is a new column; if it is another name for `{other}`, its values are split over both")

    def check_values(self, rows: Rows) -> None:
        """Handles the values that their column would reject or change, such as the text `007` among numbers."""
        if isinstance(self._database, Postgres):
            for name, kind in self.types.items():
                self._check_postgres_column(name, re.sub(r"\(.*\)| without time zone", "", kind), rows)
        suspects = (str,) if isinstance(self._database, Postgres) else (str, Decimal)
        for name, kind in self.types.items():
            if not self._database.holds_numbers(kind):
                continue
            for suspect in suspects:
                for value in rows.column(name).of_class(suspect):
                    self._check_number(name, value)

    def check_time_forms(self, rows: Rows, first_forms: dict[str, str]) -> None:
        """Warns if SQLite would sort the times of a column wrongly, as text. Adds new columns to `first_forms`."""
        if isinstance(self._database, Postgres):
            return
        for name, kind in self.types.items():
            if self._database.holds_numbers(kind):
                continue
            forms = [_form_of(time) for time in map(_TIMESTAMP.fullmatch, _texts(rows, name)) if time]
            if not forms:
                continue
            first_form = first_forms.setdefault(name, forms[0])
            if set(forms) != {first_form}:
                self._warn(
                    f"SQLite compares the times in `{name}` as text, and they differ in their zones or digits, so "
                    f"`max` and `order by` can be wrong; compare `julianday({quote(name)})` instead"
                )

    def _cut_nanoseconds(self, name: str, rows: Rows) -> None:
        """Cuts times to microseconds. PostgreSQL would round them, so a time could differ from that in an export."""
        for at, text in enumerate(rows.column(name).values):
            if type(text) is str and (digits := _NANOSECONDS.search(text)):
                rows.set_field(at, name, text[: digits.start()] + text[digits.end() :])
                if int(digits[0][:3]):
                    self._warn(f"PostgreSQL stores microseconds, so `{name}` loses its nanoseconds")

    def _check_postgres_column(self, name: str, kind: str, rows: Rows) -> None:
        if kind.startswith("time"):
            self._cut_nanoseconds(name, rows)
        if kind in _CHANGED_TEXT:
            pattern, effect = _CHANGED_TEXT[kind]
            if any(pattern.search(text) for text in _texts(rows, name)):
                self._warn(f"the column `{name}` has the type `{kind}`, so it {effect}")
        elif kind in ("text", "character varying") and bytes in rows.column(name).classes:
            self._warn(f"the column `{name}` holds text, so it stores bytes as base64")
        elif kind in ("smallint", "integer", "bigint") and float in rows.column(name).classes:
            for at, number in enumerate(rows.column(name).values):
                if type(number) is float and number.is_integer() and abs(number) <= 2**53:
                    # PostgreSQL rejects `2.0`, which pandas writes for integers in a column with nulls.
                    rows.set_field(at, name, int(number))

    def _check_number(self, name: str, value: str | Decimal) -> None:
        text = str(value)
        if not _NUMBER.fullmatch(text):
            return
        is_text = isinstance(value, str)
        stored = self._database.stored_number(text) if not is_text or _PLAIN_NUMBER.fullmatch(text) else None
        if is_text and stored != text and name in self.created:
            raise BadRecordError(f"the column `{name}` holds numbers, and would change the text `{text[:50]}`")
        if stored is None:
            self._warn(f"the column `{name}` holds numbers, so it stores text such as `007` as 7")
        elif Decimal(stored) != Decimal(text):
            self._warn(f"SQLite rounds the numbers in `{name}` to about 15 digits; a `text` column would keep them all")

    def apply(self, changes: Rows) -> None:
        """Writes the changes. Skips the earlier ones of a key if the table cannot tell the difference."""
        if not changes or (self._key and not self.types):
            return
        if not self.types:
            raise BadRecordError("the record has no field with a value")
        if not self._key:
            self._insert(changes)
        elif self._needs_each(changes):
            self._write_each(changes)
        else:
            self._write_last(changes)

    def _write_each(self, changes: Rows) -> None:
        before, after = self._insertion()
        fields = ", ".join(map(self._database.field, range(len(self.types))))
        upsert = Statement(f"{before} values ({fields}) {after}", self.types)
        deletion = self._deletion()
        statements = [deletion if op == "d" else upsert for op in changes.ops]
        start = 0
        for at in where(changes.unchanged):
            if changes.ops[at] != "d":
                self._database.for_each(changes[start:at], statements[start:at])
                start = at + 1 if self._update(changes[at]) else at
        self._database.for_each(changes[start:], statements[start:])

    def _write_last(self, changes: Rows) -> None:
        # A deletion that is not the last change still resets the columns that the pipeline does not write.
        self._delete(changes)
        keys = keys_of(changes, self._key)
        if len(set(keys)) < len(keys):
            last = last_indexes(keys)
            if any(self._may_fail_to_convert(changes.column(name)) for name in self.types):
                skipped = changes.take(sorted(set(range(len(keys))).difference(last)))
                if replaced := self.written(skipped):
                    self._database.convert(self._unquoted, self.types, replaced)
            changes = merged(changes, keys, last)
        rest = self.written(changes)
        if updated := {at for at in where(rest.unchanged) if self._update(rest[at])}:
            rest = rest.take(at for at in range(len(rest)) if at not in updated)
        if rest:
            self._insert(rest)
            if self._delete(changes):
                # The runner then splits the batch, which applies the two records in their order.
                raise BadRecordError("a row and a deletion spell the same key differently, like `1.0` and `1`")

    def _may_fail_to_convert(self, column: Column) -> bool:
        if isinstance(self._database, Postgres) or not column.classes <= _POSSIBLE_TYPES.keys():
            return True
        try:
            "".join(column.of_class(str)).encode()
        except UnicodeError:
            return True
        return self._database.has_too_large(column)

    def _needs_each(self, changes: Rows) -> bool:
        """Returns whether the table may reject one of the changes for more than its types, or react to it."""
        database = self._database
        if judges_rows(database, self._unquoted, self._key) or database.may_exceed_index(self._unquoted, changes):
            return True
        # An `integer primary key` is the only column that checks its type in an ordinary table of SQLite.
        if not isinstance(database, Postgres) and len(self._key) == 1:
            (key,) = self._key
            if self.types.get(key, "").lower() == "integer" and changes.column(key).classes != {int}:
                return True
        names = {database.fold(name): name for name in self.types}
        for column, has_default in database.required_columns(self._unquoted).items():
            name = names.get(database.fold(column))
            if name is None and not has_default:
                return True
            if name is not None and name not in self._key:
                values = changes.column(name).values
                nulls = where(value is None for value in values) if None in values else ()
                if any(changes.ops[at] != "d" and name not in changes.unchanged[at] for at in nulls):
                    return True
        return False

    def _insertion(self) -> tuple[str, str]:
        """Returns the SQL before and after the rows of an insert or an upsert."""
        into = f"into {self._name} ({quote(*self.types)}) {self._database.overriding}"
        if not self._key:
            return f"insert {into}", ""
        # The key is left out, because an identity column cannot be assigned.
        assignments = ", ".join(f"{quote(name)} = excluded.{quote(name)}" for name in self._others())
        action = f"update set {assignments}" if assignments else "nothing"
        return f"insert {self._database.or_abort} {into}", f"on conflict ({quote(*self._key)}) do {action}"

    def _insert(self, rows: Rows) -> None:
        before, after = self._insertion()
        self._database.for_rows(before, self.types, rows, after)
        if not self._key and any(rows.unchanged):
            self._warn(_LACKS_VALUES)

    def _others(self) -> list[str]:
        return [name for name in self.types if name not in self._key]

    def _for_key(self, action: str, names: Sequence[str] = ()) -> Statement:
        """Returns a statement for the row with one key. Its fields are `names`, and then the key."""
        field = self._database.field
        matches = " and ".join(f"{quote(name)} = {field(at)}" for at, name in enumerate(self._key, len(names)))
        return Statement(f"{action} where {matches}", {name: self.types[name] for name in (*names, *self._key)})

    def _deletion(self) -> Statement:
        return self._for_key(f"delete from {self._name}")

    def _delete(self, changes: Rows) -> int:
        """Applies only the deletions."""
        rows = changes.take(changes.with_op("d"))
        return self._database.for_each(rows, [self._deletion()] * len(rows))

    def _update(self, row: Row) -> bool:
        """Applies an update that leaves out values. Returns False if it must be inserted without them instead."""
        database = self._database
        if row.op not in ("c", "r") and self._others():
            names = [name for name in self._others() if name not in row.unchanged]
            values = {name: database.field(at) for at, name in enumerate(names)}
            assignments = ", ".join(f"{quote(name)} = {values.get(name, quote(name))}" for name in self._others())
            update = self._for_key(f"update {database.or_abort} {self._name} set {assignments}", names)
            if database.for_each(Rows.of([row]), [update]):
                return True
        self._warn(_LACKS_VALUES)
        return False
