"""Reads durations: a number of seconds, a `timedelta`, or text such as `30s`."""

from __future__ import annotations

import re
from datetime import timedelta
from typing import TypeAlias

from headwater.errors import MisuseError

Duration: TypeAlias = float | str | timedelta

_UNIT_SECONDS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86_400}
_PART = r"(\d+)(ms|s|m|h|d)"


def seconds(name: str, duration: Duration, least: float = 0) -> float:
    """Converts the argument `name`, which must be at least `least` seconds."""
    if isinstance(duration, timedelta):
        result = duration.total_seconds()
    elif isinstance(duration, int | float) and not isinstance(duration, bool):
        result = duration
    elif isinstance(duration, str) and re.fullmatch(f"({_PART})+", duration):
        result = sum(int(count) * _UNIT_SECONDS[unit] for count, unit in re.findall(_PART, duration))
    else:
        expected = "seconds, a timedelta, or text like `500ms`, `30s`, `1h30m` or `7d`"
        raise MisuseError(f"`{name}` expects {expected}, got {duration!r}", arguments={name: None})
    if not result >= least:
        raise MisuseError(f"`{name}` must be at least {least:g} s, got {duration!r}", arguments={name: None})
    return result


def milliseconds(name: str, duration: Duration, least: int = 0) -> int:
    """Converts the argument `name`, which must be at least `least` milliseconds."""
    return round(1000 * seconds(name, duration, least / 1000))
