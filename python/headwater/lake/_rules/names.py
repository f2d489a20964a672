"""The names that can reveal a removed field, and the errors that ask for a rule. All steps share these."""

from __future__ import annotations

import re

from headwater._headwater import TableColumns
from headwater._sources.names import DECODED, KEY_ERRORS, VALUE_ERRORS
from headwater.errors import MisuseError
from headwater.lake._rules.contained import folded_text
from headwater.lake._state.rules import Rules, field_names

# The columns with a whole key or value, or with a reason that quotes a part of it.
RAW_COLUMNS = (DECODED.value, "__key_bytes", *VALUE_ERRORS, *KEY_ERRORS)
ARGUMENTS = dict.fromkeys(
    ["drop", "hash", "keep", "filter", "columns", "original_values", "value_format", "exclude", "dead_letters"]
)
CHOICE = "add it to `drop` or `hash`, or to `keep` if the table may store it"

# Arrow also runs this expression, and can neither look ahead nor skip comments.
_NO_NAME = r"""\s"'`@\\"""
_NO_DOMAIN = rf"{_NO_NAME}/:,"
# `example`, `163` or `3xl`, but not the scale of an image, as in `logo@2x.png` or `logo@1.5x.png`.
_DOMAIN_START = rf"(?:[^{_NO_DOMAIN}\d]|\d[^{_NO_DOMAIN}xX.]|\d[xX][A-Za-z\d])"
_DOMAIN = rf"{_DOMAIN_START}[^{_NO_DOMAIN}]*\.[A-Za-z]{{2,}}"
# What begins like a scale needs a common ending: `2x.com` or `1.co.uk`.
_DOMAIN_LIKE_SCALE = r"\d[xX]?(?:\.(?:com|net|org|[a-z]{2}))+\b"
# An email address identifies a person wherever it stands, also as the name of a field.
ADDRESS = re.compile(rf"[^{_NO_NAME}]+@(?:{_DOMAIN}|{_DOMAIN_LIKE_SCALE})")


def address_fields(columns: TableColumns) -> dict[str, tuple[str, ...]]:
    """Returns the fields whose name has an email address, with the parts of their paths."""
    return {".".join(names): names for names, _ in field_names(columns) if ADDRESS.search(folded_text(names[-1]))}


def new_addresses(rules: Rules, found: TableColumns, stored: TableColumns) -> dict[str, tuple[str, ...]]:
    """Returns the `address_fields` that get no column."""
    known = address_fields(stored)
    new = {path: names for path, names in address_fields(found).items() if path not in known}
    return {path: names for path, names in new.items() if not (rules.removes(path) or rules.keeps(path))}


def rule_error(problem: str, hint: str | None = CHOICE) -> MisuseError:
    return MisuseError(problem, hint=hint, arguments=ARGUMENTS)


def unreachable_error(path: str) -> MisuseError:
    return MisuseError(
        f"`{path}` has other values than objects with columns, so a rule cannot reach inside it",
        hint=f"drop all of `{path}`, or name its fields as a `struct` in `value_schema`",
        arguments={"value_schema": None},
    )
