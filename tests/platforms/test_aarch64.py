"""The wheel for Linux on Arm, cross-built and run under QEMU. `make run-aarch64` builds it."""

from __future__ import annotations

import random
import signal
import subprocess
import sys
import zipfile
from pathlib import Path

import pyarrow.parquet as pq
import pytest
from support.snippets import ROOT, compare, snippets

pytestmark = [pytest.mark.slow, pytest.mark.linux("QEMU's user mode")]

PREFIX = ROOT / ".cache/aarch64"
WRITE_UNTIL_KILLED = """
import itertools, random, sys, headwater
broker = headwater.Broker(sys.argv[1])
headwater.Admin(broker).create_topic("t", partitions=1)
codecs = "none", "gzip", "snappy", "lz4", "zstd"
producers = [headwater.Producer(broker.bootstrap_servers, compression_type=codec) for codec in codecs]
for number, producer in enumerate(itertools.cycle(producers)):
    print(producer.send("t", random.Random(number).randbytes(number * 9) * 3).result().offset, flush=True)
"""
RECOVER_AND_EXPORT = """
import sys, headwater
with headwater.Broker(sys.argv[1]) as broker:
    with headwater.Producer(broker) as producer:
        producer.produce("t", b"after the crash")
    headwater.export("t", broker.bootstrap_servers, sys.argv[2], value_format="bytes")
"""


@pytest.fixture(scope="module")
def arm(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    """The command of an emulated Python that has the wheel."""
    packages = tmp_path_factory.mktemp("packages")
    [wheel] = (PREFIX / "wheels").glob("headwater-*_aarch64.whl")
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(packages)
    glibc = PREFIX / "aarch64-conda-linux-gnu/sysroot"
    command = ["qemu-aarch64", "-L", str(glibc), "-E", f"PYTHONPATH={packages}", str(PREFIX / "bin/python")]
    assert run(command, "import os; print(os.uname().machine)") == "aarch64\n"
    return command


def run(python: list[str], code: str, *arguments: Path) -> str:
    return subprocess.check_output([*python, "-c", code, *arguments], text=True)


def test_the_example_of_the_readme(arm: list[str]) -> None:
    example = snippets(ROOT / "README.md")[0]
    compare(example.output, run(arm, example.code), "README.md")


@pytest.mark.parametrize(("crashes", "recovers"), [("arm", "arm"), ("arm", "host"), ("host", "arm")])
def test_acknowledged_records_survive_kill_9(arm: list[str], tmp_path: Path, crashes: str, recovers: str) -> None:
    """With two processors, this also compares their code for checksums and compression."""
    pythons = {"arm": arm, "host": [sys.executable]}
    data = tmp_path / "data"
    with subprocess.Popen([*pythons[crashes], "-c", WRITE_UNTIL_KILLED, data], stdout=subprocess.PIPE) as writer:
        try:
            acknowledged = [int(writer.stdout.readline()) for _ in range(200)]
        finally:
            writer.kill()
        acknowledged += map(int, writer.stdout)
    assert writer.returncode == -signal.SIGKILL
    run(pythons[recovers], RECOVER_AND_EXPORT, data, tmp_path / "export")
    *values, last = pq.read_table(tmp_path / "export", columns=["value"], partitioning=None)["value"].to_pylist()
    assert len(values) >= len(acknowledged)
    assert values == [random.Random(number).randbytes(number * 9) * 3 for number in range(len(values))]
    assert last == b"after the crash"
