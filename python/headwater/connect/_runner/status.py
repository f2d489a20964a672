"""The status that runners publish. The Connect page of the console reads the same JSON."""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass, field, replace
from typing import Any, get_type_hints

from headwater._clients.types import ClusterLike
from headwater._display import html
from headwater._runtime.waits import watched
from headwater._terminal import logger, printable
from headwater.connect._config import fits
from headwater.connect._runner.topics import Cluster
from headwater.errors import AuthorizationError

log = logger("headwater.connect")

HEARTBEAT_SECONDS = 10
_LOST_SECONDS = 3 * HEARTBEAT_SECONDS
_HEAD = ("pipeline", "connector", "state", "records", "dead letters", "lag", "runner")


@dataclass(frozen=True)
class Status:
    """The progress of a pipeline.

    Attributes:
        state: "starting", "running", "retrying", "stopped" or "failed"; "fenced" if another runner has taken over;
            "lost" if the runner has not reported for 30 s.
        runner: host name and process id.
        records: records moved since this runner started.
        dead_letters: bad records since this runner started.
        bad_rows: rows that a sink has stored with nulls for bad values since this runner started.
        lag: what is left to read, in `lag_unit`; None if unknown. Sinks count transaction markers as records.
        topic: the topic that a sink reads.
        offsets: the next offset that a sink reads in each partition.
        error: why the pipeline has failed or is retrying.
        blocked_by: what the pipeline has been waiting for, if that takes more than 2 s.
        warnings: the latest warnings of this runner.
        updated_ms: when the runner reported, in milliseconds since the epoch.
    """

    name: str
    connector: str
    runner: str
    state: str = "starting"
    records: int = 0
    dead_letters: int = 0
    bad_rows: int = 0
    lag: int | None = None
    lag_unit: str = "records"
    topic: str | None = None
    offsets: dict[str, int] | None = None
    error: str | None = None
    blocked_by: str | None = None
    warnings: list[str] = field(default_factory=list)
    updated_ms: int = 0

    @property
    def _is_alive(self) -> bool:
        return self.state in ("starting", "running", "retrying")

    def _notes(self) -> list[str]:
        notes = [self.error]
        if self.blocked_by:
            notes.append(f"waiting for {self.blocked_by}")
        if self.bad_rows:
            notes.append(f"bad rows: {self.bad_rows:,}")
        notes += self.warnings
        return [f"{self.name}: {note}" for note in notes if note]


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
        notes: list[str] = []
        for each in self.values():
            notes += each._notes()
        return notes

    def _counts(self) -> tuple[int, int]:
        done = sum(each.records for each in self.values())
        left = sum(each.lag or 0 for each in self.values() if each.lag_unit in ("records", "rows"))
        return done, done + left

    def _line(self) -> str:
        parts = []
        for each in self.values():
            state = f"waiting for {each.blocked_by}" if each.blocked_by else each.state
            parts.append(f"{each.name} {state}, {each.records:,} records")
        return "; ".join(parts)

    def __str__(self) -> str:
        if not self:
            return "no pipelines"
        rows = [tuple(title.upper() for title in _HEAD), *self._rows()]
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        lines = ["  ".join(map(str.ljust, row, widths)).rstrip() for row in rows]
        return printable("\n".join(lines + self._notes()))

    def _repr_html_(self) -> str:
        return html.table("Pipelines", _HEAD, self._rows(), "; ".join(self._notes()))


def read_status(entries: Mapping[str, Any]) -> Status | None:
    """Returns the report in the entries of a status topic, or None if there is no valid one."""
    entry = entries.get("status")
    kinds = get_type_hints(Status)
    if not isinstance(entry, dict) or not all(fits(entry.get(name), kind) for name, kind in kinds.items()):
        return None
    found = Status(**{name: entry.get(name) for name in kinds})  # type: ignore[arg-type]
    if found._is_alive and time.time() * 1000 - _LOST_SECONDS * 1000 > found.updated_ms:
        return replace(found, state="lost")
    return found


def status(cluster: ClusterLike, *, config: Mapping[str, Any] | None = None) -> Statuses:
    """Returns the last report of each pipeline that you may see. The lag of sinks is current, even if they are stopped.

    `cluster` and `config` are as in `Runner`.
    """

    def read_all() -> Statuses:
        with closing(Cluster(cluster, config)) as opened:
            reports = {name: _last_report(opened, name) for name in opened.pipelines()}
        return Statuses({name: report for name, report in reports.items() if report})

    return watched("status", read_all, log)


def _last_report(cluster: Cluster, name: str) -> Status | None:
    warnings: list[str] = []
    try:
        found = read_status(cluster.read(cluster.status_topic(name), warnings.append))
    except AuthorizationError as error:
        found = None
        warnings = [f"cannot read the status: {error.message}"]
    if found is None:
        for warning in warnings:
            log.warning("%s: %s", name, warning)
        return None
    found = replace(found, name=name, warnings=list(dict.fromkeys(found.warnings + warnings)))
    if found.topic and found.offsets is not None:
        return replace(found, lag=cluster.lag(found.topic, found.offsets))
    return found
