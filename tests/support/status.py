"""Waits for a result of `headwater cluster status`."""

from __future__ import annotations

import re

from support.server import headwater
from support.waiting import until

HEALTHY = 0
DEGRADED = 3
UNAVAILABLE = 4


def until_status(bootstrap: str, code: int, headline: str) -> str:
    """Waits until the status has this exit code and its first line matches, and returns the output."""
    texts: list[str] = []

    def is_reached() -> bool:
        done = headwater("cluster", "status", "--bootstrap", bootstrap, check=False)
        texts.append(done.stdout.decode())
        return done.returncode == code and re.match(headline, texts[-1]) is not None

    try:
        until(is_reached, headline)
    except AssertionError as error:
        raise AssertionError(texts[-1]) from error
    return texts[-1]
