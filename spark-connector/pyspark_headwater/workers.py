"""Checks from the driver whether the Python interpreter of Spark's workers has the required packages.

Without them Spark does not find the data source, so no code of this package runs that could explain the problem.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from contextlib import suppress

from pyspark import SparkContext

from pyspark_headwater.errors import MissingWheelError, warn

_SECONDS_MAX = 60
_CHECK = """
import importlib.util as util, sys
missing = [name for name in ("headwater", "pyspark_headwater") if util.find_spec(name) is None]
sys.exit(" and ".join(missing))
"""


def warn_of_local_workers() -> None:
    """Warns if a local session is running whose workers lack the packages. Other masters have other machines."""
    running = SparkContext._active_spark_context
    if running is None or not str(running.master).startswith("local"):
        return
    try:
        with suppress(OSError, subprocess.SubprocessError):
            check_workers()
    except MissingWheelError as error:
        warn(str(error))


def check_workers() -> None:
    """Checks the interpreter that Spark uses for its workers on this machine.

    Raises:
        MissingWheelError: it does not exist, or cannot import `headwater` or `pyspark_headwater`; the message says what
            to set.
    """
    running = SparkContext._active_spark_context
    python = os.environ.get("PYSPARK_PYTHON", "python3") if running is None else running.pythonExec
    again = "" if running is None else " and restart the Spark session"
    advice = f"set PYSPARK_PYTHON to {sys.executable}{again}"
    found = shutil.which(python)
    if found is None:
        raise MissingWheelError(f"Spark would start its workers with {python}, which does not exist", hint=advice)
    if found == sys.executable:
        return
    done = subprocess.run([found, "-c", _CHECK], capture_output=True, text=True, check=False, timeout=_SECONDS_MAX)
    if done.returncode != 0:
        # `_CHECK` exits with the name of the missing package, which is the last line of stderr.
        missing = done.stderr.strip().splitlines()[-1:] or ["headwater"]
        raise MissingWheelError(f"Spark starts its workers with {found}, which does not have {missing[0]}", hint=advice)
