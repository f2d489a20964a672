"""The page for Spark users also runs through Spark Connect."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support import REPOSITORY
from support.server import Server, free_port

# A separate process, because one process cannot have both kinds of session. The page continues with this session.
CLIENT = """
import sys
from pyspark.sql import SparkSession
from support.snippets import ROOT, run_page

# Only the server needs the wheel.
sys.modules.update(headwater=None)
spark = SparkSession.builder.getOrCreate()
assert type(spark).__module__ == "pyspark.sql.connect.session"
run_page(ROOT / "docs/start/spark.md", sys.argv[1])
"""
# Runs until its input is closed.
SERVER = """
import sys
from pathlib import Path
from support.spark.session import local_session

settings = {
    "spark.plugins": "org.apache.spark.sql.connect.SparkConnectPlugin",
    "spark.connect.grpc.binding.address": "127.0.0.1",
    "spark.connect.grpc.binding.port": sys.argv[1],
}
with local_session(Path.cwd(), quick=True, settings=settings):
    print("ready", flush=True)
    sys.stdin.read()
"""


@pytest.mark.slow
def test_batches_streams_and_avro(own_server: Server, tmp_path: Path) -> None:
    port = free_port()
    path = os.pathsep.join([str(REPOSITORY / "tests"), os.environ["PYTHONPATH"]])
    variables = os.environ | {"PYTHONPATH": path}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", SERVER, str(port)], env=variables, cwd=tmp_path, **pipes) as server:
        assert b"ready\n" in server.stdout
        variables["SPARK_REMOTE"] = f"sc://127.0.0.1:{port}"
        subprocess.run([sys.executable, "-c", CLIENT, own_server.bootstrap], env=variables, cwd=tmp_path, check=True)
