"""Stops a commit if a field without a rule has the values of a dropped or hashed field.

One distinctive value makes a field a copy, anywhere in a text of the same record; see `contained.py`. Small numbers,
dates and common words often occur by chance, so they only count if many different ones are in most of its values.
"""

from __future__ import annotations

import json
import random
from collections.abc import Callable, Iterator
from functools import cache

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import TableRows
from headwater._sources.names import DECODED
from headwater.lake._rules import contained
from headwater.lake._rules.contained import ValueIndex, is_distinctive, may_contain
from headwater.lake._rules.fields import Field, walk
from headwater.lake._rules.hashes import as_bytes, has_one_spelling, spelling
from headwater.lake._rules.names import ADDRESS, rule_error
from headwater.lake._state.rules import Rules, field_names, field_paths
from headwater.lake._state.state import State

# A field of short values, such as ids, is only a copy if this many distinct ones are repeated.
_VALUES_MIN = 10
# A field is only searched for short values if a quarter of a sample of this size has one.
_SAMPLE_SIZE = 24


def check_no_copies(rows: TableRows, state: State) -> None:
    """Raises a `MisuseError` that asks for a rule for such a field."""
    rules = state.reading.rules
    fields = list(walk(pa.record_batch(rows)))
    # An offset can equal an id, and `checks.py` asks about the key and the headers.
    stored = field_paths(state.fields) - {*DECODED}
    remaining = [field for field in fields if field.path in stored and not rules.applies_to(field.path)]
    removed = _comparable([field for field in fields if rules.removes(field.path)], with_keys=False)
    # This comes first, because the other errors would quote such a name.
    _check_names(removed, state)
    _check_addresses(remaining, rules)
    remaining = _comparable(remaining, with_keys=True)
    if copy := _first_containing(removed, remaining) or _first_mostly_repeated(removed, remaining):
        raise rule_error(f"`{copy.path}` repeats a dropped or hashed field of its record")


def _check_names(removed: list[Field], state: State) -> None:
    """A JSON key becomes the name of a field, so it must not have a removed value either."""
    paths = [names for names, _ in field_names(state.fields) if is_distinctive(names[-1].encode())]
    paths = [names for names in paths if not state.reading.rules.applies_to(".".join(names))]
    if not paths:
        return
    candidates = [value for field in map(_maybe_distinctive, removed) for value in field.values.unique().to_pylist()]
    values = ValueIndex(filter(is_distinctive, candidates))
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


def _comparable(fields: list[Field], *, with_keys: bool) -> list[Field]:
    """Spells the values as bytes, so that `17` equals `17.0` and `"17"`. Leaves out nulls, and what has no hash."""
    spelled = []
    for path, values, rows in (_as_scalars(field, with_keys) for field in fields):
        if has_one_spelling(values.type) and values.null_count < len(values):
            texts = as_bytes(values.drop_null())
            # A float becomes such text in a column that also has texts.
            if pc.ends_with(texts, ".0").true_count:
                texts = pc.replace_substring_regex(texts, r"^(\d+)\.0$", r"\1")
            spelled.append(Field(path, texts, rows.filter(values.is_valid())))
    return spelled


def _as_scalars(field: Field, with_keys: bool) -> Field:
    """Converts a `variant` to its leaves, floats and decimals to the whole ones, and a map to its keys."""
    type = field.values.type
    if isinstance(field.values, pa.ExtensionArray) and field.texts:
        documents = (json.loads(text or "null", parse_int=str) for text in field.texts.to_pylist())
        leaves = pa.array([list(_leaves(each, with_keys)) for each in documents], pa.list_(pa.binary()))
        return Field(field.path, leaves.flatten(), field.rows.take(pc.list_parent_indices(leaves)))
    if pa.types.is_floating(type) or pa.types.is_decimal(type):
        whole = _where(field, pc.equal(pc.trunc(field.values), field.values))
        return whole._replace(values=pa.array(map(spelling, whole.values.to_pylist()), pa.binary()))
    return field.entries()[0] if with_keys and pa.types.is_map(type) else field


def _leaves(value: object, with_keys: bool) -> Iterator[bytes | None]:
    """Spells the values inside decoded JSON."""
    if isinstance(value, dict):
        value = [*value, *value.values()] if with_keys else [*value.values()]
    if isinstance(value, list):
        for each in value:
            yield from _leaves(each, with_keys)
    else:
        yield spelling(value)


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
        if not may_contain(texts, joined[at]):
            continue
        index = ValueIndex(filter(is_distinctive, lists[at].as_py()))
        if index.is_any_in(texts):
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


def _first_mostly_repeated(removed: list[Field], remaining: list[Field]) -> Field | None:
    """Finds a field whose values mostly contain a removed one of their record."""
    removed = [field for field in removed if pc.count_distinct(field.values).as_py() >= _VALUES_MIN]
    if not removed:
        return None
    rows, _, lists = _by_row(removed)
    positions = {row: at for at, row in enumerate(rows)}

    @cache
    def index_of(row: int) -> ValueIndex:
        return ValueIndex(lists[positions[row]].as_py() if row in positions else ())

    return next((field for field in remaining if _is_copy(field, index_of)), None)


def _is_copy(field: Field, index_of: Callable[[int], ValueIndex]) -> bool:
    """Short values occur by chance, so over two thirds of the field's distinct values must have one."""
    distinct = pa.table({"row": field.rows, "value": field.values}).group_by("value", use_threads=False)
    firsts = distinct.aggregate([("row", "min")])
    if len(firsts) < _VALUES_MIN:
        return False
    sample = firsts.take(random.Random(0).sample(range(len(firsts)), min(len(firsts), _SAMPLE_SIZE))).to_pylist()
    if 4 * sum(index_of(each["row_min"]).is_any_in(each["value"]) for each in sample) < len(sample):
        return False
    found: set[bytes] = set()
    hits: set[bytes] = set()
    misses: set[bytes] = set()
    for row, text in zip(field.rows.to_pylist(), field.values.to_pylist(), strict=True):
        values = set(index_of(row).found_in(text))
        found |= values
        (hits if values else misses).add(text)
        if 2 * len(misses) >= len(firsts):
            return False
    return len(found) >= _VALUES_MIN and len(hits) > 2 * len(misses)
