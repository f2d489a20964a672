"""Builds the image with Podman, and runs it on a network that has no connection to this machine's."""

from __future__ import annotations

import itertools
import os
import shutil
import subprocess
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from support.waiting import until

ROOT = Path(__file__).parents[2]
CACHE = ROOT / ".cache/containers"
# With separate storage, so that the tests never touch your own images and containers.
DOCKERFILE = ROOT / "deploy/docker/Dockerfile"
PODMAN = ["podman", f"--root={CACHE}/storage", "--runroot=/run/headwater-podman", "--events-backend=none"]
# Podman's default limits are higher than a process in a container may set.
LIMITS = ["--ulimit=nofile=16384:16384", "--ulimit=nproc=4096:4096"]
CA_FILE = "/etc/ssl/certs/ca-certificates.crt"


def run(*command: object, stdin: str = "") -> str:
    done = subprocess.run(list(map(str, command)), input=stdin, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command}\n{done.stdout[-3000:]}\n{done.stderr[-3000:]}"
    return done.stdout


def succeeds(*command: object) -> bool:
    return subprocess.run(list(map(str, command)), capture_output=True, check=False).returncode == 0


# Containers take minutes to start on a busy machine, and most checks start a program.
until_slowly = partial(until, between=lambda: time.sleep(1), seconds_max=400)


def build(name: str, *options: object, stdin: str = "") -> str:
    tag = f"localhost/{name}:test"
    common = ["--format=docker", "--isolation=chroot", *LIMITS]
    run(*PODMAN, "build", *common, "--tag", tag, *options, stdin=stdin)
    return tag


def base_image(argument: str) -> str:
    """Returns the image of an `ARG` of the Dockerfile. Without a registry, builds a substitute on Debian."""
    official = DOCKERFILE.read_text().partition(f"ARG {argument}=")[2].split()[0]
    substitute = f"localhost/{argument.lower()}:test"
    if succeeds(*PODMAN, "image", "exists", substitute):
        return substitute
    if succeeds(*PODMAN, "pull", official):
        return official
    with tempfile.TemporaryDirectory() as folder:
        if argument == "RUST_IMAGE":
            recipe = Path(folder, "Dockerfile")
            recipe.write_text(f"FROM {base_image('PYTHON_IMAGE')}\nCOPY bin /usr/local/bin\nCOPY lib /usr/local/lib\n")
            return build(argument.lower(), "--file", recipe, run("rustc", "--print", "sysroot").strip())
        root = f"{folder}/root"
        run("mmdebstrap", "--variant=apt", "--include=passwd,python3-venv,ca-certificates", "bookworm", root)
        run("chroot", root, "/usr/bin/python3", "-m", "venv", "/usr/local")
        # A mirror of the package registries may have a private CA.
        shutil.copy(CA_FILE, root + CA_FILE)
        run("tar", "-C", root, "-cf", f"{root}.tar", ".")
        variables = ["PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", f"PIP_CERT={CA_FILE}"]
        run(*PODMAN, "import", *(f"--change=ENV={entry}" for entry in variables), f"{root}.tar", substitute)
    return substitute


def image_with_dev_wheel() -> str:
    wheels = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"), "wheels/dev")
    base = f"--build-arg=PYTHON_IMAGE={base_image('PYTHON_IMAGE')}"
    # Without cached layers: Podman would not notice that the mounted wheel has changed.
    image = build("headwater", "--layers=false", base, f"--build-context=wheel={wheels}", "--file", DOCKERFILE, ROOT)
    run(*PODMAN, "image", "prune", "--force")
    return image


class Network:
    """A bridge in its own network namespace, with containers that find each other through one hosts file."""

    def __init__(self, folder: Path) -> None:
        self.hosts = folder / "hosts"
        self.addresses: dict[str, str] = {}
        self.numbers = itertools.count(2)
        self.hosts.touch(0o644)
        self.publish({})
        run("ip", "netns", "add", "hub")
        commands = "link add hub type bridge\naddr add 10.77.0.1/24 dev hub\nlink set hub up\nlink set lo up"
        run("ip", "-n", "hub", "-batch", "-", stdin=commands)
        # Runs a program of this machine on the bridge.
        enter = 'mount --bind "$0" /etc/hosts && exec nsenter --net=/run/netns/hub "$@"'
        self.enter = ["unshare", "--mount", "sh", "-c", enter, str(self.hosts)]
        self.python = [*self.enter, sys.executable]

    def publish(self, names: dict[str, str]) -> None:
        text = "".join(f"{address} {name} {name}.\n" for name, address in {"localhost": "127.0.0.1", **names}.items())
        # In place and with a fixed length, because the containers have mounted this file.
        with self.hosts.open("r+") as file:
            file.write(text.ljust(4000) + "\n")

    def connect(self, name: str) -> list[str]:
        """Gives a container a new address, and returns the start of the command that runs it."""
        number = next(self.numbers)
        space = f"host{number}"
        self.addresses[name] = f"10.77.0.{number}"
        run("ip", "netns", "add", space)
        commands = f"link add {space} type veth peer eth0 netns {space}\nlink set {space} master hub up"
        run("ip", "-n", "hub", "-batch", "-", stdin=commands)
        commands = f"addr add {self.addresses[name]}/24 dev eth0\nlink set eth0 up\nlink set lo up"
        run("ip", "-n", space, "-batch", "-", stdin=commands)
        network = [f"--network=ns:/run/netns/{space}", "--no-hosts", f"--volume={self.hosts}:/etc/hosts:ro"]
        runtime = ["--runtime=crun", "run", "--cgroups=disabled", "--log-driver=k8s-file", *LIMITS]
        return [*PODMAN, *runtime, f"--name={name}", *network]

    def remove(self, name: str, grace_seconds: int = 120) -> int:
        """Stops a container, takes its address off the network, and returns its exit code."""
        run(*PODMAN, "stop", f"--time={grace_seconds}", name)
        code = int(run(*PODMAN, "inspect", "--format={{.State.ExitCode}}", name))
        run(*PODMAN, "rm", "--volumes", name)
        run("ip", "netns", "delete", f"host{self.addresses.pop(name).split('.')[-1]}")
        return code

    def logs(self) -> str:
        command = ["sh", "-c", '"$@" 2>&1 || true', "sh", *PODMAN, "logs", "--tail=25"]
        return "".join(f"--- {name}\n{run(*command, name)}" for name in list(self.addresses))

    def close(self) -> None:
        print(self.logs())
        run(*PODMAN, "rm", "--all", "--force", "--time=0")
        run(*PODMAN, "volume", "rm", "--all")
        run("ip", "-all", "netns", "delete")


def issue_certificate(folder: Path, *names: str) -> None:
    """Writes ca.crt, and a node's tls.key and tls.crt."""
    new = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "365"]
    run(*new, "-subj", "/CN=ca", "-keyout", folder / "ca.key", "-out", folder / "ca.crt")
    new += ["-CA", str(folder / "ca.crt"), "-CAkey", str(folder / "ca.key"), "-addext", "basicConstraints=CA:FALSE"]
    new += ["-addext", "subjectAltName=" + ",".join(f"DNS:{name}" for name in names)]
    run(*new, "-subj", "/CN=headwater-node", "-keyout", folder / "tls.key", "-out", folder / "tls.crt")
