"""The defaults that the entry point of the image passes to `headwater start`."""

import os
import subprocess
from pathlib import Path

import pytest

RUN = Path(__file__).parents[2] / "deploy/docker/run.sh"


@pytest.mark.linux("mountpoint")
def test_the_defaults_follow_a_setting_from_a_file(tmp_path: Path) -> None:
    (tmp_path / "headwater").write_text("#!/bin/sh\nenv | grep LISTENERS\n")
    (tmp_path / "headwater").chmod(0o755)
    (tmp_path / "advertised").write_text("PLAINTEXT://kafka:19092\n")
    environment = {"PATH": f"{tmp_path}:{os.defpath}", "KAFKA_ADVERTISED_LISTENERS_FILE": f"{tmp_path}/advertised"}
    assert sorted(subprocess.check_output(["bash", RUN], env=environment, text=True).split()) == [
        "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:19092",
        "KAFKA_LISTENERS=PLAINTEXT://:19092",
    ]
