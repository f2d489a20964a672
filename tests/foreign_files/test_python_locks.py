"""The locks of `Cluster` and of exports hold while the host program copies their folder, and end with the program."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import headwater
import pytest
from headwater.lake._stores.disk import locked_directory
from support.waiting import until

pytestmark = pytest.mark.unix("fork")

HOST = """
import os, pathlib, shutil, sys, headwater
from headwater.lake._stores.disk import locked_directory
data = pathlib.Path(sys.argv[1])
data.mkdir()
with {lock}:
    {pause}
    shutil.make_archive(f"{{data}}-archive", "zip", data)
    shutil.copytree(data, f"{{data}}-copy")
    if not os.fork():
        sys.exit()
    os.wait()
    if not os.fork():
        print("ready", flush=True)
    sys.stdin.read()
    os._exit(0)
"""


@contextmanager
def host(data: Path, lock: str, pause: str = "") -> Iterator[subprocess.Popen[str]]:
    """Runs a program that takes a lock, copies the folder, and forks a child that ends and one that stays."""
    command = [sys.executable, "-c", HOST.format(lock=lock, pause=pause), str(data)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout.readline() == "ready\n"
        yield process


def test_the_lock_of_a_cluster(tmp_path: Path) -> None:
    def starts() -> bool:
        try:
            headwater.Cluster(1, data).close()
        except headwater.HeadwaterError:
            # The supervisor has not stopped the node yet.
            return False
        return True

    # A running node could delete a file during the copy.
    with host(data := tmp_path / "data", "headwater.Cluster(1, data) as cluster", "cluster.pause(0)") as process:
        with pytest.raises(headwater.errors.StorageError, match=f"locked by process {process.pid}"):
            headwater.Cluster(1, data)
        process.kill()
        process.wait()
        until(starts)


def test_the_lock_of_an_export(tmp_path: Path) -> None:
    with host(data := tmp_path / "data", "locked_directory(data)") as process:
        with pytest.raises(BlockingIOError), locked_directory(data, waits=False):
            pass
        process.kill()
        process.wait()
        with locked_directory(data, waits=False):
            pass
