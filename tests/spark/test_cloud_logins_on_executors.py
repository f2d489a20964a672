"""`kafka.headwater.login` with the real libraries of the clouds, on an executor in another process."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import headwater
import pytest
from support import TESTS
from support.clouds import Clouds
from support.waiting import until


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_executors_log_in_and_wait_for_a_token(tmp_path: Path) -> None:
    with ExitStack() as stack:
        clouds = Clouds(tmp_path, stack)
        with headwater.Admin(clouds.broker.open_address) as admin:
            admin.create_topic("events", partitions=1)
        variables = clouds.environment("aws container") | clouds.environment("google key")
        variables |= clouds.environment("azure identity")
        variables["PYTHONPATH"] += os.pathsep + str(TESTS)
        command = [sys.executable, Path(__file__).with_name("job_with_cloud_logins.py"), tmp_path, clouds.address]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
        job = stack.enter_context(subprocess.Popen(command, env=variables, **pipes))
        stack.callback(job.kill)
        assert [job.stdout.readline().strip() for _ in range(4)] == ["rows: 2", "rows: 4", "rows: 6", "planned"]

        clouds.is_down = True
        requests = len(clouds.web.requests)
        job.stdin.write("\n")
        until(lambda: len(clouds.web.requests) > requests + 4)
        clouds.is_down = False
        assert job.stdout.readline() == "rows: 6\n"
        assert job.wait() == 0
