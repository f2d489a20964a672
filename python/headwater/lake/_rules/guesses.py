"""Guesses where a removed field appears again. Names and texts are compared as `contained.folded` spells them.

catches                                      misses
its name, for a column or a JSON key         another name; a name in text without quotes and a colon
an email address as a JSON key               other private keys, unless they have a distinctive value of the batch
an email address in a text                   all of them, unless the name of a rule contains `mail`
a distinctive value, such as a phone number  one of another record; a part of it; its hash or Base64
short values, such as words and dates        fewer than ten different ones, or in at most two thirds of a field
"""

from __future__ import annotations

import json
import random
import re
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache

import pyarrow as pa
import pyarrow.compute as pc

from headwater._headwater import TableRows
from headwater._sources.names import DECODED, OPTIONAL_COLUMNS
from headwater.lake._rules import contained
from headwater.lake._rules.contained import SEPARATOR, ValueIndex, folded_text, is_distinctive, may_contain
from headwater.lake._rules.fields import Field, walk
from headwater.lake._rules.hashes import as_bytes, has_one_spelling, spelling
from headwater.lake._rules.names import ADDRESS, RAW_COLUMNS, rule_error
from headwater.lake._state.rules import Rules, field_names, field_paths
from headwater.lake._state.state import State

# A field is a copy if over two thirds of a sample of its values contain a short value, and this many of those differ.
_VALUES_MIN = 10
_SAMPLE_SIZE = 75
# A smaller batch may have too few values for that.
_ROWS_MIN = 1000

# Reads about this many records of the topic before the new rows, and as many after them.
NearbyRows = Callable[[int], Iterable[TableRows]]


def check_no_similar_names(state: State) -> None:
    for parts, _ in field_names(state.fields):
        path = ".".join(parts)
        if is_similar_name(parts[-1], state.reading.rules) and not state.reading.rules.applies_to(path):
            raise rule_error(f"the records also have `{path}`, whose name is that of a dropped or hashed field")


def check_no_copies(batch: pa.RecordBatch, state: State, nearby: NearbyRows | None = None) -> None:
    removed, remaining = _fields(batch, state)
    # This comes first, because the other errors would quote such a key.
    _check_keys(removed, state)
    for field in remaining if any("mail" in rule.casefold() for rule in state.reading.rules.paths) else ():
        if _rows_matching(field, ADDRESS.pattern, needs=r"@|%40|\\u0040"):
            raise rule_error(f"the records also have email addresses in `{field.path}`")
    remaining = _comparable(remaining, with_keys=True)
    copies = _with_distinctive_values(removed, remaining) or _with_short_values(removed, remaining, _VALUES_MIN)
    if not copies and nearby and len(batch) < _ROWS_MIN:
        # One short value makes a field a suspect, and the records around the batch decide.
        suspects = _with_short_values(removed, remaining, values_min=1)
        for more in in_large_batches(nearby(_ROWS_MIN)) if suspects else ():
            removed, remaining = _fields(more, state)
            copies |= suspects & _with_short_values(removed, _comparable(remaining, with_keys=True), _VALUES_MIN)
    if copies:
        raise rule_error(f"`{min(copies)}` repeats a dropped or hashed field of its record")


def rows_with_private_key(field: Field, rules: Rules) -> pa.Array:
    """Finds a similar name or an address as a key of a map, or in text such as `"email":` and `'email':`."""
    key = f"(?:{_similar_names(rules.paths)}|{ADDRESS.pattern})"
    if pa.types.is_map(field.values.type):
        return _rows_matching(field.entries()[0], f"^{key}$", needs="")
    return _rows_matching(field, rf"""["']{key}["']\s*:""", needs=r"""["']|%2[27]|\\u002[27]""")


def is_similar_name(name: str, rules: Rules) -> bool:
    return bool(re.fullmatch(_similar_names(rules.paths), folded_text(name)))


@lru_cache
def _similar_names(paths: frozenset[str]) -> str:
    """Returns a regular expression for Python and Arrow. For `user.email`, it matches `Email` and `e-mail` too."""
    names = sorted(map(folded_text, {rule.rpartition(".")[2] for rule in paths} - {*OPTIONAL_COLUMNS, *RAW_COLUMNS}))
    patterns = [*map(re.escape, names), *("[-_ ]?".join(filter(str.isalnum, name)) for name in names)]
    return "|".join(filter(None, patterns)) or r"[^\s\S]"


def _rows_matching(field: Field, pattern: str, needs: str) -> pa.Array:
    """Searches the folded texts. Folding is slow, so it skips plain ASCII and the texts that do not match `needs`."""
    if not field.texts:
        return field.rows[:0]
    _, texts, rows = field._replace(values=field.texts).where(pc.match_substring_regex(field.texts, needs))
    is_unusual = pc.match_substring_regex(texts, r"[\\%[:^ascii:]]")
    folded = pa.array(map(folded_text, texts.filter(is_unusual).to_pylist()), texts.type)
    texts = pc.replace_with_mask(pc.ascii_lower(texts), is_unusual, folded)
    return rows.filter(pc.match_substring_regex(texts, pattern))


def in_large_batches(batches: Iterable[TableRows]) -> Iterator[pa.RecordBatch]:
    """Joins batches until each has `_ROWS_MIN` rows."""
    remaining = map(pa.record_batch, filter(None, batches))
    for first in remaining:
        joined = [first]
        while sum(map(len, joined)) < _ROWS_MIN and (more := next(remaining, None)):
            joined.append(more)
        yield from pa.Table.from_batches(joined).combine_chunks().to_batches()


def _fields(batch: pa.RecordBatch, state: State) -> tuple[list[Field], list[Field]]:
    """Returns the removed fields in comparable form, and the stored fields that have no rule."""
    rules = state.reading.rules
    fields = list(walk(batch))
    # Leave out the record's own columns: an offset can equal an id, and the key and the headers always need a rule.
    stored = field_paths(state.fields) - {*DECODED}
    removed = _comparable([field for field in fields if rules.removes(field.path)], with_keys=False)
    return removed, [field for field in fields if field.path in stored and not rules.applies_to(field.path)]


def _check_keys(removed: list[Field], state: State) -> None:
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
        whole = field.where(pc.equal(pc.trunc(field.values), field.values))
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


def _at_least(field: Field, length: int) -> Field:
    return field.where(pc.greater_equal(pc.binary_length(field.values), length))


def _maybe_distinctive(field: Field) -> Field:
    return _at_least(field.where(pc.match_substring_regex(field.values, contained.MARK)), contained.LENGTH_MIN)


def _by_row(fields: list[Field]) -> dict[int, bytes]:
    """Returns the values of each row that has any, joined with `SEPARATOR`."""
    if not fields:
        return {}
    table = pa.concat_tables(pa.table({"row": field.rows, "value": field.values}) for field in fields)
    grouped = table.group_by("row", use_threads=False).aggregate([("value", "list")])
    joined = pc.binary_join(grouped["value_list"], pa.scalar(SEPARATOR))
    return dict(zip(grouped["row"].to_pylist(), joined.to_pylist(), strict=True))


def _with_distinctive_values(removed: list[Field], remaining: list[Field]) -> set[str]:
    """Returns the fields that contain a removed distinctive value, in the first row that has such a field."""
    values_by_row = _by_row(list(map(_maybe_distinctive, removed)))
    texts_by_row = _by_row([_at_least(field, contained.PREFIX_BYTES) for field in remaining if values_by_row])
    for row, values in values_by_row.items():
        texts = texts_by_row.get(row, b"")
        # All texts of a row are searched at once. Few rows need the index, and only a hit needs the single fields.
        if not may_contain(texts, values):
            continue
        index = ValueIndex(filter(is_distinctive, values.split(SEPARATOR)))
        in_row = (field.where(pc.equal(field.rows, row)) for field in remaining) if index.is_any_in(texts) else ()
        if paths := {field.path for field in in_row if any(map(index.is_any_in, field.values.to_pylist()))}:
            return paths
    return set()


def _with_short_values(removed: list[Field], remaining: list[Field], values_min: int) -> set[str]:
    """Returns the fields whose values mostly contain a removed one of their record."""
    values_by_row = _by_row([field for field in removed if pc.count_distinct(field.values).as_py() >= values_min])
    return {field.path for field in remaining if values_by_row and len(_repeated(field, values_by_row)) >= values_min}


def _repeated(field: Field, values_by_row: dict[int, bytes]) -> set[bytes]:
    """Returns the removed values that a sample of the field contains; none if a third of the sample has none."""
    distinct = pa.table({"row": field.rows, "value": field.values}).group_by("value", use_threads=False)
    sample = distinct.aggregate([("row", "min")])
    if len(sample) > _SAMPLE_SIZE:
        sample = sample.take(random.Random(0).sample(range(len(sample)), _SAMPLE_SIZE))
    found: set[bytes] = set()
    misses = 0
    for each in sample.to_pylist():
        values = set(ValueIndex(values_by_row.get(each["row_min"], b"").split(SEPARATOR)).found_in(each["value"]))
        found |= values
        misses += not values
        if 3 * misses >= len(sample):
            return set()
    return found
