"""The lock of data directories: errors name the process that holds it, and it is released however that process ends."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
import textwrap
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import headwater
import pyarrow as pa
import pytest
from headwater._process import platforms
from support.server import free_port

pytestmark = pytest.mark.strict_warnings

HOLD_LOCK = """
    import sys, headwater
    broker = headwater.Broker(sys.argv[1], listen=f"127.0.0.1:{sys.argv[2]}")
    with headwater.Producer(broker) as producer:
        producer.produce("kept", b"value")
    print(broker.bootstrap_servers, flush=True)
    sys.stdin.read()
"""
# Like HOLD_LOCK, but forks a child while the broker runs. The child lives until its input ends.
HOLD_LOCK_AND_FORK = """
    import os, sys, headwater
    broker = headwater.Broker(sys.argv[1], listen=f"127.0.0.1:{sys.argv[2]}")
    with headwater.Producer(broker) as producer:
        producer.produce("kept", b"value")
    address = broker.bootstrap_servers
    # Only the child prints: by then it has closed the inherited descriptors.
    if os.fork() == 0:
        print(address, os.getpid(), flush=True)
    sys.stdin.read()
    os._exit(0)
"""


@contextmanager
def holder(code: str, data: Path) -> Iterator[tuple[subprocess.Popen[str], list[str]]]:
    """Runs a broker on `data` in another process; yields the process and the words it prints when it is ready."""
    command = [
        "-W",
        "ignore",
        "-c",
        textwrap.dedent(code),
        str(data),
        str(free_port()),
        "holder-of-the-test",
    ]
    process = platforms.start_python(command, {}, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    assert process.stdout is not None
    assert process.stdin is not None
    try:
        yield process, process.stdout.readline().split()
    finally:
        process.kill()
        process.wait()
        process.stdout.close()
        process.stdin.close()


def values(target: headwater.Broker | str) -> list[bytes]:
    values: list[bytes] = pa.table(headwater.scan("kept", target, value_format="bytes"))["value"].to_pylist()
    return values


def test_the_error_names_the_process_and_what_it_runs(tmp_path: Path) -> None:
    with holder(HOLD_LOCK, tmp_path) as (process, _):
        with pytest.raises(headwater.errors.StorageError) as caught:
            headwater.Broker(tmp_path)
        with pytest.raises(headwater.errors.StorageError, match=f"process {process.pid}"):
            pa.table(headwater.scan("kept", tmp_path))
    message = str(caught.value)
    assert f"process {process.pid}" in message
    assert "stop that process, or use another directory" in message
    assert caught.value.retriable
    if platforms.IS_LINUX:
        # The message contains the start of a long command line.
        assert f"(`{sys.executable} -W ignore -c" in message


def test_a_killed_process_releases_the_lock(tmp_path: Path) -> None:
    for number in range(3):
        with holder(HOLD_LOCK, tmp_path) as (process, printed):
            process.kill()
            process.wait()
            with headwater.Broker(tmp_path, listen=printed[0]) as broker:
                assert values(broker) == [b"value"] * (number + 1)


@pytest.mark.unix("fork")
def test_a_forked_child_does_not_keep_the_lock(tmp_path: Path) -> None:
    with holder(HOLD_LOCK_AND_FORK, tmp_path) as (process, printed):
        address = printed[0]
        child = int(printed[1])
        process.kill()
        process.wait()
        os.kill(child, 0)
        # The child holds neither the lock nor the port.
        with headwater.Broker(tmp_path, listen=address) as broker:
            assert values(broker) == [b"value"]
            assert values(address) == [b"value"]
            os.kill(child, 0)


def delete_lock_files(data: Path) -> None:
    for lock in data.rglob(".lock"):
        lock.unlink()


HABITS = [
    pytest.param(lambda data: shutil.make_archive(str(data.with_name("copy")), "zip", data), id="archive"),
    pytest.param(lambda data: shutil.copytree(data, data.with_name("copy")), id="copy"),
    pytest.param(delete_lock_files, id="delete", marks=pytest.mark.unix("locks of directories")),
]


@pytest.mark.parametrize("habit", HABITS)
def test_the_host_program_cannot_release_the_lock(tmp_path: Path, habit: Callable[[Path], object]) -> None:
    data = tmp_path / "data"
    with headwater.Broker(data):
        # A temporary file can disappear during the copy.
        with suppress(FileNotFoundError, shutil.Error):
            habit(data)
        for lock in data.rglob(".lock"):
            lock.read_bytes()
        command = [sys.executable, "-W", "ignore", "-c", "import sys, headwater; headwater.Broker(sys.argv[1])", data]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert f"is locked by process {os.getpid()}" in done.stderr


@pytest.mark.unix("POSIX locks")
@pytest.mark.skipif(
    "HEADWATER_WITHOUT_LINUX" in os.environ, reason="this mode uses `flock`, which excludes POSIX locks only on macOS"
)
def test_the_lock_and_that_of_apache_kafka_exclude_each_other(tmp_path: Path) -> None:
    lock = (
        "import fcntl, sys; file = open(sys.argv[1] + '/.lock', 'a'); fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)"
    )
    with headwater.Broker(tmp_path):
        assert subprocess.run([sys.executable, "-c", lock, tmp_path], capture_output=True, check=False).returncode == 1
    with (
        holder(lock + "; print(flush=True); sys.stdin.read()", tmp_path),
        pytest.raises(headwater.errors.StorageError, match="locked by another program"),
    ):
        headwater.Broker(tmp_path)


@pytest.mark.unix("symbolic links for all users")
def test_a_second_broker_in_the_same_process(tmp_path: Path) -> None:
    with headwater.Broker(tmp_path) as first:
        with pytest.raises(headwater.errors.StorageError, match=r"call close\(\) on that Broker"):
            headwater.Broker(tmp_path, listen=None)
        # The same directory by another path.
        (tmp_path / "link").symlink_to(tmp_path)
        with pytest.raises(headwater.errors.StorageError, match="this process itself"):
            headwater.Topic("served", tmp_path / "link").count()
        assert headwater.Broker(tmp_path / "link").bootstrap_servers == first.bootstrap_servers
        headwater.Admin(first).create_topic("served")
        # These attempts did not release the lock: another process still fails.
        done = subprocess.run(
            [sys.executable, "-W", "ignore", "-c", "import sys, headwater; headwater.Broker(sys.argv[1])", tmp_path],
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 1
        assert f"process {os.getpid()}" in done.stderr
    with headwater.Broker(tmp_path) as again:
        assert "served" in again.topics


def test_dropping_a_broker_releases_the_lock(tmp_path: Path) -> None:
    broker = headwater.Broker(tmp_path, listen=None)
    del broker
    with headwater.Broker(tmp_path, listen=None):
        pass


def test_a_failed_start_releases_the_lock(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        with pytest.raises(headwater.errors.ConnectionFailedError):
            headwater.Broker(tmp_path, listen=f"127.0.0.1:{taken.getsockname()[1]}")
        with headwater.Broker(tmp_path):
            pass


@pytest.mark.parametrize("content", [pytest.param(f"{os.getppid()}\n", id="a live process"), "1\n", "", "no number"])
def test_the_content_of_an_unlocked_lock_file_is_ignored(tmp_path: Path, content: str) -> None:
    headwater.Broker(tmp_path, listen=None).close()
    locks = list(tmp_path.rglob(".lock"))
    assert locks
    for lock in locks:
        lock.write_text(content)
    with headwater.Broker(tmp_path, listen=None):
        pass


def test_headwater_start_names_the_process_too(tmp_path: Path) -> None:
    command = [
        sys.executable,
        "-W",
        "ignore",
        "-m",
        "headwater",
        "start",
        "--listen",
        "127.0.0.1:0",
        "--data",
        tmp_path,
    ]
    with holder(HOLD_LOCK, tmp_path) as (process, _):
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    assert done.returncode != 0
    assert f"process {process.pid}" in done.stderr
    assert "hint: stop that process" in done.stderr
