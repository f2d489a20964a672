"""Creates the plans with which the engine reads a topic. A plan is lazy, and keeps the offsets of its first use."""

from __future__ import annotations

from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Final, Literal

from headwater._clients.read_options import ReadOptions
from headwater._clients.types import ClusterOrFiles, Offsets, Position
from headwater._headwater import ExportPlan, Plan, SchemaCache, has_registry_url, is_backup
from headwater._runtime.waits import waiting
from headwater.lake._state.reading import Reading
from headwater.lake._state.rules import Rules
from headwater.lake._state.run_options import engine_options, reading_of
from headwater.lake._stores.store import SLOW_SECONDS

# What compaction must not have removed: the last record of each key, or any record.
Needs = Literal["state", "history"]


class Plans:
    """The topic and the options of one run of an export, or of one query.

    Args:
        schemas: a cache that the plans use in place of `schema_registry`.
        keeps_mixed: whether a mixture of JSON and other values is left undecoded, instead of being an error.
        rules, has_originals: the options of an export that a table stores, and that a scan lacks.
    """

    def __init__(
        self,
        topic: str,
        cluster: ClusterOrFiles,
        options: ReadOptions,
        schemas: SchemaCache | None = None,
        *,
        keeps_mixed: bool = False,
        rules: Rules | None = None,
        has_originals: bool = False,
    ) -> None:
        self.topic: Final = topic
        self.cluster: Final = cluster
        self.options: Final = options
        self.keeps_mixed: Final = keeps_mixed
        self._schemas: Final = schemas
        # The client settings can also name a registry.
        has_registry = options.schema_registry is not None or (
            not is_backup(cluster) and has_registry_url(cluster, options.config)
        )
        # The options in the form that a table stores.
        self.given: Final = reading_of(
            options, Rules() if rules is None else rules, needs_registry=has_registry, has_originals=has_originals
        )

    def plan(
        self,
        reading: Reading,
        start: Position | None = None,
        end: Position | None = None,
        *,
        on_data_loss: str = "warn",
        needs: Needs | None = None,
    ) -> ExportPlan:
        """Plans a read with a table's stored options, and with this run's options for the rest, such as the login."""
        uses_registry = reading.is_decoded or reading.formats.needs_registry
        registry = (self._schemas or self.options.schema_registry) if uses_registry else None
        run = replace(self.options, start=start, end=end, on_data_loss=on_data_loss, schema_registry=registry)
        return ExportPlan(
            self.topic,
            self.cluster,
            engine_options(reading, run),
            needs=needs,
            wraps_values=reading.formats.wraps_values,
            keeps_encodings=reading.formats.keeps_encodings,
        )

    def bounds(self) -> ExportPlan:
        """Returns the undecoded records between the `start` and the `end` of the options. No loss is an error."""
        return self.plan(Reading(), self.options.start, self.options.end)

    @property
    def starts_at_earliest(self) -> bool:
        return self.options.start in (None, "earliest")


def start_offsets_of(plan: Plan) -> Offsets:
    """Returns the first offset of each partition. The first use of a plan asks the cluster, and fixes its offsets."""
    with waiting(f"the cluster to list the offsets of `{plan.topic}`", after=SLOW_SECONDS):
        return plan.start_offsets


def fetching(plan: ExportPlan) -> AbstractContextManager[None]:
    return waiting(f"records of `{plan.topic}`", after=SLOW_SECONDS)


def ends_of(plan: ExportPlan) -> dict[int, int]:
    return {partition: end for partition, (_, end) in plan.ranges.items()}


def at_time(time_ms: int | None) -> str | None:
    return None if time_ms is None else f"@{time_ms}"
