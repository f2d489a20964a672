"""Decides when Apache Kafka may be measured.

A JVM compiles the code that runs often, which can take minutes on a small machine. Until then, Kafka is several times
slower than in production. So a workload is repeated until its rate has stopped rising and the compiler is almost idle.
The rate alone is not enough: it can stay level for a while and rise again when more code has been compiled.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from statistics import median
from typing import NamedTuple

#: The last runs are compared with as many runs before them.
WINDOW = 3
#: The largest rise between the medians of the two windows.
RISE_MAX = 0.05
#: The largest share of the compiler threads in the server's CPU time, during the last window.
COMPILER_SHARE_MAX = 0.05

RULE = (
    f"the median rate of {WINDOW} runs was at most {RISE_MAX * 100:.0f} % above that of the {WINDOW} runs before them, "
    f"and the JIT compiler used at most {COMPILER_SHARE_MAX * 100:.0f} % of Kafka's CPU time"
)


class Run(NamedTuple):
    """One run of a workload during the warm-up."""

    #: The rate of each part of the workload, such as producing and consuming. Higher is faster.
    rates: Sequence[float]
    cpu_seconds: float
    #: The part of `cpu_seconds` that the JIT compiler used.
    compiler_seconds: float


def is_warm(runs: Sequence[Run]) -> bool:
    """Returns whether the runs so far satisfy `RULE`."""
    if len(runs) < 2 * WINDOW:
        return False
    before = runs[-2 * WINDOW : -WINDOW]
    last = runs[-WINDOW:]
    if sum(run.compiler_seconds for run in last) > COMPILER_SHARE_MAX * sum(run.cpu_seconds for run in last):
        return False
    return all(
        median(run.rates[part] for run in last) <= (1 + RISE_MAX) * median(run.rates[part] for run in before)
        for part in range(len(runs[0].rates))
    )


def warm_up(run: Callable[[], Run], seconds_max: float, clock: Callable[[], float] = time.monotonic) -> bool:
    """Repeats `run` until Kafka is warm. Returns false if it is not after `seconds_max`."""
    runs: list[Run] = []
    deadline = clock() + seconds_max
    while not is_warm(runs):
        if clock() >= deadline:
            return False
        runs.append(run())
    return True
