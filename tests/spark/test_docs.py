"""The code for Spark in the documentation and in examples/ runs, and prints what the text says."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from pyspark.sql import SparkSession
from support.server import Server
from support.snippets import EXAMPLES, ROOT, SAIL_PAGE, SPARK_3_PAGE, needs_spark, pages, run_example, run_page

PAGES = [page for page in pages() if needs_spark(page) and page not in (SAIL_PAGE, SPARK_3_PAGE)]


@pytest.fixture(autouse=True)
def _in_an_empty_directory(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    # Some pages set it; it is restored after the test.
    monkeypatch.setenv("PYSPARK_PYTHON", os.environ["PYSPARK_PYTHON"])


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_page(page: Path, own_server: Server, spark: SparkSession) -> None:
    run_page(page, own_server.bootstrap, {"spark": spark})


def test_the_example_of_a_stream(spark: SparkSession) -> None:
    run_example(EXAMPLES / "spark_stream.py")
