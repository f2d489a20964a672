"""Decides how many threads a task uses, so that a read with few tasks uses the idle cores of its executor."""

from __future__ import annotations

import os
import re
from collections.abc import Callable

from pyspark import TaskContext

THREADS_MAX = 256


def task_threads(task_count: int | None = None) -> int:
    """Returns the threads of this task, which is one of `task_count`. Without that, it uses its own cores."""
    task = TaskContext.get()
    if task is None:
        return 1
    shared = executor_cores(task.getLocalProperty) // task_count if task_count else 0
    return min(max(task.cpus(), shared, 1), THREADS_MAX)


def executor_cores(setting: Callable[[str], str | None]) -> int:
    """Returns the cores of an executor, or 1 if Spark's settings do not tell.

    All tasks of a read may run on the same executor, so the cores of the others do not count.
    """
    if local := re.fullmatch(r"local\[(\d+|\*)(,.*)?]", setting("spark.master") or ""):
        if local[1] == "*":
            return os.cpu_count() or 1
        return int(local[1])
    return int(setting("resource.executor.cores") or setting("spark.executor.cores") or 1)
