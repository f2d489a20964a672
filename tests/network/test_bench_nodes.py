"""The benchmark of clusters with slow links runs, and its links are limited."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
import results
from support import REPOSITORY


@pytest.mark.slow
def test_a_cluster_writes_no_more_than_its_links_allow(tmp_path: Path) -> None:
    stored = tmp_path / "results.jsonl"
    command = [sys.executable, REPOSITORY / "tools/benches/nodes.py", "--quick", "--nodes", "3", "--seconds", "2"]
    subprocess.run(command, env={**os.environ, results.VARIABLE: str(stored)}, check=True)
    rows = {row["unit"]: row["values"] for row in map(json.loads, stored.read_text().splitlines())}
    (share,) = rows["% of what the links allow"]["3 nodes"]
    assert 0 < share < 100
