"""The progress of an exporter."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from headwater._clients.types import Offsets
from headwater._display import html

COUNTS = ("records", "commits", "files", "bytes_written", "lag", "dead_letters", "bad_rows")


@dataclass(frozen=True)
class Progress:
    """What an exporter has done in its current or last run.

    Attributes:
        records: the records that it has committed.
        commits: its commits, without those that merge or remove files.
        files: the number of files with these records.
        bytes_written: their size.
        lag: the number of offsets that remain to be exported; None until the cluster has answered.
        end_offsets: where the table ends, with the id of the topic. As the `start` of a scan or of another table, it
            selects the remaining records; see `Scan.end_offsets`.
        uncommitted: the records that it has read for the next commit.
        dead_letters: the records that it has sent to the topic `dead_letters` instead of the table.
        bad_rows: the committed records that have nulls for bad values, and their bytes in `__value_raw` or `__key_raw`.
        state: "starting", "running", "retrying", "stopped" or "failed".
        blocked_by: what it has been waiting for unusually long, or None.
        topics: in an export of many topics, the progress of each. The counts above are then their sums, and
            `end_offsets` is empty.
        error: why one of these topics is retrying or has failed, or None.
    """

    records: int = 0
    commits: int = 0
    files: int = 0
    bytes_written: int = 0
    lag: int | None = None
    end_offsets: Offsets = field(default_factory=Offsets)
    uncommitted: int = 0
    dead_letters: int = 0
    bad_rows: int = 0
    state: str = "stopped"
    blocked_by: str | None = None
    topics: dict[str, Progress] = field(default_factory=dict)
    error: str | None = None

    def __str__(self) -> str:
        lag = "unknown" if self.lag is None else f"{self.lag:,}"
        records = html.counted(self.records, "record")
        if self.topics:
            records += f" of {html.counted(len(self.topics), 'topic')}"
        parts = [f"exported {records}", f"{self.bytes_written / 1e6:.1f} MB", f"lag {lag}"]
        counts = {"writing": self.uncommitted, "dead letters": self.dead_letters, "bad rows": self.bad_rows}
        parts += [f"{label} {count:,}" for label, count in counts.items() if count]
        for state in ("retrying", "failed"):
            if count := sum(topic.state == state for topic in self.topics.values()):
                parts.append(f"{html.counted(count, 'topic')} {state}")
        return ", ".join(parts)

    def _line(self) -> str:
        return f"waiting for {self.blocked_by}, {self}" if self.blocked_by else str(self)

    def _counts(self) -> tuple[int, int]:
        return self.records + self.uncommitted, self.records + (self.lag or 0)

    def _repr_html_(self) -> str:
        title = html.heading("Exported", html.counted(self.records, "record"))
        note = f"wrote {html.size(self.bytes_written)} in {html.counted(self.files, 'file')}"
        if self.dead_letters:
            note += f", and {html.counted(self.dead_letters, 'dead letter')}"
        if self.bad_rows:
            note += f", with {html.counted(self.bad_rows, 'bad row')}"
        if self.topics:
            rows = [(name, each.records, each.lag, each.error or each.state) for name, each in self.topics.items()]
            return html.table(title, ["topic", "records", "lag", "state"], rows, note)
        return html.table(title, ["partition", "end offset"], sorted(self.end_offsets.items()), note)


def total_lag(offsets: Mapping[int, int], ends: Mapping[int, int]) -> int:
    """Returns how far the partitions of `offsets` are behind `ends`. One that is ahead counts as 0."""
    return sum(max(ends.get(partition, 0) - offset, 0) for partition, offset in offsets.items())


def total(parts: Sequence[Progress]) -> Progress:
    """Returns the sums of the counts and of the known lags, and the first long wait."""
    sums: dict[str, Any] = {name: sum(getattr(part, name) or 0 for part in parts) for name in (*COUNTS, "uncommitted")}
    return Progress(**sums, blocked_by=next((part.blocked_by for part in parts if part.blocked_by), None))
