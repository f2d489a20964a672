"""Temporary data directories: the next broker removes those of killed processes."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

import headwater
import pyarrow
import pytest
from support.waiting import until

pytestmark = pytest.mark.strict_warnings


@pytest.fixture(autouse=True)
def temp(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The folder for temporary directories."""
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr(tempfile, "tempdir", None)
    return tmp_path


def killed(before: str = "") -> Path:
    """Kills a process with a broker and a record; returns the broker's directory."""
    code = f"""
import os, headwater
broker = headwater.Broker()
with headwater.Producer(broker) as producer:
    producer.produce("t", b"saved")
{before}
print(broker.data, flush=True)
os.kill(os.getpid(), 9)
"""
    done = subprocess.run(
        [sys.executable, "-W", "ignore", "-c", code], capture_output=True, text=True, timeout=60, check=False
    )
    assert abs(done.returncode) == 9, done.stderr
    return Path(done.stdout.strip())


def values(data: Path) -> list[bytes | None]:
    with headwater.Broker(data) as broker, headwater.Consumer(broker, "t") as consumer:
        return [record.value for record in consumer.poll(timeout=20)]


def start_another_broker() -> None:
    with headwater.Broker():
        pass


def test_the_next_broker_removes_the_leftover(temp: Path) -> None:
    left = killed()
    assert left.parent == temp
    assert left.is_dir()
    with headwater.Broker() as broker:
        assert list(temp.iterdir()) == [Path(broker.data)]
        assert not any(path.is_dir() for path in Path(broker.data).glob("headwater-*"))
    assert list(temp.iterdir()) == []


def test_leftovers_of_several_killed_brokers_are_removed(temp: Path) -> None:
    killed()
    killed()
    start_another_broker()
    assert list(temp.iterdir()) == []


def test_the_directory_of_a_running_broker_is_kept(temp: Path) -> None:
    with headwater.Broker() as first, headwater.Producer(first) as producer:
        # Closing another descriptor of a locked file must not release the lock.
        for file in Path(first.data).iterdir():
            if file.is_file():
                file.read_bytes()
        killed()
        start_another_broker()
        producer.send("t", b"v").result(20)
    assert list(temp.iterdir()) == []


def test_a_settings_error_leaves_nothing(temp: Path) -> None:
    with pytest.raises(headwater.errors.ConfigError, match="did you mean"):
        headwater.Broker(config={"num.partition": 3})
    assert list(temp.iterdir()) == []


def renamed(left: Path) -> Path:
    return left.rename(left.with_name("headwater-saved"))


def copied(left: Path) -> Path:
    copy = shutil.copytree(left, left.with_name("headwater-copy"))
    shutil.rmtree(left)
    return copy


def copied_and_put_back(left: Path) -> Path:
    return copied(left).rename(left)


def opened_by_name(left: Path) -> Path:
    assert values(left) == [b"saved"]
    return left


def scanned_by_name(left: Path) -> Path:
    assert pyarrow.table(headwater.scan("t", left, columns=["value"])).to_pylist() == [{"value": "saved"}]
    return left


@pytest.mark.parametrize("save", [renamed, copied, copied_and_put_back, opened_by_name, scanned_by_name])
def test_directories_that_were_used_again_are_kept(save: Callable[[Path], Path]) -> None:
    kept = save(killed())
    start_another_broker()
    assert values(kept) == [b"saved"]


def test_a_leftover_opened_by_name_is_kept() -> None:
    left = killed()
    with headwater.Broker(left) as broker:
        start_another_broker()
        with headwater.Consumer(broker, "t") as consumer:
            assert [record.value for record in consumer.poll(timeout=20)] == [b"saved"]


@pytest.mark.unix("symbolic links for all users")
def test_symbolic_links_are_not_followed(temp: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    elsewhere = tmp_path_factory.mktemp("elsewhere") / "kept"
    killed().rename(elsewhere)
    link = temp / "headwater-link"
    link.symlink_to(elsewhere)
    start_another_broker()
    assert link.is_symlink()
    assert values(elsewhere) == [b"saved"]


@pytest.mark.unix("fork")
def test_a_leftover_is_kept_while_a_forked_child_lives(temp: Path) -> None:
    left = killed("""
if (child := os.fork()) == 0:
    os.close(1), os.close(2)
    import signal
    signal.pause()
open(broker.data + "/child", "w").write(str(child))
""")
    child = int((left / "child").read_text())
    try:
        start_another_broker()
        assert left.is_dir()
    finally:
        os.kill(child, signal.SIGKILL)
    until(lambda: not left.exists(), "the directory remains after the child has exited", between=start_another_broker)
    assert list(temp.iterdir()) == []
