"""The progress of an exporter."""

from __future__ import annotations

from dataclasses import dataclass, field

from headwater._clients.types import Offsets
from headwater._display import html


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

    def __str__(self) -> str:
        lag = "unknown" if self.lag is None else f"{self.lag:,}"
        rest = f", writing {self.uncommitted:,}" if self.uncommitted else ""
        rest += f", dead letters {self.dead_letters:,}" if self.dead_letters else ""
        rest += f", bad rows {self.bad_rows:,}" if self.bad_rows else ""
        plural = "" if self.records == 1 else "s"
        return f"exported {self.records:,} record{plural}, {self.bytes_written / 1e6:.1f} MB, lag {lag}{rest}"

    def _line(self) -> str:
        return f"waiting for {self.blocked_by}, {self}" if self.blocked_by else str(self)

    def _counts(self) -> tuple[int, int]:
        return self.records + self.uncommitted, self.records + (self.lag or 0)

    def _repr_html_(self) -> str:
        title = html.heading("Exported", html.counted(self.records, "record"))
        note = f"wrote {html.size(self.bytes_written)} in {html.counted(self.files, 'file')}"
        note += f", and {html.counted(self.dead_letters, 'dead letter')}" if self.dead_letters else ""
        note += f", with {html.counted(self.bad_rows, 'bad row')}" if self.bad_rows else ""
        return html.table(title, ["partition", "end offset"], sorted(self.end_offsets.items()), note)
