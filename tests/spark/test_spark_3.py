"""What works with Spark 3.5. `make run-spark-3.5` installs that version and runs this file."""

from __future__ import annotations

import importlib
from pathlib import Path

import pytest
from pyspark.sql import SparkSession
from support.server import Server
from support.snippets import SPARK_3_PAGE, run_page
from support.spark.session import JARS, QUICK_JVM

pytestmark = pytest.mark.slow


def test_the_connector_asks_for_spark_4() -> None:
    with pytest.raises(ImportError, match=r"needs Spark 4\.0 or later, but this is Spark 3\.5"):
        importlib.import_module("pyspark_headwater")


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
    monkeypatch.chdir(tmp_path)
    try:
        run_page(SPARK_3_PAGE, own_server.bootstrap)
    finally:
        if session := SparkSession.getActiveSession():
            session.stop()
