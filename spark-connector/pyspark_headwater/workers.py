"""Checks from the driver whether the Python interpreter of Spark's workers has the required packages.

Without them, no code of this package runs there that could explain the problem.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
from contextlib import suppress

import pyspark

from pyspark_headwater.errors import warn

_SECONDS_MAX = 60
_CHECK = "from importlib.util import find_spec; assert find_spec('headwater') and find_spec('pyspark_headwater')"


def warn_of_local_workers() -> None:
    """Warns if a local session is running whose workers lack the packages. Other masters have other machines."""
    # The package `pyspark-client` has no contexts.
    running = pyspark.SparkContext._active_spark_context if hasattr(pyspark, "SparkContext") else None
    if running is None or not str(running.master).startswith("local"):
        return
    python = shutil.which(running.pythonExec)
    if python == sys.executable:
        return
    with suppress(OSError, subprocess.SubprocessError):
        command = [python or "", "-c", _CHECK]
        if not python or subprocess.run(command, capture_output=True, check=False, timeout=_SECONDS_MAX).returncode:
            warn(
                f"Spark starts its workers with {python or running.pythonExec}, which does not have headwater-spark",
                hint=f"set PYSPARK_PYTHON to {sys.executable} and restart the Spark session",
            )
