"""Takes apart the decoder's error about a bad record, which has no attributes for its parts.

    orders-0: the value at offset 7 is bad: field `n`: expected a long, got 'x'
    └─────────── place ───────────┘         └─────────── reason ──────────────┘

No other code depends on this wording, and `test_engine_text.py` fails if it changes.
"""

from __future__ import annotations

from headwater.errors import HeadwaterError

_BEFORE_REASON = " is bad: "


def without_values(message: str) -> str:
    """Cuts off the value that a message quotes: "expected a long, got 'x'" becomes "expected a long"."""
    return message.partition(", got ")[0]


def is_misfit(message: str) -> bool:
    """Returns whether the record was decoded, and only has a value that does not fit its column."""
    _, _, reason = message.partition(_BEFORE_REASON)
    return reason.startswith("field `")


def is_about_key(message: str) -> bool:
    place, _, _ = message.partition(_BEFORE_REASON)
    return ": the key at offset " in place


def advice_for_exports(error: HeadwaterError) -> str:
    """Returns the hint without its last choice if that is `bad_rows`, which an export explains differently."""
    choices = (error.hint or "").split("; ")
    return "; ".join(choices[:-1] if "bad_rows" in error.arguments else choices)
