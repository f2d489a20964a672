"""The order of the real system calls of exports, including those of Rust and of libraries, survives a power failure."""

from __future__ import annotations

import re
import sys
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest
from support.lakes import FORMATS, Lake
from support.traced_disk import Call, TracedDisk, traced

pytestmark = [pytest.mark.slow, pytest.mark.linux("strace")]

COMMIT = re.compile(r"table\.parquet|v\d+\.metadata\.json|\d{20}\.json")
# A request `OffsetCommit` for two partitions, up to the last byte of its first offset.
OFFSET_COMMIT = re.compile(rb"\A....\0\x08.*?\x03\0{3}[\0\x01]\0{7}(.)", re.DOTALL)
# Commit N exports both partitions up to offset N. A kill skips the sync that would have followed.
PROGRAM = """
import os, re, sys, headwater
from contextlib import suppress
from unittest.mock import patch
from headwater import lake

topic, cluster, to, format, commit = sys.argv[1:]

class Killed(BaseException):
    pass

def export(end):
    levels = ["shop", "__timestamp"]
    headwater.export(topic, cluster, to, format=format, partition_by=levels, end=end, group=topic, progress=False)

def export_until(end, calls, pattern):
    def dying(call):
        def call_and_die(*arguments):
            call(*arguments)
            if any(re.fullmatch(pattern, os.path.basename(str(each))) for each in arguments):
                raise Killed
        return call_and_die

    with suppress(Killed), patch.multiple(os, **{name: dying(getattr(os, name)) for name in calls}):
        export(end)
        sys.exit(f"no call for {pattern}")

with patch("headwater.lake._formats.delta.log.CHECKPOINT_COMMITS", 2):
    export_until(1, ["mkdir"], os.path.basename(to))
    export(1)
    export(2)
    export_until(3, ["mkdir"], "shop=c")
    export(3)
    export_until(4, ["link", "replace"], commit)
    export(4)
    assert lake.merge(to) == 4
    os.write(1, b"done")
    assert lake.erase(to, "n = 0", purge=True).rows == 1
    os.write(1, b"done")
"""


def is_unfinished(path: Path) -> bool:
    return ".headwater-unfinished-" in str(path)


def commit_files(disk: TracedDisk) -> list[Path]:
    return [file for file in disk.files(disk.root) if COMMIT.fullmatch(file.name)]


def step_of(call: Call, root: Path) -> str | None:
    """Names the calls that need earlier ones to be durable."""
    if call.name == "write":
        return "return" if call.written == b"done" else None
    target = call.paths[-1] if call.paths else Path()
    if not target.is_relative_to(root) or is_unfinished(target):
        return None
    if call.name in ("link", "rename") and COMMIT.fullmatch(target.name):
        return "commit"
    if "RENAME_EXCHANGE" in call.arguments or call.name == "unlink":
        return "delete"
    return "publish" if call.name == "rename" and call.paths[0].parent.name == "staged" else None


@pytest.mark.parametrize("format", FORMATS)
def test_each_step_follows_the_syncs_that_it_needs(new_lake: Callable[..., Lake], tmp_path: Path, format: str) -> None:
    (root := tmp_path.resolve() / "disk").mkdir()
    table = new_lake(format)
    table.to = str(root / "new/folders/table")
    for shop in "aacd":
        table.send([{"shop": shop}] * 2, days=[0, 1])
    command = [sys.executable, "-c", PROGRAM, table.topic, table.target, table.to, format, COMMIT.pattern]

    disk = TracedDisk(root)
    steps: Counter[str] = Counter()
    faults = {}
    durable_commits = 0
    reported = set()
    for call in traced(command, tmp_path / "calls"):
        # Another thread reports offsets, perhaps while the next commit is being written.
        if call.name == "write" and (request := OFFSET_COMMIT.match(call.written)):
            reported.add(offset := ord(request[1]))
            if offset > durable_commits:
                faults[f"offset {offset}"] = "reported before its commit is durable"
        if step := step_of(call, root):
            steps[step] += 1
            # That includes all files that a commit names, and each earlier commit.
            needed = [file for file in disk.files(root) if not is_unfinished(file)]
            if step == "commit":
                assert disk.is_synced(call.paths[0]), call
                needed.append(call.paths[1].parent)
            elif step == "publish":
                # The files of a commit get their names in any order.
                needed = commit_files(disk)
            for path in needed:
                if not disk.is_durable(path):
                    faults.setdefault(f"{step} {steps[step]}", str(path.relative_to(root)))
        disk.apply(call)
        if call.name == "sync" and all(disk.is_durable(file) for file in commit_files(disk)):
            durable_commits = steps["commit"]

    assert faults == {}
    assert steps["commit"] >= 6
    assert reported >= {1, 2, 3, 4}
    assert (steps["return"], steps["delete"] > 0, steps["publish"] > 0) == (2, True, format == "parquet")
    assert set(disk.files(root)) == {path for path in root.rglob("*") if path.is_file()}
    assert table.column() == list(range(1, 8))
