"""Memory does not grow with the size of a file."""

import subprocess
import sys

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

# Smaller limits let small files stand for large ones.
PROGRAM = """
import re, sys
from pathlib import Path
from headwater._files import csv_file, reader
from headwater._files.options import FileOptions

reader.KEPT_BYTES_MAX = csv_file._LARGE_CHARACTERS = 0
csv_file._BUFFER_LINES = 1
csv_file._MEMORY_BUFFERS = 6
with reader.Reader([Path(sys.argv[1])], FileOptions(), key=None, timestamp=None, limit=(10**6, "limit")) as files:
    files.survey(in_background=True)
    count = sum(map(len, files.batches(in_background=True)))
print(count, re.search(r"VmHWM:\\s*(\\d+)", Path("/proc/self/status").read_text())[1])
"""
TEXT = "x" * 1000


def write(path, count):
    value = f'{{"n":1,"text":"{TEXT}"}}'
    if path.suffix == ".parquet":
        table = pa.table({"text": [TEXT] * count})
        pq.write_table(table, path, row_group_size=count, use_dictionary=False, compression="none")
        return
    text = {
        "plain": lambda: "n,text\n" + f"1,{TEXT}\n" * count,
        "breaks": lambda: "n,text\n" + f'1,"a\n{TEXT}"\n' * count,
        "lines": lambda: f"{value}\n" * count,
        "array": lambda: f"[{','.join([value] * count)}]",
    }[path.name.partition(".")[0]]()
    with pa.output_stream(path) as file:
        file.write(text.encode())


@pytest.mark.slow
@pytest.mark.linux("/proc")
@pytest.mark.parametrize(
    "name", ["plain.csv", "breaks.csv", "breaks.csv.zst", "lines.jsonl", "array.json", "a.parquet"]
)
def test_memory_does_not_grow_with_the_file(tmp_path, name):
    peaks = []
    for count in (20_000, 48_000):
        write(tmp_path / name, count)
        output = subprocess.check_output([sys.executable, "-c", PROGRAM, tmp_path / name])
        found, peak_kb = map(int, output.split())
        assert found == count
        peaks.append(peak_kb)
    assert peaks[1] - peaks[0] < 18_000, peaks
