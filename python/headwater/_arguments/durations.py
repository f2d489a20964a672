"""Reads durations: a number of seconds, a `timedelta`, or text such as `30s`."""

from __future__ import annotations

from datetime import timedelta
from typing import TypeAlias

from headwater._headwater import duration_seconds
from headwater.errors import MisuseError

Duration: TypeAlias = float | str | timedelta


def seconds(name: str, duration: Duration, least: float = 0) -> float:
    """Converts the argument `name`, which must be at least `least` seconds."""
    result = duration_seconds(name, duration)
    if result < least:
        raise MisuseError(f"`{name}` must be at least {least:g} s, got {duration!r}", arguments={name: None})
    return result


def milliseconds(name: str, duration: Duration, least: int = 0) -> int:
    """Converts the argument `name`, which must be at least `least` milliseconds."""
    return round(1000 * seconds(name, duration, least / 1000))
