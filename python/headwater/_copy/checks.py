"""Stops a copy before it sends records that its target would delete at once, change, or misread."""

from __future__ import annotations

import shlex
import time
from collections.abc import Callable, Iterable
from datetime import UTC, datetime

from headwater._display import status_line
from headwater._headwater import Admin, SchemaComparison, TableRows, bytes_by_partition, span_of_records
from headwater._runtime.topics import without_private_topics
from headwater.errors import AuthorizationError, MisuseError

# Few topics have a shorter retention.
_UNKNOWN_RETENTION_MS = 3_600_000
# About what a log stores for a record besides its key, its value and its headers.
_RECORD_BYTES = 10
_OF_CLUSTER = ("_schemas", "__consumer_offsets", "__transaction_state", "__share_group_state")
_NEW_TIMESTAMPS = "give the records the current time with `new_timestamps`"

Check = Callable[[TableRows], None]


def check_target(topic: str, topics: Iterable[str]) -> None:
    """Refuses a topic whose records are the state of a program. Appended records would damage that state."""
    if topic in _OF_CLUSTER or topic not in without_private_topics([topic, *topics]):
        raise MisuseError(
            f"`{topic}` holds the state of the cluster, a job, a pipeline or a copy, which other records would damage",
            hint="choose another target, or move a whole cluster with `headwater clone` or `headwater backup`",
        )


def settings_of(admin: Admin, topic: str) -> dict[str, str]:
    """Returns the settings of a topic that the user may see. A hosted cluster can hide some."""
    try:
        settings = admin.describe_topic_config(topic)
    except AuthorizationError:
        return {}
    return {name: setting.value for name, setting in settings.items() if setting.value is not None}


class Timestamps:
    """Checks that a topic with these settings keeps the timestamps of the records, and the records too."""

    def __init__(self, topic: str, settings: dict[str, str]) -> None:
        if settings.get("message.timestamp.type") == "LogAppendTime":
            raise MisuseError(
                f"`{topic}` would replace the timestamps, because it has `message.timestamp.type=LogAppendTime`",
                hint="accept that with `new_timestamps`",
                arguments={"new_timestamps": None},
            )
        self._topic = topic
        self._is_known = "retention.ms" in settings
        deletes = "delete" in settings.get("cleanup.policy", "delete")
        self._retention_ms = int(settings.get("retention.ms", _UNKNOWN_RETENTION_MS)) if deletes else -1

    def check(self, rows: TableRows) -> None:
        span = span_of_records(rows)
        if span is None:
            return
        _, _, oldest_ms = span
        if oldest_ms < 0:
            problem = "the source has records without a timestamp"
            raise MisuseError(problem, hint=_NEW_TIMESTAMPS, arguments={"new_timestamps": None})
        if self._retention_ms < 0 or oldest_ms >= time.time() * 1000 - self._retention_ms:
            return
        records = f"records from {datetime.fromtimestamp(oldest_ms / 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"
        if self._is_known:
            problem = (
                f"`{self._topic}` would delete {records} at once, because it has `retention.ms={self._retention_ms}`"
            )
            remedy = f"raise it, as with `headwater config alter --topic {shlex.quote(self._topic)} -c retention.ms=-1`"
        else:
            problem = f"`{self._topic}` may delete {records} at once, and its `retention.ms` cannot be read"
            remedy = "allow DescribeConfigs on the topic"
        raise MisuseError(problem, hint=f"{remedy}, or {_NEW_TIMESTAMPS}", arguments={"new_timestamps": None})


def check_size(
    topic: str, settings: dict[str, str], partitions: int, partitioner: str | None, batches: Iterable[TableRows]
) -> None:
    """Checks that no partition gets more than `retention.bytes`. Only reads `batches` if the topic has that limit."""
    limit = int(settings.get("retention.bytes", -1))
    if limit < 0 or "delete" not in settings.get("cleanup.policy", "delete"):
        return
    sizes = [0] * partitions
    with status_line.task("measuring the records") as show_wait:
        for rows in batches:
            show_wait()
            overhead = _RECORD_BYTES * len(rows) // partitions
            added = bytes_by_partition(rows, partitioner or "", partitions)
            sizes = [size + more + overhead for size, more in zip(sizes, added, strict=True)]
            if max(sizes) > limit:
                raise MisuseError(
                    f"`{topic}` may delete copied records at once, because it has `retention.bytes={limit}`, and its "
                    f"partition {sizes.index(max(sizes))} would get more before compression",
                    hint=f"raise it, as with `headwater config alter --topic {shlex.quote(topic)} -c "
                    "retention.bytes=-1`, or copy a smaller range",
                )


class Schemas:
    """Checks that the schema ids of the records mean the same for the consumers of the target.

    Even one registry can differ in that, because each of its contexts has its own ids. That is all that can go wrong if
    the topics `share_registry`, so there an id need not be known or readable.
    """

    def __init__(self, registries: SchemaComparison, *, share_registry: bool) -> None:
        self._registries: SchemaComparison | None = registries
        self._share_registry = share_registry

    def check(self, rows: TableRows) -> None:
        if self._registries is None:
            return
        try:
            difference = self._registries.first_difference(rows)
        except AuthorizationError:
            if not self._share_registry:
                raise
            self._registries = None
            return
        if difference is None:
            return
        schema_id, in_source, in_target = difference
        if in_source is not None or not self._share_registry:
            raise _different_schemas(schema_id, in_source, in_target)
        self._registries = None


def _different_schemas(schema_id: str, in_source: str | None, in_target: str | None) -> MisuseError:
    if in_source is None:
        knows = "neither registry" if in_target is None else "only the target's registry"
        return MisuseError(
            f"the records have the schema id {schema_id}, which {knows} knows, so it may mean another schema in the "
            "target",
            hint="name the registry of the source with `schema_registry`; if the bytes only look like a schema id, "
            "pass `ignore_schemas`",
            arguments={"schema_registry": None, "ignore_schemas": None},
        )
    meaning = "does not exist" if in_target is None else "is another schema"
    return MisuseError(
        f"the schema id {schema_id} of the records {meaning} in the target's registry",
        hint="if the target's consumers use another registry, set its `schema.registry.url` in `config`; otherwise "
        "`headwater clone` copies topics with their schemas, and `scan` with `send_arrow` encodes the rows again",
        arguments={"config": None},
    )
