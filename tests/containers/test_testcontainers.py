"""The Kafka modules of Testcontainers start the image, through the Docker API of Podman."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.containers import PODMAN, ROOT, Network, run, until_slowly
from support.server import HEADWATER

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

SOURCES = ROOT / "tests/containers/modules"
BUILT = ROOT / ".cache/testcontainers"
# Podman's own network and the published ports only exist in this namespace.
INSIDE = ["nsenter", "--net=/run/netns/hub"]
PROGRAMS: dict[str, tuple[str, list[str | Path]]] = {
    "java": ("Start.java", ["java", "--class-path", BUILT / "jars/*", SOURCES / "Start.java"]),
    "go": ("main.go", [BUILT / "start"]),
    "py": ("start.py", [sys.executable, "-u", SOURCES / "start.py"]),
}


@pytest.fixture
def engine(network: Network, image: str, tmp_path: Path) -> Iterator[dict[str, str]]:
    """Serves the Docker API, and returns the environment in which Testcontainers uses it."""
    (tmp_path / "containers.conf").write_text(f"""
        [containers]
        cgroups = "disabled"
        log_driver = "k8s-file"
        default_ulimits = ["nofile=16384:16384", "nproc=4096:4096"]
        [network]
        network_config_dir = "{tmp_path}/networks"
    """)
    podman = [*INSIDE, "env", f"CONTAINERS_CONF={tmp_path}/containers.conf", *PODMAN, "--runtime=crun"]
    run(*PODMAN, "tag", image, "docker.io/library/headwater")
    socket = tmp_path / "socket"
    with subprocess.Popen([*podman, "system", "service", "--time=0", f"unix://{socket}"]) as service:
        try:
            until_slowly(socket.exists)
            yield os.environ | {
                "DOCKER_HOST": f"unix://{socket}",
                # Both need images from a registry.
                "TESTCONTAINERS_RYUK_DISABLED": "true",
                "TESTCONTAINERS_CHECKS_DISABLE": "true",
                # The tests may run in a container themselves.
                "TESTCONTAINERS_HOST_OVERRIDE": "127.0.0.1",
                "TESTCONTAINERS_CONNECTION_MODE": "docker_host",
            }
        finally:
            service.kill()
            run(*podman, "rm", "--all", "--force", "--time=0")


@pytest.mark.parametrize("language", PROGRAMS)
def test_the_code_of_the_guide_starts_a_broker(engine: dict[str, str], language: str) -> None:
    source, command = PROGRAMS[language]
    (shown,) = re.findall(rf"```{language}\n(.*?)```", (ROOT / "docs/guides/docker.md").read_text(), re.S)
    lines = {line.strip() for line in (SOURCES / source).read_text().splitlines()}
    assert {line.strip() for line in shown.splitlines()} <= lines

    pipe = subprocess.PIPE
    with subprocess.Popen([*INSIDE, *command], env=engine, stdin=pipe, stdout=pipe, text=True) as program:
        assert program.stdout
        address = program.stdout.readline().strip()
        assert address.startswith("127.0.0.1:")
        run(*INSIDE, *HEADWATER, "produce", "greetings", "-b", address, stdin="hello\n")
        assert run(*INSIDE, *HEADWATER, "consume", "greetings", "--group=readers", "-b", address) == "hello\n"
    assert program.returncode == 0
