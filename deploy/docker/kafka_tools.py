#!/usr/bin/env python3
"""Runs `headwater` for the calls of Kafka's scripts that Compose files use to check a broker and to create topics.

The name under which this file is called selects the script. Other options are errors.
"""

import argparse
import json
import subprocess
import sys
from pathlib import Path


def parse(tool: str) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description="A small part of Kafka's script. For more, see `headwater --help`.")
    parser.add_argument("--bootstrap-server", "-b", required=True)
    parser.add_argument("--command-config")
    if tool == "kafka-cluster":
        parser.add_argument("action", choices=["cluster-id"])
    elif tool == "kafka-topics":
        actions = parser.add_mutually_exclusive_group(required=True)
        for action in ("list", "describe", "create"):
            actions.add_argument(f"--{action}", dest="action", action="store_const", const=action)
        for option in ("--topic", "--partitions", "--replication-factor"):
            parser.add_argument(option)
        parser.add_argument("--config", action="append", default=[])
        parser.add_argument("--if-not-exists", action="store_true")
    else:
        parser.set_defaults(action="check")
    return parser.parse_args()


def main() -> None:
    given = parse(Path(sys.argv[0]).stem)

    def options(*names: str) -> list[str]:
        return [f"--{name.replace('_', '-')}={value}" for name in names if (value := getattr(given, name))]

    def headwater(*words: str, accept: tuple[int, ...] = (0,)) -> str:
        command = ["headwater", *words, "--bootstrap", given.bootstrap_server, *options("command_config")]
        done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
        if done.returncode not in accept:
            sys.exit(1)
        return done.stdout

    def topics() -> list[str]:
        return [topic["name"] for topic in json.loads(headwater("topic", "list", "--json"))]

    match given.action:
        case "check":
            topics()
            print(f"{given.bootstrap_server} answers")
        case "cluster-id":
            print("Cluster ID:", json.loads(headwater("cluster", "status", "--json", accept=(0, 3)))["cluster_id"])
        case "list":
            sys.stdout.writelines(f"{name}\n" for name in topics() if given.topic in (None, name))
        case "describe":
            for name in [given.topic] if given.topic else topics():
                print(headwater("topic", "describe", name), end="")
        case "create":
            words = options("partitions", "replication_factor") + [f"--config={entry}" for entry in given.config]
            words += ["--if-not-exists"] if given.if_not_exists else []
            print(headwater("topic", "create", given.topic or "", *words), end="")


if __name__ == "__main__":
    main()
