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
from headwater._headwater import consumer_settings


class StoreOnce(argparse.Action):
    """Rejects a repeated option, whose first value argparse would drop."""

    def __call__(
        self, parser: argparse.ArgumentParser, given: argparse.Namespace, value: object, option: str | None = None
    ) -> None:
        if getattr(given, self.dest) not in (None, value):
            parser.error(f"`{option}` can only have one value")
        setattr(given, self.dest, value)


parser = argparse.ArgumentParser(description="A part of Kafka's script; see `headwater --help`.")
parser.register("action", None, StoreOnce)

# What the consumer prints for each property `print.NAME`, in Kafka's order.
FIELDS = {
    "timestamp": "CreateTime:%T",
    "partition": "Partition:%p",
    "offset": "Offset:%o",
    "headers": "%h",
    "key": "%k",
    "value": "%v",
}

# The entity types of `kafka-configs.sh`, each with the option that names one entity.
ENTITY_TYPES = {"topics": "topic", "brokers": "broker", "groups": "group", "users": "user", "clients": "client"}


def setting(text: str) -> tuple[str, str]:
    key, value = text.split("=", 1)
    return key, value


def add_settings(*names: str) -> None:
    parser.add_argument(*names, action="append", default=[], type=setting, metavar="KEY=VALUE")


def add_choice(destination: str, *names: str) -> None:
    """Adds a flag for each name. The flags exclude each other, and store their name in `destination`."""
    flags = parser.add_mutually_exclusive_group()
    for name in names:
        flags.add_argument(f"--{name}", dest=destination, action="store_const", const=name)


def check_options(given: argparse.Namespace, own_options: dict[str, set[str]]) -> None:
    """Requires an action, and rejects the options that only belong to other actions."""
    # argparse could require it too, but would then not name an action that is unsupported.
    if given.action is None:
        parser.error(f"an action is required: use one of {', '.join(f'--{action}' for action in own_options)}")
    for name in sorted(set().union(*own_options.values()) - own_options[given.action]):
        if value := getattr(given, name):
            flag = value if name in ("view", "mode") else name.replace("_", "-")
            parser.error(f"`--{flag}` cannot be used with `--{given.action}`")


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
    """Returns a command for the topics or groups `on`."""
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
    add_choice("action", *own_options)
    parser.add_argument("--topic", help="a name for --create, and otherwise a regular expression")
    parser.add_argument("--partitions")
    parser.add_argument("--replication-factor")
    add_settings("--config")
    for flag in ("--if-exists", "--if-not-exists", "--exclude-internal"):
        parser.add_argument(flag, action="store_true")
    given = parse()
    check_options(given, own_options)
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

    # `headwater consume` has other defaults for these settings, and takes no group from a file.
    of_file = consumer_settings(given.command_config) if given.command_config else []
    settings = dict(of_file + given.command_property)
    own = ("group.id", "auto.offset.reset", "isolation.level")
    group, reset, isolation = map(settings.get, own)
    given.command_property = [(key, value) for key, value in given.command_property if key not in own]

    admin = connect(given)
    began = time.monotonic()
    seconds = None if given.timeout_ms is None else given.timeout_ms / 1000
    if given.topic not in admin.list_topics():
        print(f"waiting for the topic `{given.topic}`", file=sys.stderr)
        # All its records will be newer than this consumer.
        reset = "earliest"
        while given.topic not in admin.list_topics():
            if seconds is not None and time.monotonic() - began > seconds:
                return
            time.sleep(0.5)
    given.command_property.append(("isolation.level", given.isolation_level or isolation or "read_uncommitted"))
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


def consumer_groups() -> None:
    positions = {"to_earliest", "to_latest", "to_offset", "to_datetime", "shift_by"}
    own_options = {
        "list": set(),
        "describe": {"group", "all_groups", "view", "verbose"},
        "delete": {"group", "all_groups"},
        "reset-offsets": {"group", "all_groups", "topic", "all_topics", "mode", *positions},
    }
    add_choice("action", *own_options)
    # `headwater group describe` always shows all three.
    add_choice("view", "offsets", "members", "state")
    parser.add_argument("--verbose", action="store_true", help="changes nothing: assignments are always shown")
    add_choice("mode", "dry-run", "execute")
    for one, every in (("--group", "--all-groups"), ("--topic", "--all-topics")):
        scope = parser.add_mutually_exclusive_group()
        scope.add_argument(one, action="append")
        scope.add_argument(every, action="store_true")
    position = parser.add_mutually_exclusive_group()
    for name in ("earliest", "latest"):
        position.add_argument(f"--to-{name}", action="store_const", const=name)
    for option in ("--to-offset", "--to-datetime", "--shift-by"):
        position.add_argument(option)
    given = parse()
    check_options(given, own_options)
    if given.action != "list" and not given.group and not given.all_groups:
        parser.error(f"`--{given.action}` needs `--group` or `--all-groups`")
    if given.action == "reset-offsets" and not given.topic and not given.all_topics:
        parser.error("`--reset-offsets` needs `--topic` or `--all-topics`")
    if given.action == "reset-offsets" and not any(getattr(given, name) for name in positions):
        parser.error("`--reset-offsets` needs a position, such as `--to-earliest`")

    admin = connect(given)
    listed = [one.group for one in admin.list_groups() if one.protocol_type in ("consumer", "")]
    status = 0
    for group in given.group or sorted(listed):
        if given.action == "list":
            print(group)
        elif given.action == "reset-offsets":
            status = reset_offsets(given, admin, group) or status
        else:
            status = subprocess.call(command(given, "group", given.action, on=[group])) or status
    sys.exit(status)


def reset_offsets(given: argparse.Namespace, admin: headwater.Admin, group: str) -> int:
    """Returns the exit status."""
    committed = {key: value.offset for key, value in admin.list_group_offsets(group).items() if value}
    if given.all_topics and not committed:
        print(f"warning: group `{group}` has no offsets", file=sys.stderr)
    if not given.mode:
        print("warning: this is a dry run; add `--execute` to commit the offsets", file=sys.stderr)
    for selection in given.topic or sorted({topic for topic, _ in committed}):
        topic, _, partitions = selection.partition(":")
        offsets = {index: offset for (name, index), offset in committed.items() if name == topic}
        if given.all_topics:
            partitions = ",".join(map(str, offsets))
        if given.shift_by:
            if not offsets:
                print(f"error: group `{group}` has no offsets in `{topic}` to shift", file=sys.stderr)
                return 1
            shifted = {index: offset + int(given.shift_by) for index, offset in offsets.items()}
            position = within_log(admin, topic, shifted)
        elif given.to_offset:
            indexes = range(len(admin.describe_topic(topic).partitions))
            position = within_log(admin, topic, dict.fromkeys(indexes, int(given.to_offset)))
        else:
            position = given.to_earliest or given.to_latest or given.to_datetime
        words = options(topic=topic, partitions=partitions or None, to=position)
        words.append("--yes" if given.mode == "execute" else "--dry-run")
        if status := subprocess.call(command(given, "group", "reset", *words, on=[group])):
            return status
    return 0


def within_log(admin: headwater.Admin, topic: str, offsets: dict[int, int]) -> str:
    """Returns offsets by partition as a value of `--to`. Like Kafka's script, it moves each into its log."""
    partitions = [headwater.TopicPartition(topic, index) for index in offsets]
    starts = admin.list_offsets(partitions, at="earliest")
    ends = admin.list_offsets(partitions, at="latest")
    moved = {one.partition: min(max(offsets[one.partition], starts[one]), ends[one]) for one in partitions}
    return ",".join(f"{index}:{offset}" for index, offset in moved.items())


def config_list(text: str) -> list[tuple[str, str]]:
    """Parses `a=1,b=[x,y]`, in which brackets protect the commas of a value."""
    pairs = map(setting, re.split(r",(?![^\[]*\])", text))
    return [(key.strip(), value.strip().removeprefix("[").removesuffix("]")) for key, value in pairs]


def configs() -> None:
    own_options = {"describe": {"all"}, "alter": {"add_config", "delete_config"}}
    add_choice("action", *own_options)
    parser.add_argument("--entity-type", choices=ENTITY_TYPES, action="append", default=[])
    entity = parser.add_mutually_exclusive_group()
    for name in ("entity-name", *ENTITY_TYPES.values()):
        entity.add_argument(f"--{name}")
    entity.add_argument("--entity-default", action="store_true")
    parser.add_argument("--all", action="store_true")
    parser.add_argument("--add-config", type=config_list, action="extend", default=[])
    parser.add_argument("--delete-config", type=lambda text: text.split(","), action="extend", default=[])
    given = parse()
    check_options(given, own_options)
    named = {kind: getattr(given, kind) for kind in ENTITY_TYPES.values() if getattr(given, kind)}
    kinds = [*named, *(ENTITY_TYPES[plural] for plural in given.entity_type)]
    if len(kinds) != 1:
        parser.error("give exactly one entity type, with `--entity-type` or an option such as `--topic`")
    [kind] = kinds
    name = named.get(kind, given.entity_name)
    if given.entity_default and kind in ("topic", "group"):
        parser.error(f"`--entity-default` cannot be used with a {kind}")
    added = dict(given.add_config)
    deleted = {key.strip(): None for key in given.delete_config if key}
    if in_both := added.keys() & deleted.keys():
        parser.error(f"`{min(in_both)}` is in both `--add-config` and `--delete-config`")
    changes = added | deleted
    if given.action == "alter" and not name and not given.entity_default:
        parser.error("`--alter` needs `--entity-name` or `--entity-default`")
    if given.action == "alter" and not changes:
        parser.error("`--alter` needs `--add-config` or `--delete-config`")

    admin = connect(given)
    if kind == "broker" and name and name not in (running := broker_ids(admin)):
        sys.exit(f"error: no running broker has the id {name}; use one of: {', '.join(running)}")
    if given.action == "alter":
        alter_configs(admin, kind, name, changes)
        print(f"Completed updating config for {kind} {name or '<default>'}.")
    elif kind in ("user", "client"):
        describe_logins_and_quotas(given, admin, kind, name)
    else:
        describe_configs(given, admin, kind, name)


def broker_ids(admin: headwater.Admin) -> list[str]:
    return [str(node.id) for node in admin.describe_cluster().nodes]


def quota_entity(kind: str, name: str | None) -> dict[str, str | None]:
    return {"client-id" if kind == "client" else kind: name}


def alter_configs(admin: headwater.Admin, kind: str, name: str | None, changes: dict[str, str | None]) -> None:
    """Changes the settings of an entity. Without a name, these are the defaults of its kind."""
    if kind == "broker":
        admin.alter_broker_config(changes, node=int(name) if name else None)
    elif kind == "topic" and name:
        admin.alter_topic_config(name, changes)
    elif kind == "group" and name:
        admin.alter_group_config(name, changes)
    elif kind == "user" and name and all(key.startswith("SCRAM-") for key in changes):
        for mechanism, value in changes.items():
            alter_credentials(admin, name, mechanism, value)
    elif any(key.startswith("SCRAM-") for key in changes):
        parser.error("SCRAM credentials need the name of a user, and a call without quotas")
    else:
        quotas = {key: None if value is None else float(value) for key, value in changes.items()}
        admin.alter_client_quotas(quota_entity(kind, name), quotas)


def alter_credentials(admin: headwater.Admin, user: str, mechanism: str, value: str | None) -> None:
    if value is None:
        admin.delete_scram_credentials(user, mechanisms=mechanism)
    elif found := re.fullmatch(r"(?:iterations=(\d+),)?password=(.*?)(?:,iterations=(\d+))?", value):
        iterations = int(found[1] or found[3] or 4096)
        admin.set_scram_credentials(user, found[2], mechanisms=mechanism, iterations=iterations)
    else:
        parser.error(f"`{mechanism}` needs the form `[iterations=8192,password=secret]`; `iterations` is optional")


def describe_configs(given: argparse.Namespace, admin: headwater.Admin, kind: str, name: str | None) -> None:
    """Prints the settings of a topic, a group or a broker. Without a name, prints those of each."""
    if given.entity_default:
        print("Default configs for brokers in the cluster are:")
        print_configs(given, admin.describe_broker_config(), "DYNAMIC_DEFAULT_BROKER_CONFIG")
        return
    if name:
        names = [name]
    elif kind == "topic":
        names = admin.list_topics()
    elif kind == "group":
        names = sorted(one.group for one in admin.list_groups())
    else:
        names = broker_ids(admin)
    for one in names:
        settings = getattr(admin, f"describe_{kind}_config")(int(one) if kind == "broker" else one)
        print(f"{'All' if given.all else 'Dynamic'} configs for {kind} {one} are:")
        print_configs(given, settings, f"DYNAMIC_{kind.upper()}_CONFIG")


def print_configs(given: argparse.Namespace, settings: dict[str, headwater.types.ConfigValue], source: str) -> None:
    """Prints the values that are defined in `source`, or with `--all` those that apply."""
    for key, config in sorted(settings.items()):
        defined = [config] if given.all else [one for one in (config, *config.synonyms) if one.source == source]
        if defined:
            value = "null" if defined[0].value is None else defined[0].value
            print(f"  {key}={value} sensitive={str(config.sensitive).lower()}")


def describe_logins_and_quotas(given: argparse.Namespace, admin: headwater.Admin, kind: str, name: str | None) -> None:
    [key] = entity = quota_entity(kind, name)
    for one in admin.describe_client_quotas(entity if name or given.entity_default else None):
        if one.entity.keys() == {key}:
            quotas = ", ".join(f"{quota}={limit}" for quota, limit in sorted(one.quotas.items()))
            print(f"Quota configs for {kind} {one.entity[key] or '<default>'} are {quotas}")
    if kind == "user" and not given.entity_default:
        for user, mechanisms in sorted(admin.describe_scram_credentials().items()):
            if name in (None, user):
                listed = ", ".join(f"{mechanism}=iterations={count}" for mechanism, count in sorted(mechanisms.items()))
                print(f"SCRAM credential configs for user {user} are {listed}")


def cluster() -> None:
    parser.add_argument("action", choices=["cluster-id"])
    print("Cluster ID:", connect(parse()).describe_cluster().cluster_id)


def broker_api_versions() -> None:
    """Does not wait for a broker, like Kafka's script."""
    given = parse()
    subprocess.run(command(given, "topic", "list", on=[]), stdout=subprocess.DEVNULL, check=True)
    print(f"{given.bootstrap_server} answers")


if __name__ == "__main__":
    tools = (topics, console_producer, console_consumer, consumer_groups, configs, cluster, broker_api_versions)
    try:
        {f"kafka-{tool.__name__.replace('_', '-')}": tool for tool in tools}[Path(sys.argv[0]).stem]()
    except (headwater.errors.HeadwaterError, OSError, ValueError, re.error) as error:
        sys.exit(f"error: {error}")
    except subprocess.CalledProcessError as failed:
        sys.exit(failed.returncode)
    except KeyboardInterrupt:
        sys.exit(130)
