"""How the entry point of the image runs `headwater start`."""

import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest
from support.server import free_port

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


def start_in_python(
    folder: Path, prelude: str, *options: str, entry: Sequence[object] = (RUN,)
) -> subprocess.Popen[str]:
    """Runs the entry point with a `headwater` command that first executes `prelude`."""
    script = folder / "command.py"
    script.write_text(f"{prelude}\nfrom headwater.__main__ import main\nmain()\n")
    # Unlike some other shells, bash passes blocked signals on.
    (folder / "headwater").write_text(f'#!/bin/bash\nexec "{sys.executable}" "{script}" "$@"\n')
    (folder / "headwater").chmod(0o755)
    command = ["bash", *map(str, entry), "--data", str(folder / "data"), "--no-http", *options]
    environment = os.environ | {"PATH": f"{folder}:{os.defpath}"}
    return subprocess.Popen(command, env=environment, stderr=subprocess.PIPE, text=True)


@pytest.mark.linux("`env --block-signal`")
@pytest.mark.parametrize("entry", [[RUN], [RUN.with_name("entrypoint.sh"), "headwater", "start"]])
def test_sigterm_before_the_server_has_handlers_stops_it(tmp_path: Path, entry: list[object]) -> None:
    prelude = "import os, signal; os.kill(os.getpid(), signal.SIGTERM)"
    with start_in_python(tmp_path, prelude, "--listen", "127.0.0.1:0", entry=entry) as process:
        try:
            _, log = process.communicate()
        finally:
            process.kill()
    assert process.returncode == 0, log
    assert "SIGTERM" in log


@pytest.mark.linux("`env --block-signal`")
def test_sigterm_while_a_node_waits_for_its_cluster_stops_it(tmp_path: Path) -> None:
    addresses = [f"127.0.0.1:{free_port()}" for _ in range(3)]
    with start_in_python(tmp_path, "", "--listen", addresses[0], "--join", ",".join(addresses)) as process:
        try:
            assert any("listening" in line for line in process.stderr)
            process.terminate()
            log = process.stderr.read()
            assert process.wait() == 0, log
        finally:
            process.kill()
    assert "stopped during the start" in log
