"""The status that runners publish. The Connect page of the console reads the same JSON."""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass, field, fields
from typing import Any

from headwater import _html
from headwater._runtime.clients import Target
from headwater.connect._runner.topics import STATUS, Cluster

HEARTBEAT_SECONDS = 10
_LOST_SECONDS = 3 * HEARTBEAT_SECONDS
_HEAD = ("pipeline", "connector", "state", "records", "dead letters", "lag", "runner")


@dataclass
class Status:
    """The progress of a pipeline.

    Attributes:
        state: "starting", "running", "retrying", "stopped" or "failed"; "fenced" if another runner has taken over;
            "lost" if the runner has not reported for 30 s.
        runner: host name and process id.
        records: records moved since this runner started.
        dead_letters: bad records since this runner started.
        lag: what is left to read, in `lag_unit`; None if unknown. Sinks count transaction markers as records.
        topic: the topic that a sink reads.
        offsets: the next offset that a sink reads in each partition.
        error: why the pipeline has failed or is retrying.
        warnings: the latest warnings of this runner.
        updated_ms: when the runner reported, in milliseconds since the epoch.
    """

    name: str
    connector: str
    runner: str
    state: str = "starting"
    records: int = 0
    dead_letters: int = 0
    lag: int | None = None
    lag_unit: str = "records"
    topic: str | None = None
    offsets: dict[str, int] | None = None
    error: str | None = None
    warnings: list[str] = field(default_factory=list)
    updated_ms: int = 0


class Statuses(dict[str, Status]):
    """The status of pipelines by name. Prints as a table, also in notebooks."""

    def _rows(self) -> list[tuple[str, ...]]:
        rows: list[tuple[str, ...]] = []
        for name, each in self.items():
            lag = "-" if each.lag is None else f"{each.lag:,} {each.lag_unit}"
            counts = f"{each.records:,}", f"{each.dead_letters:,}"
            rows.append((name, each.connector, each.state, *counts, lag, each.runner))
        return rows

    def _notes(self) -> list[str]:
        return [f"{name}: {note}" for name, each in self.items() for note in (each.error, *each.warnings) if note]

    def __str__(self) -> str:
        rows = [tuple(map(str.upper, _HEAD)), *self._rows()]
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        lines = ["  ".join(map(str.ljust, row, widths)).rstrip() for row in rows]
        return "\n".join(lines + self._notes()) if self else "no pipelines"

    def _repr_html_(self) -> str:
        return _html.table("Pipelines", _HEAD, self._rows(), "; ".join(self._notes()))


def status(target: Target, *, config: Mapping[str, Any] | None = None) -> Statuses:
    """Returns what the runners of a cluster reported last. The lag of sinks is current, even if they are stopped."""
    found = Statuses()
    known = {each.name for each in fields(Status)}
    with closing(Cluster(target, config)) as cluster:
        for name, entry in sorted(cluster.read(STATUS).items() if cluster.has(STATUS) else ()):
            each = found[name] = Status(**{key: value for key, value in entry.items() if key in known})
            if each.state not in ("stopped", "failed") and time.time() - each.updated_ms / 1000 > _LOST_SECONDS:
                each.state = "lost"
            if each.topic and each.offsets is not None:
                each.lag = cluster.lag(each.topic, each.offsets)
    return found
