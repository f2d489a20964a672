"""Reads the files of a data directory with Apache Kafka's DumpLogSegments."""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

from support.apache_kafka import KAFKA_SH

ERROR_PATTERN = re.compile(
    r"isvalid: false|corrupt|mismatch|exception|error|could not|not found|invalid", re.IGNORECASE
)


def dump(*arguments: str) -> str:
    done = subprocess.run(
        [str(KAFKA_SH), "run", "org.apache.kafka.tools.DumpLogSegments", *arguments],
        env=os.environ | {"KAFKA_QUICK": "1"},
        capture_output=True,
        text=True,
        check=False,
        timeout=100,
    )
    output = done.stdout + done.stderr
    assert done.returncode == 0, output
    return output


def files(data: Path, folder: str, pattern: str) -> str:
    found = sorted(data.glob(f"{folder}/{pattern}"))
    assert found, f"no {pattern} in {folder}"
    return ",".join(map(str, found))
