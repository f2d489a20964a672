"""Starts Spark with `local[2]`, workers on this interpreter, and both Kafka sources.

Tests and benchmarks import this before they start Spark: workers inherit the environment of the JVM.
"""

from __future__ import annotations

import os
import shlex
import sys
from pathlib import Path

import pyspark
from pyspark.sql import SparkSession

from support import REPOSITORY

CONNECTOR = REPOSITORY / "spark-connector"
JARS = Path(os.environ.get("SPARK_CACHE", REPOSITORY / ".cache")) / "spark-jars"
# Same version as in tests/spark/pom.xml.
SPARK_SQL_KAFKA_VERSION = "4.3.0"
WITH_SPARK_SQL_KAFKA = pyspark.__version__ == SPARK_SQL_KAFKA_VERSION

# Avoids two waits of spark-sql-kafka: each task ends with a fetch beyond the last record, which waits half a second,
# and lookups of missing offsets are retried three times, a second apart.
SHORT_WAITS = {"kafka.fetch.max.wait.ms": "10", "fetchOffset.retryIntervalMs": "1"}

# Spark passes these variables to its workers and to the process that discovers `pyspark_*` modules.
sys.path.insert(0, str(CONNECTOR))
os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [str(CONNECTOR), os.environ.get("PYTHONPATH")]))
os.environ["PYSPARK_PYTHON"] = sys.executable
os.environ["SPARK_LOCAL_IP"] = "127.0.0.1"

# Short runs do not benefit from optimized compilation.
QUICK_JVM = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"


def local_session(
    work: Path, *, memory: str = "1g", quick: bool = False, settings: dict[str, str] | None = None
) -> SparkSession:
    """Starts Spark with its files below `work`, and with spark-sql-kafka if its jars match this version.

    Args:
        quick: for tests with many small queries: the JVM and workers start faster but run slower.
        settings: override the defaults.
    """
    builder = (
        SparkSession.builder.master("local[2]")
        .appName("headwater")
        .config("spark.driver.memory", memory)
        .config("spark.driver.bindAddress", "127.0.0.1")
        .config("spark.ui.enabled", "false")
        .config("spark.ui.showConsoleProgress", "false")
        .config("spark.sql.shuffle.partitions", "2")
        .config("spark.sql.session.timeZone", "UTC")
        .config("spark.sql.warehouse.dir", str(work / "warehouse"))
        .config("spark.local.dir", str(work / "local"))
    )
    if quick:
        builder = builder.config("spark.driver.extraJavaOptions", QUICK_JVM)
        # A test may have set another interpreter.
        if os.environ["PYSPARK_PYTHON"] == sys.executable:
            os.environ["PYSPARK_PYTHON"] = str(worker_python(work))
    if WITH_SPARK_SQL_KAFKA:
        jars = sorted(JARS.glob("*.jar"))
        assert jars, f"no jars in {JARS}: run `make spark-jars` first"
        builder = builder.config("spark.jars", ",".join(map(str, jars)))
    session = builder.config(map=settings or {}).getOrCreate()
    session.sparkContext.setLogLevel("ERROR")
    return session


def worker_python(work: Path) -> Path:
    """Returns a script that runs this interpreter for workers, with the installed pyspark.

    Spark puts its pyspark.zip first on their path. Compiled modules from a zip are not cached, so every worker would
    compile about a hundred of them again.
    """
    script = work / "python"
    script.parent.mkdir(parents=True, exist_ok=True)
    script.write_text(
        f'#!/bin/sh\nexport PYTHONPATH="${{PYTHONPATH##*/pyspark.zip:}}"\nexec {shlex.quote(sys.executable)} "$@"\n'
    )
    script.chmod(0o755)
    return script
