"""Measures what ACLs add to the CPU time of a produce request.

    make bench-acls

Two servers get the same small requests from the load generator, in random order within each round. One has no
authorizer. The other has 10,000 ACLs: literal and prefixed ones for other topics, and those of other users for the
tested topic. The requests are not flushed, which is the cheapest kind, so the share of the ACLs is the largest.
"""

from __future__ import annotations

import argparse
import json
import random
import subprocess
from contextlib import ExitStack
from pathlib import Path
from statistics import median

import headwater
from compare_apache_kafka import REPOSITORY, Headwater, data_folder, machine, ratio

ACLS = 10_000
TOPIC = "topic-5000-tested"
AUTHORIZER = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found=true",
]
LOAD = ["--connections=4", "--in-flight=5", "--partitions=1", "--batch-records=1", "--record-bytes=100"]


def acls() -> list[headwater.Acl]:
    def one(number: int) -> headwater.Acl:
        name = TOPIC if number % 3 == 0 else f"topic-{number}"
        return headwater.Acl(f"user-{number}", "write", "topic", name, "prefixed" if number % 3 == 1 else "literal")

    return [*map(one, range(1, ACLS)), headwater.Acl("ANONYMOUS", "all", "topic", "topic-5000-", "prefixed")]


def microseconds_per_request(generator: Path, server: Headwater, seconds: float) -> float:
    before = server.cpu_seconds()
    result = json.loads(subprocess.check_output([generator, server.bootstrap, TOPIC, *LOAD, f"--seconds={seconds}"]))
    return (server.cpu_seconds() - before) / result["records"] * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=15, help="how often each server is measured (default 15)")
    parser.add_argument("--seconds", type=float, default=2, help="the duration of one measurement (default 2)")
    parser.add_argument("--binary", type=Path, default=REPOSITORY / "target/release/headwater", help="the server")
    parser.add_argument("--generator", type=Path, default=REPOSITORY / "target/release/produce_load")
    arguments = parser.parse_args()
    with data_folder() as folder, ExitStack() as stack:
        costs: dict[Headwater, list[float]] = {}
        for name, settings in {"open": [], "restricted": AUTHORIZER}.items():
            server = Headwater(arguments.binary, folder / name, 1, settings)
            stack.callback(server.stop)
            with headwater.Admin(server.bootstrap) as admin:
                admin.create_topic(TOPIC, config={"headwater.flush": "none"})
                if settings:
                    admin.create_acls(acls())
            costs[server] = []
        for _ in range(arguments.rounds):
            for server in random.sample(list(costs), len(costs)):
                costs[server].append(microseconds_per_request(arguments.generator, server, arguments.seconds))
    without, restricted = costs.values()
    print(f"{machine(REPOSITORY)}. CPU time per request, medians of {arguments.rounds} rounds:")
    print(f"{median(without):.2f} µs without an authorizer, {median(restricted):.2f} µs with {ACLS:,} ACLs")
    print(f"ratio {ratio(restricted, without)}")


if __name__ == "__main__":
    main()
