"""The progress of a copy, and the state of its topics."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

from headwater._display import html


@dataclass(frozen=True)
class Gap:
    """Offsets from `start` to before `end` in which a copy may lack records, accepted with `on_data_loss="warn"`."""

    start: int
    end: int
    reason: str


@dataclass(frozen=True)
class AbortedTransaction:
    """A transaction that was open in a partition when it was promoted."""

    producer_id: int
    first_offset: int


@dataclass(frozen=True)
class RecoveryPoint:
    """Log ends and group offsets of the source that belong together.

    Attributes:
        time_ms: when it was taken, in ms since 1970.
        exact: whether it splits no transaction. Otherwise, groups may repeat results.
        beyond: the number of offsets that were copied after it, or None if a leader does not answer.
    """

    time_ms: int
    exact: bool
    beyond: int | None


@dataclass(frozen=True)
class MirrorPartition:
    """A partition of a copy. A value is None if the leader does not answer, or no copier has reported it.

    Attributes:
        partition: its number.
        start: its first offset.
        end: the offset after the copied records.
        source_end: the end of the source at the copier's last report.
        lag: the offsets between the two ends. After a promotion, they are missing.
        report_age_ms: the age of that report.
        recovery_point: its end at the last recovery point.
        stopped: why the copy has stopped, or None.
        gaps: the accepted losses.
        aborted: the first 100 transactions that the promotion has aborted.
        aborted_count: how many it has aborted.
    """

    partition: int
    start: int | None
    end: int | None
    source_end: int | None
    lag: int | None
    report_age_ms: int | None
    recovery_point: int | None
    stopped: str | None
    gaps: tuple[Gap, ...]
    aborted: tuple[AbortedTransaction, ...]
    aborted_count: int


@dataclass(frozen=True)
class MirrorStatus:
    """A topic that is or was a copy, or that a planned promotion has made read-only.

    Attributes:
        topic: its name.
        source_topic: its name in the source.
        source_cluster_id: the id of the source.
        state: "mirroring", "promoting", "promoted" or "read_only".
        continuous: whether its last copier was following the source.
        lag: the sum over its partitions, or None if one is unknown.
        report_age_ms: the age of the oldest report. A running mirror reports every 5 seconds.
        recovery_point: the point to which a forced promotion returns, or None before the first one is copied.
        stopped_groups: the selected groups whose offsets are not copied, usually because they were used in the target.
        stopped_topics: up to 10 topics of its copier that are offline in the source, or that the target has
            refused, usually for their names.
        partitions: its partitions.
        schema_problems: how the registry differs from that of the source.
    """

    topic: str
    source_topic: str
    source_cluster_id: str
    state: str
    continuous: bool
    lag: int | None
    report_age_ms: int | None
    recovery_point: RecoveryPoint | None
    stopped_groups: tuple[str, ...]
    stopped_topics: tuple[str, ...]
    partitions: tuple[MirrorPartition, ...]
    schema_problems: tuple[str, ...]


def _read_partition(partition: dict[str, Any]) -> MirrorPartition:
    return replace(
        MirrorPartition(**partition),
        gaps=tuple(Gap(**gap) for gap in partition["gaps"]),
        aborted=tuple(AbortedTransaction(**transaction) for transaction in partition["aborted"]),
    )


def read_status(topic: dict[str, Any]) -> MirrorStatus:
    point = topic["recovery_point"]
    return replace(
        MirrorStatus(**topic),
        recovery_point=RecoveryPoint(**point) if point else None,
        stopped_groups=tuple(topic["stopped_groups"]),
        stopped_topics=tuple(topic["stopped_topics"]),
        partitions=tuple(_read_partition(one) for one in topic["partitions"]),
        schema_problems=tuple(topic["schema_problems"]),
    )


@dataclass(frozen=True)
class RestoredPoint:
    """The recovery point to which a restore has returned.

    Attributes:
        time_ms: when it was taken, in ms since 1970.
        age_ms: its age at the start of the restore.
        exact: whether it splits no transaction.
        kept: whether records beyond it were restored too.
        records_beyond: the number of those records, or else of all that the backup has beyond it.
        may_repeat: whether groups may process records again whose results are restored.
    """

    time_ms: int
    age_ms: int
    exact: bool
    kept: bool
    records_beyond: int
    may_repeat: bool


@dataclass(frozen=True)
class Progress:
    """What a copy has done in its current or last run.

    Attributes:
        state: "starting", "running", "retrying", "promoting", "stopped", "failed", or "degraded" if some partitions
            have stopped while the others continue.
        records: the copied records, including those of aborted transactions.
        bytes: their size as they are stored.
        lag: the offsets that remain to be copied; None until the source has answered.
        blocked_by: the error that is being retried, or None.
        stopped: the reason for each partition that has stopped.
        warnings: what was left out or may be missing. They also go to the logger `headwater.copies`.
        topics: after the run, the state of the topics in the target cluster.
        groups: after the run, the groups whose offsets were copied.
        schemas: after the run, the number of schema versions that the copy has.
        recovery_point: after a restore, the point that it has used, or None if the backup has none.
    """

    state: str = "stopped"
    records: int = 0
    bytes: int = 0
    lag: int | None = None
    blocked_by: str | None = None
    stopped: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    topics: tuple[MirrorStatus, ...] = ()
    groups: tuple[str, ...] = ()
    schemas: int = 0
    recovery_point: RestoredPoint | None = None

    def __str__(self) -> str:
        lag = "unknown" if self.lag is None else f"{self.lag:,}"
        return f"copied {html.counted(self.records, 'record')}, {html.size(self.bytes)}, lag {lag}"

    def _line(self) -> str:
        return f"{self}, retrying: {self.blocked_by}" if self.blocked_by else str(self)

    def _counts(self) -> tuple[int, int]:
        return self.records, self.records + (self.lag or 0)

    def _repr_html_(self) -> str:
        rows = [(one.topic, one.state, len(one.partitions)) for one in self.topics]
        return html.table(self._line(), ["topic", "state", "partitions"] if rows else [], rows)
