"""The only code that depends on the wording of the decoder's errors, which have no attributes for their parts.

`test_engine_text.py` fails if that wording changes.
"""

from __future__ import annotations

from headwater.errors import HeadwaterError


def without_values(message: str) -> str:
    """Cuts off the value that a message quotes: "expected a long, got 'x'" becomes "expected a long"."""
    return message.partition(", got ")[0]


def is_misfit(message: str) -> bool:
    """Returns whether the record was decoded, and only has a value that does not fit its column."""
    return message.partition(" is bad: ")[2].startswith("field `")


def is_about_key(message: str) -> bool:
    return ": the key at offset " in message.partition(" is bad: ")[0]


def advice_for_exports(error: HeadwaterError) -> str:
    """Returns the hint without its last clause if that suggests `bad_rows`, which an export explains differently."""
    hint = error.hint or ""
    return hint.rpartition("; ")[0] if "bad_rows" in error.arguments else hint
