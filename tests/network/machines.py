"""Machines on a network that can be cut: one network namespace for each machine, and a bridge that connects them.

The test process must run in its own namespaces, which `unshare --map-root-user --net --mount` creates. This needs no
root privileges and does not change the host's network.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager

from cluster import Machine

# The name of the network interface on every machine.
INTERFACE = "eth0"
# No machine has this hardware address, so frames to it are lost.
UNUSED_ADDRESS = "02:00:00:00:00:00"


def run(command: str, *, on: Sequence[str] = ()) -> None:
    subprocess.run([*on, *command.split()], check=True)


def create_machines(count: int) -> tuple[Machine, list[Machine]]:
    """Returns the machine of the test process and `count` others."""
    # `ip netns` stores the names of the namespaces here.
    run("mount -t tmpfs tmpfs /run")
    clients = Machine("10.9.0.254")
    machines = [Machine(f"10.9.0.{n}", ["ip", "netns", "exec", f"machine-{n}"]) for n in range(1, count + 1)]
    run(f"ip link add {INTERFACE} type bridge")
    for n in range(1, count + 1):
        run(f"ip netns add machine-{n}")
        run(f"ip link add port-{n} type veth peer name {INTERFACE} netns machine-{n}")
        run(f"ip link set port-{n} master {INTERFACE} up")
    for machine in [clients, *machines]:
        run("ip link set lo up", on=machine.run_with)
        run(f"ip address add {machine.address}/24 dev {INTERFACE}", on=machine.run_with)
        run(f"ip link set {INTERFACE} up", on=machine.run_with)
    return clients, machines


@contextmanager
def cut(machine: Machine, others: Iterable[Machine]) -> Iterator[None]:
    """Drops all packets between a machine and others during the block. Connections stay open, as in a real network."""
    pairs = [pair for other in others for pair in [(machine, other), (other, machine)]]
    for sender, receiver in pairs:
        run(
            f"ip neigh replace {receiver.address} lladdr {UNUSED_ADDRESS} dev {INTERFACE} nud permanent",
            on=sender.run_with,
        )
    try:
        yield
    finally:
        for sender, receiver in pairs:
            run(f"ip neigh del {receiver.address} dev {INTERFACE}", on=sender.run_with)
