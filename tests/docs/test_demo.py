"""The program of `make demo`, and the progress display of its build."""

import json
import os
import pty
import subprocess
import sys
from pathlib import Path

import pyarrow as pa
import pytest
from headwater import demo

pytestmark = pytest.mark.strict_warnings

QUIETLY = Path(__file__).parents[2] / "scripts" / "quietly"
BAR = r"    Building [==>      ] 30/200: parquet, headwater-log\r"


def test_rows_become_json_objects():
    rows = [{"year": 2013, "carrier": "UA", "delay": -3}, {"year": 2013, "carrier": None, "delay": None}]
    values = demo.to_json(pa.Table.from_pylist(rows)).to_pylist()
    assert [json.loads(value) for value in values] == rows


def test_the_whole_demo_with_fewer_flights(tmp_path, monkeypatch, capsys):
    flights = demo.read_csv()[:5000]
    monkeypatch.setattr(demo, "read_csv", lambda: flights)
    # It would affect the other tests of this process.
    monkeypatch.setattr("gc.freeze", lambda: None)
    demo.run(tmp_path / "demo")
    assert "match the CSV" in capsys.readouterr().out


def test_different_summaries_end_the_demo():
    written, seen = demo.Summary(), demo.Summary()
    written.add(demo.Flights([b"UA"], [b"{}"], [1]))
    seen.add(demo.Flights([b"UA"], [b"{}"], [2]))
    with pytest.raises(SystemExit, match="checksum"):
        seen.check("consume", written)


def quietly(script: str, **streams: int) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, QUIETLY, "bash", "-c", script], text=True, check=False, **streams)


def test_output_is_shown_only_if_the_command_fails():
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    done = quietly("echo all is well", **pipes)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
    failed = quietly(f"printf '{BAR}'; echo 'error: why' >&2; exit 3", **pipes)
    assert (failed.returncode, failed.stdout, failed.stderr) == (3, "", "error: why\n")


def test_a_terminal_shows_build_progress():
    ours, theirs = pty.openpty()
    try:
        assert quietly(f"printf '{BAR}'; sleep 0.1", stderr=theirs).returncode == 0
        assert "30/200 crates  parquet, headwater-log" in os.read(ours, 65536).decode()
    finally:
        os.close(ours)
        os.close(theirs)
