"""A year of daily folders works with 256 open files, the default limit of macOS."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from support.lakes import FORMATS, MARCH_1_MS
from support.server import open_files_limit

pytestmark = pytest.mark.unix("a limit of open files")

PROGRAM = f"""
import sys, headwater, pyarrow as pa
from headwater import lake

folder, format, case = sys.argv[1:]
table = f"{{folder}}/table"
is_current = case == "current state"
with headwater.Broker(f"{{folder}}/data") as broker:
    for round in range(1 if case == "one export" else 2):
        with headwater.Producer(broker) as producer:
            for day in range(365):
                producer.produce("t", '{{"n": %d}}' % round, key=str(day), timestamp={MARCH_1_MS} - day * 86_400_000)
        headwater.export("t", broker, table, format=format, partition_by="__timestamp", current_state=is_current)
    if case == "history":
        assert lake.merge(table) == 730
        assert len(pa.table(headwater.scan("t", broker, lake=table))) == 730
        assert headwater.sql("SELECT sum(n) FROM t", broker, lake=table).fetchall() == [(365,)]
print(lake.describe_table(table).files, lake.describe_table(table).records)
"""


def files_and_rows(folder: Path, format: str, case: str) -> list[int]:
    command = [*open_files_limit(256), sys.executable, "-c", PROGRAM, str(folder), format, case]
    ran = subprocess.run(command, capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stderr
    return list(map(int, ran.stdout.split()))


def test_one_export(tmp_path: Path) -> None:
    assert files_and_rows(tmp_path, "parquet", "one export") == [365, 365]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("format", "case", "rows"),
    [*((format, "history", 730) for format in FORMATS), *((format, "current state", 365) for format in FORMATS[1:])],
)
def test_later_commits_merges_and_scans(tmp_path: Path, format: str, case: str, rows: int) -> None:
    assert files_and_rows(tmp_path, format, case) == [365, rows]
