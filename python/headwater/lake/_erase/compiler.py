"""Decides in which columns of a table each condition of a filter is searched for, or refuses it."""

from __future__ import annotations

from headwater._headwater import FieldFilter
from headwater._sources.names import KEY_ERRORS, OPTIONAL_COLUMNS, VALUE_ERRORS
from headwater.errors import MisuseError
from headwater.lake._erase.matching import KEY, Condition, InRaw, Matcher, Test
from headwater.lake._rules.options import digest, given_secret
from headwater.lake._state.reading import Envelope
from headwater.lake._state.rules import field_paths
from headwater.lake._state.state import State

_VALUE_ROOTS = ("__value", "$")
# The types whose values may have fields that are not columns.
_OPEN_TYPES = ("variant", "map")


class Compiler:
    def __init__(self, filter: str, state: State) -> None:
        self._state = state
        self._conditions = [Condition(*each) for each in FieldFilter(filter).conditions]
        names = state.fields.names
        self._key = state.record.key if state.record.key in names else None
        self._raw_values = [name for name in (state.record.value, VALUE_ERRORS[1]) if name in names]
        self._raw_keys = [KEY_ERRORS[1]] if KEY_ERRORS[1] in names else []

    def matcher(self) -> Matcher:
        return Matcher(list(map(self._compile, self._conditions)), self._key, self._raw_values + self._raw_keys)

    def _compile(self, condition: Condition) -> Test:
        opposite = condition._replace(operator="=" if condition.operator == "!=" else "!=")
        wanted = opposite if condition.holds_if_missing else condition
        in_raw = [InRaw(name, wanted, self._is_exact(name, wanted)) for name in self._raw_columns(wanted)]
        if not self._is_column(condition):
            self._check_raw(condition)
            return Test(condition, [], set(), in_raw)
        other_cases = self._other_cases(wanted)
        is_missing = wanted._replace(operator="=", operand="null", is_quoted=False)
        texts = [self._as_stored(wanted), *(f"{is_missing} and {self._as_stored(each)}" for each in other_cases)]
        columns = {each.field[0] for each in (wanted, *other_cases)}
        return Test(condition, list(map(FieldFilter, texts)), columns, in_raw)

    def _is_exact(self, column: str, condition: Condition) -> bool:
        """Returns whether a raw column has decoded records, in which no envelope can hide the field."""
        reading = self._state.reading
        is_decoded = reading.has_fields and column == self._state.record.value
        return is_decoded and (reading.formats.envelope is Envelope.ABSENT or self._is_column(condition))

    def _check_raw(self, condition: Condition) -> None:
        """Raises a `MisuseError` unless only the bytes of the values can have this field."""
        path = ".".join(condition.path)
        problem = f"the table has no column `{path}`"
        if not self._may_be_raw(condition):
            raise MisuseError(problem, hint=f"choose from {', '.join(self._state.fields.names)}")
        if all(each.holds_if_missing for each in self._conditions if each.path == condition.path):
            hint = f"add `and {path} != null`, so that only the records with this field match"
            raise MisuseError(f"{problem}, so a wrong spelling would erase all rows", hint=hint)

    def _may_be_raw(self, condition: Condition) -> bool:
        if condition.is_on_key:
            return False
        if not condition.field:
            return bool(self._raw_values)
        reading = self._state.reading
        is_partial = reading.columns.chosen or reading.formats.envelope is not Envelope.ABSENT
        has_all_fields = reading.has_fields and reading.infers_fields and not is_partial
        return self._state.record.value in self._raw_values and not has_all_fields

    def _other_cases(self, condition: Condition) -> list[Condition]:
        """Returns the condition for each field whose name only differs in case. A row may have one of them instead."""
        path = ".".join(condition.field)
        paths = field_paths(self._state.fields) - {path}
        similar = [each for each in paths if each.casefold() == path.casefold()]
        return [condition._replace(path=each.split(".")) for each in similar if condition.field == condition.path]

    def _is_column(self, condition: Condition) -> bool:
        if condition.path == [KEY] or (condition.is_on_key and not self._state.reading.formats.key_format):
            return self._key is not None
        types = self._state.fields.types()
        parents = [tuple(condition.field[:end]) for end in range(1, len(condition.field))]
        is_inside = any(types.get(parent) in _OPEN_TYPES for parent in parents)
        has_fields = self._state.reading.has_fields or condition.is_on_key
        return has_fields and (is_inside or ".".join(condition.field) in field_paths(self._state.fields))

    def _as_stored(self, condition: Condition) -> str:
        """Returns a condition on the stored value, which may be a hash."""
        rules = self._state.reading.rules
        path = ".".join(condition.field)
        if condition.is_null_test or not rules.hashes(path):
            return str(condition)
        if not condition.is_equality:
            raise MisuseError(f"`{path}` is hashed, so only `=` and `!=` can compare it")
        hashed = digest(given_secret(rules.fingerprint), condition.operand.encode())
        return str(condition._replace(operand=hashed, is_quoted=True))

    def _raw_columns(self, condition: Condition) -> list[str]:
        if condition.is_on_key:
            return self._raw_keys
        is_of_record = condition.path[0] in OPTIONAL_COLUMNS and condition.path[0] not in _VALUE_ROOTS
        return [] if is_of_record and self._is_column(condition) else self._raw_values
