"""Waits for a condition. Tests use these functions instead of their own loops with a deadline."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator

# The deadline only ends a test that hangs, so it leaves room for a busy machine.
SECONDS_MAX = 90

Explanation = str | Callable[[], object]


def until(
    holds: Callable[[], object],
    what: Explanation = "",
    *,
    between: Callable[[], object] = lambda: time.sleep(0.05),
    seconds_max: float = SECONDS_MAX,
) -> None:
    """Calls `holds` until it returns a true value.

    `what` explains a timeout, and is called at that moment if it is a function. `between` runs after each check that
    fails. By default it sleeps, but it can also do the work that the condition needs, such as polling a consumer.
    """
    for _ in _failed_checks(holds, what, seconds_max):
        between()


async def until_async(holds: Callable[[], object], what: Explanation = "") -> None:
    """Like `until`, but lets the event loop run between the calls."""
    for _ in _failed_checks(holds, what, SECONDS_MAX):
        await asyncio.sleep(0.005)


def _failed_checks(holds: Callable[[], object], what: Explanation, seconds_max: float) -> Iterator[None]:
    deadline = time.monotonic() + seconds_max
    while not holds():
        assert time.monotonic() < deadline, f"timed out: {what() if callable(what) else what}"
        yield
