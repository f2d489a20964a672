"""The settings of a job, the clients that they give, and the topics that it creates and deletes."""

from __future__ import annotations

import logging
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from headwater._headwater import Admin, Consumer
from headwater._runtime.clients import Clients, Target
from headwater.errors import BrokerError, MisuseError
from headwater.streams._errors import RESET_HINT, StateError
from headwater.streams._operators.inputs import Source
from headwater.streams._operators.node import Node
from headwater.streams._operators.task import Plan

log = logging.getLogger("headwater.streams")

RECORD_BYTES_MAX = 8 << 20
_FETCH_BYTES_MAX = 4 << 20
# How long `Stream.state` can read before compaction may remove a row that was replaced meanwhile.
_SNAPSHOT_MS = 60_000
# Small segments, because neither compaction nor the deletion of records frees the active one.
_INTERNAL = {"segment.bytes": 32 << 20, "max.message.bytes": RECORD_BYTES_MAX}


@dataclass(frozen=True)
class Settings:
    """The arguments of `Job`."""

    name: str
    cluster: Target | None
    config: Mapping[str, Any] = field(repr=False)
    dead_letters: str | None
    idle_ms: int | None
    timeout_ms: int
    batch_size: int
    state_bytes_max: int
    on_data_loss: str

    @property
    def target(self) -> Target:
        if self.cluster is None:
            raise MisuseError(f"the job `{self.name}` has no cluster\nhint: pass a broker or an address to `Job`")
        return self.cluster

    @property
    def changelog(self) -> str:
        return f"{self.name}-changelog"

    @property
    def tasks(self) -> str:
        """An empty topic whose partitions the group assigns. The changelog would count towards the group's lag."""
        return f"{self.name}-task-assignment"

    @property
    def clients(self) -> Clients:
        return Clients(self.target, self.config)

    def consumer(self, **more: Any) -> Consumer:
        """Returns a consumer of committed records."""
        # A new assignment waits for the fetch that is under way.
        own = {"max_partition_fetch_bytes": _FETCH_BYTES_MAX, "fetch_max_wait_ms": 100}
        return self.clients.consumer(**own | more)


@contextmanager
def _ignoring(code: str) -> Iterator[None]:
    try:
        yield
    except BrokerError as error:
        if error.code != code:
            raise


def offsets(admin: Admin, topic: str, partitions: Sequence[int], at: Any = "latest") -> dict[int, int]:
    """Returns an end of each partition. The latest offset lies after the records of open transactions."""
    found = admin.list_offsets([(topic, partition) for partition in partitions], at=at)
    return {each.partition: offset or 0 for each, offset in found.items()}


def make_plan(admin: Admin, nodes: Sequence[Node]) -> Plan:
    """Looks up the input topics."""
    topics = {node.topic for node in nodes if isinstance(node, Source)}
    if missing := topics - set(admin.list_topics()):
        raise MisuseError(f"the topic `{min(missing)}` does not exist\nhint: create it before you start the job")
    return Plan(nodes, {topic: len(admin.describe_topic(topic).partitions) for topic in topics})


def create_topics(admin: Admin, settings: Settings, plan: Plan) -> None:
    """Creates the internal topics and the missing output topics. Other instances may do so at the same time."""
    has_run = any(admin.list_group_offsets(settings.name).values())
    existing = set(admin.list_topics())
    if has_run and settings.changelog not in existing:
        raise StateError(
            f"the group `{settings.name}` has offsets, but the topic `{settings.changelog}` does not exist: it was "
            f"deleted, or the group belongs to another program\n{RESET_HINT}"
        )
    outputs = [settings.tasks, *(topic for node in plan.nodes for topic in node.topics)]
    configs: dict[str, dict[str, Any]] = {topic: {} for topic in outputs if topic}
    for node in plan.repartitions:
        configs[node.topic] = {**_INTERNAL, "cleanup.policy": "delete", "retention.ms": -1, "retention.bytes": -1}
    configs[settings.changelog] = {**_INTERNAL, "cleanup.policy": "compact", "min.compaction.lag.ms": _SNAPSHOT_MS}
    if settings.dead_letters:
        configs[settings.dead_letters] = {"max.message.bytes": RECORD_BYTES_MAX}
    replicas = max(len(admin.describe_topic(node.topic).partitions[0].replicas) for node in plan.sources)
    for topic in sorted(configs.keys() - existing):
        with _ignoring("TOPIC_ALREADY_EXISTS"):
            admin.create_topic(topic, partitions=plan.count, replication_factor=replicas, config=configs[topic])
    if settings.changelog in existing:
        _check_changelog(admin, settings.changelog, plan)
    for topic in sorted(existing & {settings.changelog, settings.tasks}):
        if len(admin.describe_topic(topic).partitions) < plan.count:
            with _ignoring("INVALID_PARTITIONS"):
                admin.create_partitions(topic, plan.count)


def _check_changelog(admin: Admin, topic: str, plan: Plan) -> None:
    if admin.describe_config(topic)["cleanup.policy"].value != "compact":
        raise StateError(f"the topic `{topic}` would lose state\nhint: set its `cleanup.policy` to `compact`")
    count = len(admin.describe_topic(topic).partitions)
    if count != plan.count and (plan.stores or plan.repartitions):
        raise StateError(f"the state has {count} partitions, but the input has {plan.count}\n{RESET_HINT}")


def delete_state(settings: Settings) -> None:
    """Deletes the group, which fails while an instance runs, and then the internal topics of any definition."""
    with settings.clients.admin() as admin:
        try:
            with _ignoring("GROUP_ID_NOT_FOUND"):
                admin.delete_groups(settings.name)
        except BrokerError as error:
            if error.code != "NON_EMPTY_GROUP":
                raise
            raise MisuseError(
                f"the job `{settings.name}` is running\nhint: stop all instances; a killed one counts until `timeout`"
            ) from None
        internal = re.compile(rf"{re.escape(settings.name)}-(repartition-\d+|task-assignment|changelog)")
        # The changelog goes last: its topic ids reveal a reset that was interrupted.
        for topic in sorted(filter(internal.fullmatch, admin.list_topics()), reverse=True):
            admin.delete_topics(topic)
