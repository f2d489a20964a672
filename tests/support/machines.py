"""Machines on a network that can be cut: one network namespace for each machine, and a bridge that connects them.

The test process must run in its own namespaces, which `unshare --map-root-user --net --mount` creates. This needs no
root privileges and does not change the host's network.
"""

from __future__ import annotations

import functools
import json
import subprocess
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager

from support.cluster import Machine
from support.programs import PROGRAMS

# The name of the network interface on every machine.
INTERFACE = "eth0"
NETWORK = "10.9.0.0/24"
# No machine has this hardware address, so frames to it are lost.
UNUSED_ADDRESS = "02:00:00:00:00:00"


def run(command: str, *, on: Sequence[str] = ()) -> None:
    subprocess.run([*on, *command.split()], check=True)


@functools.cache
def create_machines(count: int) -> tuple[Machine, list[Machine]]:
    """Returns the machine of the test process and `count` others. All tests share them."""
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


@contextmanager
def delayed(machines: Sequence[Machine], milliseconds: float) -> Iterator[None]:
    """Delays the link of each machine to the bridge during the block, in both directions."""
    with ExitStack() as undo:
        for machine in machines:
            n = machine.address.rpartition(".")[2]
            run(f"ip link add line-{n} type veth peer name uplink-{n}")
            undo.callback(run, f"ip link del line-{n}")
            run(f"ip link set uplink-{n} master {INTERFACE} up")
            # The test process must not answer on the two ends of the line.
            run(f"ip link set line-{n} arp off up")
            run(f"ip link set port-{n} nomaster arp off")
            undo.callback(run, f"ip link set port-{n} master {INTERFACE} arp on")
            program = PROGRAMS / "delay_line.py"
            command = [sys.executable, str(program), str(milliseconds), f"port-{n}", f"line-{n}"]
            line = undo.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
            undo.callback(line.kill)
            assert line.stdout is not None
            assert line.stdout.readline() == "ready\n"
        yield


@contextmanager
def rate_limited(machines: Sequence[Machine], bits_per_second: int) -> Iterator[None]:
    """Limits the link of each machine during the block, separately in each direction."""
    with ExitStack() as undo:
        for machine in machines:
            port = f"port-{machine.address.rpartition('.')[2]}"
            # A queue only limits what leaves an interface, so each end of the link needs one.
            for interface, on in [(INTERFACE, machine.run_with), (port, ())]:
                run(f"tc qdisc add dev {interface} root tbf rate {bits_per_second}bit burst 16kb latency 100ms", on=on)
                undo.callback(run, f"tc qdisc del dev {interface} root", on=on)
        yield


@contextmanager
def jumbo_frames(machines: Sequence[Machine]) -> Iterator[None]:
    """Raises the MTU of the links between the machines to 9000 during the block."""

    def set_mtu(size: int) -> None:
        for machine in machines:
            run(f"ip link set port-{machine.address.rpartition('.')[2]} mtu {size}")
            run(f"ip link set {INTERFACE} mtu {size}", on=machine.run_with)
        run(f"ip link set {INTERFACE} mtu {size}")

    set_mtu(9000)
    try:
        yield
    finally:
        set_mtu(1500)


@contextmanager
def large_packets_dropped(machine: Machine, bytes_max: int) -> Iterator[None]:
    """Makes the firewall of a machine drop the larger packets that it sends or receives during the block."""
    run("nft add table ip narrow", on=machine.run_with)
    try:
        for hook in ["input", "output"]:
            run(f"nft add chain ip narrow {hook} {{ type filter hook {hook} priority 0 ; }}", on=machine.run_with)
            run(f"nft add rule ip narrow {hook} meta length > {bytes_max} drop", on=machine.run_with)
        yield
    finally:
        run("nft delete table ip narrow", on=machine.run_with)


def bytes_received(machine: Machine) -> int:
    """Returns how many bytes have reached a machine from others."""
    shown = subprocess.check_output([*machine.run_with, "ip", "-json", "-statistics", "link", "show", INTERFACE])
    return int(json.loads(shown)[0]["stats64"]["rx"]["bytes"])
