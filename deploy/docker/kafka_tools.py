#!/usr/bin/env python3
"""Translates the usual calls of Kafka's scripts into `headwater` commands.

The name under which this file is called selects the script. An option that it does not know is an error.
"""

import argparse
import os
import re
import select
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import NoReturn

import headwater

parser = argparse.ArgumentParser(description="A part of Kafka's script; see `headwater --help`.")

# What the consumer prints for each property `print.NAME`, in Kafka's order.
FIELDS = {
    "timestamp": "CreateTime:%T",
    "partition": "Partition:%p",
    "offset": "Offset:%o",
    "headers": "%h",
    "key": "%k",
    "value": "%v",
}


def setting(text: str) -> tuple[str, str]:
    key, value = text.split("=", 1)
    return key, value


def add_settings(*names: str) -> None:
    parser.add_argument(*names, action="append", default=[], type=setting, metavar="KEY=VALUE")


def parse(role: str = "") -> argparse.Namespace:
    """Adds the options for the connection, and parses. The console clients also have these under their `role`."""
    parser.add_argument("--bootstrap-server", "-b", required=True)
    parser.add_argument("--command-config", *([f"--{role}.config"] if role else []))
    add_settings("--command-property", *([f"--{role}-property"] if role else []))
    return parser.parse_args(namespace=argparse.Namespace(role=role))


def properties(given: argparse.Namespace, defaults: dict[str, str]) -> dict[str, str]:
    """Returns the values of `--property`, which may only have the keys of `defaults`."""
    for key, _ in given.property:
        if key not in defaults:
            parser.error(f"unsupported property `{key}`: use one of {', '.join(defaults)}")
    return defaults | dict(given.property)


def options(**values: object) -> list[str]:
    return [f"--{name.replace('_', '-')}={value}" for name, value in values.items() if value is not None]


def connect(given: argparse.Namespace) -> headwater.Admin:
    """Returns a client whose calls wait for a broker as those of Kafka's scripts do, by default for a minute."""
    # The other settings of a producer or consumer are only for its command.
    shared = r"(security|sasl|ssl|default\.api)\." if given.role else ""
    config = {key: value for key, value in given.command_property if re.match(shared, key)}
    file = {"config_file": given.command_config} if given.command_config else {}
    return headwater.Admin(given.bootstrap_server, config=config | file)


def command(given: argparse.Namespace, *words: str, on: list[str]) -> list[str]:
    """Returns a command for the topics `on`."""
    connection = options(bootstrap=given.bootstrap_server, client_config_file=given.command_config)
    settings = [f"--client-config={key}={value}" for key, value in given.command_property]
    return ["headwater", *words, *connection, *settings, "--", *on]


def become(words: list[str]) -> NoReturn:
    os.execvp(words[0], words)


def topics() -> None:
    own_options = {
        "create": {"partitions", "replication_factor", "config", "if_not_exists"},
        "alter": {"partitions", "config", "if_exists"},
        "delete": {"if_exists"},
        "describe": {"if_exists", "exclude_internal"},
        "list": {"exclude_internal"},
    }
    actions = parser.add_mutually_exclusive_group(required=True)
    for action in own_options:
        actions.add_argument(f"--{action}", dest="action", action="store_const", const=action)
    parser.add_argument("--topic", help="a name for --create, and otherwise a regular expression")
    parser.add_argument("--partitions")
    parser.add_argument("--replication-factor")
    add_settings("--config")
    for flag in ("--if-exists", "--if-not-exists", "--exclude-internal"):
        parser.add_argument(flag, action="store_true")
    given = parse()
    for name in sorted(set().union(*own_options.values()) - own_options[given.action]):
        if getattr(given, name):
            parser.error(f"`--{name.replace('_', '-')}` cannot be used with `--{given.action}`")
    if not given.topic and given.action not in ("list", "describe"):
        parser.error(f"`--{given.action}` needs `--topic`")

    names = connect(given).list_topics()
    words = options(partitions=given.partitions, replication_factor=given.replication_factor)
    settings = [f"--config={key}={value}" for key, value in given.config]
    if given.action == "create":
        words += ["--if-not-exists"] if given.if_not_exists else []
        become(command(given, "topic", "create", *words, *settings, on=[given.topic]))
    if given.topic:
        names = [name for name in names if re.fullmatch(given.topic.replace(",", "|"), name)]
    if given.action == "list":
        sys.stdout.writelines(f"{name}\n" for name in names)
        return
    if given.topic and not names and not given.if_exists:
        sys.exit(f"error: no topic matches `{given.topic}`")
    for name in names:
        if settings:
            subprocess.run(command(given, "config", "alter", f"--topic={name}", *settings, on=[]), check=True)
        if words or not settings:
            subprocess.run(command(given, "topic", given.action, *words, on=[name]), check=True)


def console_producer() -> None:
    parser.add_argument("--topic", required=True)
    parser.add_argument("--compression-codec", nargs="?", const="gzip")
    add_settings("--property", "--reader-property")
    given = parse("producer")
    reader = properties(given, {"parse.key": "false", "key.separator": "\t", "null.marker": ""})
    words = options(
        key_separator=reader["key.separator"].replace("\\", "\\\\") if reader["parse.key"].lower() == "true" else None,
        null=reader["null.marker"].replace("\\", "\\\\") or None,
        compression=given.compression_codec,
    )
    connect(given).list_topics()
    become(command(given, "produce", "--quiet", *words, on=[given.topic]))


def console_consumer() -> None:
    parser.add_argument("--topic", required=True)
    start = parser.add_mutually_exclusive_group()
    start.add_argument("--from-beginning", dest="offset", action="store_const", const="earliest")
    start.add_argument("--offset")
    for option in ("--group", "--partition", "--max-messages", "--isolation-level"):
        parser.add_argument(option)
    parser.add_argument("--timeout-ms", type=int)
    add_settings("--property", "--formatter-property")
    given = parse("consumer")
    defaults = {f"print.{name}": str(name == "value") for name in FIELDS}
    formatter = properties(given, defaults | {"key.separator": "\t", "line.separator": "\n", "null.literal": "null"})
    literal = {key: value.replace("\\", "\\\\").replace("%", "%%") for key, value in formatter.items()}
    fields = [field for name, field in FIELDS.items() if formatter[f"print.{name}"].lower() == "true"]

    # `headwater consume` has options for these settings, and does not take them from a file.
    text = Path(given.command_config).read_text("latin-1") if given.command_config else ""
    settings = dict(re.findall(r"^[ \t]*([\w.]+)[ \t]*[=:][ \t]*(.*\S)", text, re.M)) | dict(given.command_property)
    own = ("group.id", "auto.offset.reset", "isolation.level")
    group, reset, isolation = map(settings.get, own)
    given.command_property = [(key, value) for key, value in given.command_property if key not in own]

    admin, began = connect(given), time.monotonic()
    seconds = None if given.timeout_ms is None else given.timeout_ms / 1000
    if given.topic not in admin.list_topics():
        print(f"waiting for the topic `{given.topic}`", file=sys.stderr)
        # All its records will be newer than this consumer.
        reset = "earliest"
        while given.topic not in admin.list_topics():
            if seconds is not None and time.monotonic() - began > seconds:
                return
            time.sleep(0.5)
    if isolation := given.isolation_level or isolation:
        given.command_property.append(("isolation.level", isolation))
    words = options(
        start=given.offset or reset or "latest",
        group=given.group or group,
        partitions=given.partition,
        count=given.max_messages,
        format=literal["key.separator"].join(fields) + literal["line.separator"],
        null=formatter["null.literal"].replace("\\", "\\\\"),
    )
    consume = command(given, "consume", "--follow", *words, on=[given.topic])
    if seconds is None:
        become(consume)
    run_until_silent(consume, seconds)


def run_until_silent(words: list[str], seconds: float) -> NoReturn:
    """Copies the output of a command, and stops it when it has printed nothing for `seconds`."""
    with subprocess.Popen(words, stdout=subprocess.PIPE, bufsize=0) as process:
        assert process.stdout
        for stop in (signal.SIGINT, signal.SIGTERM):
            signal.signal(stop, lambda number, _: process.send_signal(number))
        is_silent = False
        while True:
            if not is_silent and not select.select([process.stdout], [], [], seconds)[0]:
                is_silent = True
                process.terminate()
            if not (chunk := process.stdout.read(1 << 16)):
                break
            sys.stdout.buffer.write(chunk)
            sys.stdout.buffer.flush()
    sys.exit(0 if is_silent and process.returncode in (130, -signal.SIGTERM) else process.returncode)


def cluster() -> None:
    parser.add_argument("action", choices=["cluster-id"])
    print("Cluster ID:", connect(parse()).describe_cluster().cluster_id)


def broker_api_versions() -> None:
    """Does not wait for a broker, like Kafka's script."""
    given = parse()
    subprocess.run(command(given, "topic", "list", on=[]), stdout=subprocess.DEVNULL, check=True)
    print(f"{given.bootstrap_server} answers")


if __name__ == "__main__":
    tools = (topics, console_producer, console_consumer, cluster, broker_api_versions)
    try:
        {f"kafka-{tool.__name__.replace('_', '-')}": tool for tool in tools}[Path(sys.argv[0]).stem]()
    except (headwater.errors.HeadwaterError, OSError, re.error) as error:
        sys.exit(f"error: {error}")
    except subprocess.CalledProcessError as failed:
        sys.exit(failed.returncode)
    except KeyboardInterrupt:
        sys.exit(130)
