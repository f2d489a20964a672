"""Measures how long members of a group with the consumer protocol (KIP-848) wait for their partitions.

    make bench-groups

The server has default settings. The members send plain heartbeats at the intervals that it asks for, so the times do
not include the start of a client. The second member is timed from the next heartbeat of the first, which comes at the
worst moment: just after its own.
"""

from __future__ import annotations

import argparse
import sys
import time
import uuid
from contextlib import ExitStack
from pathlib import Path
from statistics import median

import headwater
from compare_apache_kafka import REPOSITORY, Headwater, data_folder, machine

sys.path.insert(0, str(REPOSITORY / "tests"))
from support.members import Member
from support.wire import Connection


def milliseconds_until_assigned(member: Member, owner: Member | None = None) -> float:
    start = time.perf_counter()
    while not member.heartbeat():
        due = time.perf_counter() + member.interval_ms / 1000
        if owner:
            # The owner learns what to give up, and confirms it.
            owner.heartbeat()
            owner.heartbeat()
        time.sleep(max(0, due - time.perf_counter()))
    return (time.perf_counter() - start) * 1000


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=20, help="how many groups are measured (default 20)")
    parser.add_argument("--binary", type=Path, default=REPOSITORY / "target/release/headwater", help="the server")
    parser.add_argument("--bootstrap", help="measure this running node instead, such as Apache Kafka")
    arguments = parser.parse_args()
    topic = f"groups-{uuid.uuid4()}"
    times: dict[str, list[float]] = {"first": [], "second": []}
    with ExitStack() as stack:
        if not (bootstrap := arguments.bootstrap):
            server = Headwater(arguments.binary, stack.enter_context(data_folder()), 1)
            stack.callback(server.stop)
            bootstrap = server.bootstrap
        stack.enter_context(headwater.Admin(bootstrap)).create_topic(topic, partitions=12)
        connection = stack.enter_context(Connection(bootstrap))
        # This creates the offsets topic.
        Member(connection, "consumer", topic, topic).join().leave()
        for number in range(arguments.rounds):
            first, second = (Member(connection, "consumer", f"{topic}-{number}", topic) for _ in range(2))
            times["first"].append(milliseconds_until_assigned(first))
            times["second"].append(milliseconds_until_assigned(second, first))
    print(f"{machine(REPOSITORY)}. Time until a member has partitions, in {arguments.rounds} groups:")
    for name, measured in times.items():
        print(f"{name} member: median {median(measured):.1f} ms, longest {max(measured):.1f} ms")


if __name__ == "__main__":
    main()
