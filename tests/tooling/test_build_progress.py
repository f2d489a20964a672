"""`tools/scripts/quietly` shows the progress of a build."""

import os
import pty
import runpy
import subprocess
import sys

import pytest
from support import REPOSITORY

pytestmark = pytest.mark.strict_warnings

QUIETLY = REPOSITORY / "tools/scripts/quietly"
BAR = r"    Building [==>      ] 30/200: parquet, headwater-log\r"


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


def test_a_log_gets_a_line_of_progress_every_20_seconds(capsys):
    display = runpy.run_path(str(QUIETLY))["Display"](clock=iter([0, 19, 20, 39, 65]).__next__)
    for state in ("first", "", "third", "fourth"):
        display.draw(state)
    display.clear()
    assert capsys.readouterr().err == "    0:20 running\n    1:05 fourth\n"
