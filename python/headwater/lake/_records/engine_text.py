"""Takes apart the decoder's error about a bad record, which has no attributes for its parts.

    orders-0: the value at offset 7 is bad: field `n`: expected a long, got 'x'
    └─────────── place ───────────┘         └─────────── reason ──────────────┘

No other code depends on this wording, and `test_engine_text.py` fails if it changes.
"""

from __future__ import annotations

from headwater.errors import HeadwaterError

_BEFORE_REASON = " is bad: "
# Comes before the value that a reason quotes, which is the end of the message.
_BEFORE_VALUE = ", got "
# Begins the reason if the record was decoded.
_FIELD_REASON = "field `"
_KEY_PLACE = ": the key at offset "
_BETWEEN_CHOICES = "; "


def without_values(message: str) -> str:
    """Cuts off the value that a message quotes: "expected a long, got 'x'" becomes "expected a long"."""
    before_value, _, _ = message.partition(_BEFORE_VALUE)
    return before_value


def is_misfit(message: str) -> bool:
    """Returns whether the record was decoded, and only has a value that does not fit its column."""
    _, _, reason = message.partition(_BEFORE_REASON)
    return reason.startswith(_FIELD_REASON)


def is_about_key(message: str) -> bool:
    place, _, _ = message.partition(_BEFORE_REASON)
    return _KEY_PLACE in place


def advice_for_exports(error: HeadwaterError) -> str:
    """Returns the hint without its last choice if that is `bad_rows`, which an export explains differently."""
    choices = (error.hint or "").split(_BETWEEN_CHOICES)
    return _BETWEEN_CHOICES.join(choices[:-1] if "bad_rows" in error.arguments else choices)
