"""The settings of a job, the clients that are created from them, and the topics that it creates and deletes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Any, Literal

from headwater._clients.types import ClusterLike
from headwater._headwater import Admin, Consumer, Loss
from headwater._runtime.checkpoints import accept
from headwater._runtime.clients import Clients
from headwater._runtime.topics import TABLE_CONFIG, ensure_topic
from headwater._runtime.waits import Waits
from headwater.errors import AuthorizationError, BrokerError, MisuseError
from headwater.streams._errors import RESET_HINT, StateError, log
from headwater.streams._operators.inputs import Source, TableSource
from headwater.streams._operators.node import Node
from headwater.streams._operators.outputs import Sink
from headwater.streams._operators.task import JobPlan

RECORD_BYTES_MAX = 8 << 20
_FETCH_BYTES_MAX = 4 << 20
# How long `Stream.state` can read before compaction may remove a row that was replaced meanwhile.
SNAPSHOT_MS = 60_000
# Small segments, because neither compaction nor the deletion of records frees the active one.
_INTERNAL = {"segment.bytes": 32 << 20, "max.message.bytes": RECORD_BYTES_MAX}
_KEPT = {"cleanup.policy": "delete", "retention.ms": -1, "retention.bytes": -1}


@dataclass(frozen=True)
class Settings:
    """The arguments of `Job`."""

    name: str
    cluster: ClusterLike | None
    config: Mapping[str, Any] = field(repr=False)
    dead_letters: str | None
    idle_ms: int | None
    timeout_ms: int
    batch_timeout_ms: int
    batch_size: int
    state_bytes_max: int
    on_data_loss: str
    on_topic_change: Literal["fail", "warn"]
    on_unknown_order: str

    @property
    def changelog(self) -> str:
        return f"{self.name}-changelog"

    @property
    def tasks(self) -> str:
        """An empty topic whose partitions the group assigns as tasks. Assigning the changelog would inflate the lag."""
        return f"{self.name}-task-assignment"

    @property
    def definition(self) -> str:
        return f"{self.name}-definition"

    def internal_topics(self, operators: Iterable[str]) -> list[str]:
        """Returns the topics of a job with these operators, except for `definition`. The changelog is the last."""
        repartitions = [f"{self.name}-{name}" for name in operators if name.startswith("repartition-")]
        return [*repartitions, self.tasks, self.changelog]

    @cached_property
    def clients(self) -> Clients:
        if self.cluster is None:
            raise MisuseError(f"the job `{self.name}` has no cluster", hint="pass a broker or an address to `Job`")
        return Clients(self.cluster, self.config)

    def accept(self, losses: list[Loss]) -> None:
        """Logs the losses of an input, or raises a `DataLossError`."""
        warn = partial(log.warning, "job %s: %s", self.name)
        accept(losses, self.on_data_loss, warn, restart="`job.reset()` deletes the state and starts again")

    def waits(self) -> Waits:
        """Returns a reporter for the waits of a call outside the job's thread."""
        return Waits(f"job {self.name}", log)

    def consumer(self, **more: Any) -> Consumer:
        """Returns a consumer of committed records."""
        # Keep fetches short, because a new assignment must wait for the current one.
        own = {"max_partition_fetch_bytes": _FETCH_BYTES_MAX, "fetch_max_wait_ms": 100}
        consumer = self.clients.consumer(**own | more)
        # Jobs read fields that most records lack, and `Sample` checks the user's fields.
        consumer._allow_absent_fields()
        return consumer


@contextmanager
def _ignoring(code: str) -> Iterator[None]:
    try:
        yield
    except BrokerError as error:
        if error.code != code:
            raise


def offsets(admin: Admin, topic: str, partitions: Sequence[int], at: Any = "latest") -> dict[int, int]:
    """Returns the offset of each partition at `at`. "latest" lies after the records of open transactions."""
    found = admin.list_offsets([(topic, partition) for partition in partitions], at=at)
    return {each.partition: offset or 0 for each, offset in found.items()}


def _partitions_of(admin: Admin, topic: str) -> range:
    return range(len(admin.describe_topic(topic).partitions))


def has_had_records(admin: Admin, topic: str) -> bool:
    return any(offsets(admin, topic, _partitions_of(admin, topic)).values())


def has_expired_records(admin: Admin, topic: str) -> bool:
    """Returns whether a topic has lost its first records. Compaction does not move the start of a partition."""
    return any(offsets(admin, topic, _partitions_of(admin, topic), "earliest").values())


def describe_read(admin: Admin, topic: str, ends: Mapping[int, int]) -> str:
    """Returns what keeps a consumer of committed records from reaching these offsets."""
    partitions = [(topic, partition) for partition in ends]
    for (_, partition), stable in sorted(admin.list_offsets(partitions, isolation_level="read_committed").items()):
        if stable is not None and stable < ends[partition]:
            return f"the open transaction at offset {stable} of `{topic}-{partition}` to end or time out"
    return f"records of `{topic}`"


def make_plan(admin: Admin, nodes: Sequence[Node]) -> JobPlan:
    """Looks up the partition counts of the inputs, and of the outputs that exist."""
    topics = {node.topic for node in nodes if isinstance(node, Source)}
    existing = set(admin.list_topics())
    if missing := topics - existing:
        raise MisuseError(f"the topic `{min(missing)}` does not exist", hint="create it before you start the job")
    topics |= existing & {node.topic for node in nodes if isinstance(node, Sink)}
    return JobPlan(nodes, {topic: len(admin.describe_topic(topic).partitions) for topic in topics})


def _replicas(admin: Admin, plan: JobPlan) -> int:
    return max(len(admin.describe_topic(node.topic).partitions[0].replicas) for node in plan.sources)


def _has_run(admin: Admin, settings: Settings) -> bool:
    return any(admin.list_group_offsets(settings.name).values())


def create_definition_topic(admin: Admin, settings: Settings, plan: JobPlan) -> None:
    """Creates the first topic of a job, unless another program uses the job's name for its group."""
    if _has_run(admin, settings) and settings.changelog not in admin.list_topics():
        raise StateError(
            f"the group `{settings.name}` has offsets, but the topic `{settings.changelog}` does not exist: it was "
            f"deleted, or the group belongs to another program",
            hint=RESET_HINT
            if settings.definition in admin.list_topics()
            else f'give the job another name, or call `Admin.delete_groups("{settings.name}")`',
        )
    ensure_topic(admin, settings.definition, 1, _KEPT, replicas=_replicas(admin, plan))


def check_changelog(admin: Admin, settings: Settings) -> None:
    if admin.describe_topic_config(settings.changelog)["cleanup.policy"].value != "compact":
        raise StateError(
            f"the topic `{settings.changelog}` would lose state", hint="set its `cleanup.policy` to `compact`"
        )


def _table_outputs(plan: JobPlan) -> list[str]:
    """Returns the topics that only get updates. Leaves out windows, because compaction would keep them all forever."""
    others = {sink.topic for sink in plan.sinks if sink.is_windowed or not _has_only_updates(sink.results)}
    return sorted({sink.topic for sink in plan.sinks} - others)


def _has_only_updates(node: Node) -> bool:
    """Returns whether all rows of a node are updates. Merged events are not: their keys may be null or repeat."""
    parents = [parent for parent in node.parents if not isinstance(parent, TableSource)]
    return node in node.updaters or bool(node.updaters and all(map(_has_only_updates, parents)))


def _has_retention(admin: Admin, topic: str) -> bool:
    with suppress(AuthorizationError):
        config = {name: entry.value or "" for name, entry in admin.describe_topic_config(topic).items()}
        limits = {config.get("retention.ms"), config.get("retention.bytes")}
        return "delete" in config["cleanup.policy"] and limits != {"-1"}
    return False


def create_topics(admin: Admin, settings: Settings, plan: JobPlan) -> None:
    """Creates the other internal topics and the missing outputs. Other instances may do so at the same time."""
    has_run = _has_run(admin, settings)
    existing = set(admin.list_topics())
    configs: dict[str, dict[str, Any]] = {topic: {} for topic in (settings.tasks, *plan.written_topics())}
    for topic in _table_outputs(plan):
        configs[topic] = dict(TABLE_CONFIG)
        if topic in existing and _has_retention(admin, topic):
            message = (
                "job %s: retention will delete the rows of the table `%s` that no longer change; to keep them, set "
                "`cleanup.policy=compact` on the topic"
            )
            log.warning(message, settings.name, topic)
    for node in plan.repartitions:
        configs[node.topic] = {**_INTERNAL, **_KEPT}
    configs[settings.changelog] = {**_INTERNAL, "cleanup.policy": "compact", "min.compaction.lag.ms": SNAPSHOT_MS}
    if settings.dead_letters:
        configs[settings.dead_letters] = {"max.message.bytes": RECORD_BYTES_MAX}
    for topic in sorted(configs.keys() - existing):
        if has_run and any(sink.topic == topic for sink in plan.sinks):
            log.warning("job %s: the new topic `%s` lacks earlier results; see `job.reset()`", settings.name, topic)
        ensure_topic(admin, topic, plan.count, configs[topic], replicas=_replicas(admin, plan))
    for topic in sorted(existing & {settings.changelog, settings.tasks}):
        if len(admin.describe_topic(topic).partitions) < plan.count:
            with _ignoring("INVALID_PARTITIONS"):
                admin.create_partitions(topic, plan.count)


def delete_state(admin: Admin, settings: Settings, operators: Iterable[str]) -> None:
    """Deletes the group, which fails while an instance runs, and then the topics of a job with these operators."""
    try:
        with _ignoring("GROUP_ID_NOT_FOUND"):
            admin.delete_groups(settings.name)
    except BrokerError as error:
        if error.code != "NON_EMPTY_GROUP":
            raise
        raise MisuseError(
            f"the job `{settings.name}` is running",
            hint="stop all instances; a killed one counts until `session_timeout`",
        ) from None
    existing = admin.list_topics()
    # If this is interrupted, the topic ids in the changelog make the next run stop, and the definition lets the next
    # reset continue.
    for topic in (*settings.internal_topics(operators), settings.definition):
        if topic in existing:
            admin.delete_topics(topic)
