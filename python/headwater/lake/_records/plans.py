"""Asks the engine about the topic of a table."""

from __future__ import annotations

from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Any

from headwater._clients.read_options import ReadOptions
from headwater._clients.types import ClusterOrFiles, Offsets
from headwater._headwater import ExportPlan, Plan, SchemaCache, has_registry_url, is_backup
from headwater._runtime.waits import waiting
from headwater.lake._state.reading import Reading
from headwater.lake._state.state import State
from headwater.lake._stores.store import SLOW_SECONDS

# No real record has a later timestamp: the year 2109, in ms.
TIME_MS_MAX = 1 << 42


class Plans:
    """Creates the plans of one run.

    Args:
        schemas: a cache that they use in place of `schema_registry`.
        keeps_mixed: whether a mixture of JSON and other values is left undecoded, instead of being an error.
    """

    def __init__(
        self,
        topic: str,
        cluster: ClusterOrFiles,
        options: ReadOptions,
        schemas: SchemaCache | None = None,
        *,
        keeps_mixed: bool = False,
    ) -> None:
        self.topic = topic
        self.cluster = cluster
        self.options = options
        self.keeps_mixed = keeps_mixed
        self._schemas = schemas
        # The client settings can also name a registry.
        has_registry = options.schema_registry is not None or (
            not is_backup(cluster) and has_registry_url(cluster, options.config)
        )
        # What the run asks for.
        self.given = Reading.of(options, needs_registry=has_registry)

    def plan(
        self,
        reading: Reading,
        start: Any = None,
        end: Any = None,
        *,
        on_data_loss: str = "warn",
        needs: str | None = None,
    ) -> ExportPlan:
        """Returns records as a table reads them. The options of the run add what a table does not store."""
        uses_registry = reading.is_decoded or reading.needs_registry
        registry = (self._schemas or self.options.schema_registry) if uses_registry else None
        run = replace(self.options, start=start, end=end, on_data_loss=on_data_loss, schema_registry=registry)
        options = reading.applied_to(run)
        return ExportPlan(
            self.topic,
            self.cluster,
            options,
            needs=needs,
            wraps_values=reading.wraps_values,
            keeps_encodings=reading.keeps_encodings,
        )

    def bounds(self) -> ExportPlan:
        """Returns the undecoded records between the `start` and the `end` of the options. No loss is an error."""
        return self.plan(Reading(), self.options.start, self.options.end)

    def ends_at_same_time(self, state: State, goal: dict[int, int], records_max: int) -> dict[int, int]:
        """Returns offsets up to `goal` that cut all partitions at the same timestamp.

        They are at most `records_max` ahead of the table, unless more records than that have the first timestamp.
        """
        plan = self.plan(state.reading, state.position.checkpoint).select([])
        unread = {at: (offset, max(goal[at], offset)) for at, offset in state.offsets.items()}
        # A binary search for the timestamp. A cut at `low_ms` has few enough records, and one at `high_ms` too many.
        low_ms = 0
        low_ends = state.offsets
        high_ms = TIME_MS_MAX
        high_ends = goal
        while high_ms - low_ms > 1:
            time_ms = (low_ms + high_ms) // 2
            later = pin(plan.narrow(unread, (time_ms, None)))
            ends = {at: min(max(later[at], first), end) for at, (first, end) in unread.items()}
            count = sum(ends.values()) - sum(state.offsets.values())
            if count > records_max:
                high_ms = time_ms
                high_ends = ends
            elif 4 * count >= 3 * records_max:
                # A commit that is three quarters full is good enough.
                return ends
            else:
                low_ms = time_ms
                low_ends = ends
        return high_ends if low_ends == state.offsets else low_ends


def pin(plan: Plan) -> Offsets:
    """Pins the offsets of a plan, and returns its start."""
    with waiting(f"the cluster to list the offsets of `{plan.topic}`", after=SLOW_SECONDS):
        return plan.start_offsets


def fetching(plan: ExportPlan) -> AbstractContextManager[None]:
    return waiting(f"records of `{plan.topic}`", after=SLOW_SECONDS)


def ends_of(plan: ExportPlan) -> dict[int, int]:
    return {partition: end for partition, (_, end) in plan.ranges.items()}


def at_time(time_ms: int | None) -> str | None:
    return None if time_ms is None else f"@{time_ms}"
