"""What works with Spark 3.5. `make run-spark-3.5` installs that version and runs this file."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from pyspark.sql import SparkSession
from support.server import Server
from support.snippets import SPARK_3_PAGE, run_page
from support.spark.session import JARS, QUICK_JVM

pytestmark = pytest.mark.slow


def test_a_batch_without_jars(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYSPARK_PYTHON", sys.executable)
    # The guide's session has JARs, so this one needs another JVM.
    program = "import sys; sys.path[:0] = sys.argv[1:]; from support.spark.loading import main; main()"
    subprocess.run([sys.executable, "-c", program, str(Path(__file__).parents[1])], check=True, timeout=280)


def test_the_guide(own_server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = {
        "spark.master": "local[2]",
        "spark.ui.enabled": "false",
        "spark.driver.extraJavaOptions": QUICK_JVM,
        "spark.jars.ivy": JARS.with_name("ivy"),
        "spark.databricks.delta.snapshotPartitions": 1,
    }
    (tmp_path / "spark-defaults.conf").write_text("".join(f"{name} {value}\n" for name, value in settings.items()))
    monkeypatch.setenv("SPARK_CONF_DIR", str(tmp_path))
    monkeypatch.setenv("PYSPARK_PYTHON", sys.executable)
    monkeypatch.chdir(tmp_path)
    try:
        run_page(SPARK_3_PAGE, own_server.bootstrap)
    finally:
        if session := SparkSession.getActiveSession():
            session.stop()
