"""Stops a commit if a field without a rule has the values of a dropped or hashed field.

One distinctive value makes a field a copy, anywhere in a text of the same record; see `contained.py`. Small numbers,
dates and common words are often equal by chance, so they only count if they are whole values, and most of many.
"""

from __future__ import annotations

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import TableRows
from headwater._sources.names import DECODED
from headwater.lake._rules import contained
from headwater.lake._rules.contained import ValueIndex, is_distinctive, may_contain
from headwater.lake._rules.fields import Field, walk
from headwater.lake._rules.hashes import as_bytes, has_one_spelling
from headwater.lake._rules.names import ADDRESS, rule_error
from headwater.lake._state.rules import Rules, field_names, field_paths
from headwater.lake._state.state import State

# A field of short values, such as ids, is only a copy if this many distinct ones are repeated.
_VALUES_MIN = 10


def check_no_copies(rows: TableRows, state: State) -> None:
    """Raises a `MisuseError` that asks for a rule for such a field."""
    rules = state.reading.rules
    fields = list(walk(pa.record_batch(rows)))
    # An offset can equal an id, and `checks.py` asks about the key and the headers.
    stored = field_paths(state.fields) - {*DECODED}
    remaining = [field for field in fields if field.path in stored and not rules.applies_to(field.path)]
    removed = _comparable([field for field in fields if rules.removes(field.path)])
    # This comes first, because the other errors would quote such a name.
    _check_names(removed, state)
    _check_addresses(remaining, rules)
    map_keys = [field.entries()[0] for field in remaining if pa.types.is_map(field.values.type)]
    remaining = _comparable(remaining + map_keys)
    if copy := _first_containing(removed, remaining) or _first_mostly_equal(removed, remaining):
        raise rule_error(f"`{copy.path}` repeats a dropped or hashed field of its record")


def _check_names(removed: list[Field], state: State) -> None:
    """A JSON key becomes the name of a field, so it must not have a removed value either."""
    paths = [names for names, _ in field_names(state.fields) if is_distinctive(names[-1].encode())]
    paths = [names for names in paths if not state.reading.rules.applies_to(".".join(names))]
    if not paths:
        return
    values = ValueIndex(
        value for field in map(_maybe_distinctive, removed) for value in field.values.unique().to_pylist()
    )
    for names in paths:
        if values.is_any_in(names[-1].encode()):
            problem = "has a JSON key that repeats a dropped or hashed field"
            if parent := ".".join(names[:-1]):
                raise rule_error(f"`{parent}` {problem}")
            raise rule_error(f"a record {problem}", "export to a new table with the other fields in `columns`")


def _check_addresses(remaining: list[Field], rules: Rules) -> None:
    """If a rule removes email addresses, any other one may be a copy, also from another record."""
    if not any("mail" in rule.casefold() for rule in rules.paths):
        return
    for field in remaining:
        # Searching for the `@` first is much faster.
        texts = field.texts and field.texts.filter(pc.match_substring(field.texts, "@"))
        if texts and pc.match_substring_regex(texts, ADDRESS.pattern).true_count:
            raise rule_error(f"the records also have email addresses in `{field.path}`")


def _comparable(fields: list[Field]) -> list[Field]:
    """Spells the values as bytes, so that `17` equals `"17"`. Leaves out nulls, and types that cannot be hashed."""
    spelled = []
    for field in fields:
        path, values, rows = field
        if isinstance(values, pa.ExtensionArray) and field.texts:
            values = pc.utf8_trim(field.texts, '"')
        if has_one_spelling(values.type) and values.null_count < len(values):
            spelled.append(Field(path, as_bytes(values.drop_null()), rows.filter(values.is_valid())))
    return spelled


def _where(field: Field, mask: pa.Array) -> Field:
    return Field(field.path, field.values.filter(mask), field.rows.filter(mask))


def _at_least(field: Field, length: int) -> Field:
    return _where(field, pc.greater_equal(pc.binary_length(field.values), length))


def _maybe_distinctive(field: Field) -> Field:
    return _at_least(_where(field, pc.match_substring_regex(field.values, contained.MARK)), contained.LENGTH_MIN)


def _first_containing(removed: list[Field], remaining: list[Field]) -> Field | None:
    """Finds a field in which a text has a distinctive value that is removed from its record."""
    removed = list(map(_maybe_distinctive, removed))
    if not (remaining and any(len(field.values) for field in removed)):
        return None
    remaining = [_at_least(field, contained.PREFIX_BYTES) for field in remaining]
    rows, joined, _ = _by_row(remaining)
    texts_by_row = dict(zip(rows, joined, strict=True))
    rows, joined, lists = _by_row(removed)
    for at, row in enumerate(rows):
        texts = texts_by_row.get(row, b"")
        # All texts of a row are searched at once. Few rows need the index, and only a hit needs the single fields.
        if may_contain(texts, joined[at]) and (index := ValueIndex(lists[at].as_py())).is_any_in(texts):
            for field in remaining:
                if any(map(index.is_any_in, field.values.filter(pc.equal(field.rows, row)).to_pylist())):
                    return field
    return None


def _by_row(fields: list[Field]) -> tuple[list[int], list[bytes], pa.ChunkedArray]:
    """Returns the rows that have values, and the values of each: joined with `SEPARATOR`, and as a list."""
    table = pa.concat_tables(pa.table({"row": field.rows, "value": field.values}) for field in fields)
    grouped = table.group_by("row", use_threads=False).aggregate([("value", "list")])
    lists = grouped["value_list"]
    return grouped["row"].to_pylist(), pc.binary_join(lists, pa.scalar(contained.SEPARATOR)).to_pylist(), lists


def _first_mostly_equal(removed: list[Field], remaining: list[Field]) -> Field | None:
    """Finds a field whose values mostly equal a removed one of their record. Each value costs one lookup."""
    if not (removed and remaining):
        return None
    distinct = pa.chunked_array([field.values for field in removed]).unique()
    candidates = _row_and_value(remaining, distinct)
    if candidates.null_count == len(candidates):
        return None
    is_repeated = pc.is_in(candidates, _row_and_value(removed, distinct).combine_chunks()).combine_chunks()
    start = 0
    for field in remaining:
        if _is_copy(field.values, is_repeated.slice(start, len(field.values))):
            return field
        start += len(field.values)
    return None


def _row_and_value(fields: list[Field], distinct: pa.Array) -> pa.ChunkedArray:
    """Encodes both as one integer: with 10 `distinct` values, that at index 7 in row 3 is 37. Any other is null."""
    rows = pa.chunked_array([field.rows for field in fields])
    indexes = pc.index_in(pa.chunked_array([field.values for field in fields]), distinct)
    return pc.add(pc.multiply(rows, len(distinct)), indexes)


def _is_copy(values: pa.Array, is_repeated: pa.BooleanArray) -> bool:
    """Short values can be equal by chance, so over two thirds of the distinct ones must be repeated."""
    repeated = values.filter(is_repeated).unique()
    return len(repeated) >= _VALUES_MIN and len(repeated) > 2 * len(values.filter(pc.invert(is_repeated)).unique())
