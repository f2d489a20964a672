"""Tells an export or a sink that it has fallen behind the compaction of its topic.

A broker does not say what it has removed, and transactions leave gaps between offsets too. So a gap only causes a
warning if the reader's position is older than the time for which the topic keeps tombstones or old versions.
"""

from __future__ import annotations

import time
from collections.abc import Mapping

from headwater._headwater import partition_bounds, read_records
from headwater._runtime.clients import Clients
from headwater._runtime.waits import waiting
from headwater.errors import AuthorizationError

_CHECK_SECONDS = 60
# A position can be a transaction marker, so its age comes from the last record among this many offsets.
_OFFSETS_READ = 8
# The age that is assumed if compaction has removed all of these records.
_UNKNOWN_AGE_MS = 365 * 86_400_000


class CompactionCheck:
    """Checks each partition at most once a minute. Without `needs_history`, only a key's last version counts."""

    def __init__(self, clients: Clients, topic: str, *, needs_history: bool) -> None:
        self._clients, self._topic, self._needs_history = clients, topic, needs_history
        self._due: dict[int, float] = {}

    def warning(self, starts: Mapping[int, int], ends: Mapping[int, int], count: int, *, is_first: bool) -> str | None:
        """Returns what may be missing from the `count` records that were read between these offsets.

        A reader's first run cannot miss a deletion, because compaction has removed the deleted records too.
        """
        now, topic = time.monotonic(), self._topic
        due = {at: start for at, start in starts.items() if start < ends[at] and now >= self._due.get(at, now)}
        if not due or count >= sum(ends[at] - start for at, start in starts.items()):
            return None
        try:
            with waiting(f"the settings of `{topic}`"), self._clients.admin() as admin:
                config = {name: entry.value or "0" for name, entry in admin.describe_config(topic).items()}
        except AuthorizationError:
            config = {}
        age_ms = self._age_ms(due) if "compact" in config.get("cleanup.policy", "") else None
        self._due |= dict.fromkeys(due, now + _CHECK_SECONDS)
        if age_ms is None:
            return None
        if not is_first and age_ms > int(config["delete.retention.ms"]):
            return (
                f"compaction may have removed tombstones of `{topic}` before they were read, so deleted keys can look "
                "current: rebuild the copy, and then stay within the topic's `delete.retention.ms`"
            )
        if self._needs_history and 0 < int(config.get("min.compaction.lag.ms", 0)) < age_ms:
            return (
                f"compaction may have removed earlier versions of keys of `{topic}` before they were read: to get "
                "every version, stay within the topic's `min.compaction.lag.ms`"
            )
        return None

    def _age_ms(self, offsets: Mapping[int, int]) -> float:
        """Returns the age of the oldest of these positions."""
        topic, target = self._topic, self._clients.target
        config = self._clients.for_scans | {"isolation_level": "read_uncommitted"}
        with waiting(f"records of `{topic}`"):
            ranges = {
                at: (max(first, offsets[at] + 1 - _OFFSETS_READ), offsets[at] + 1)
                for at, first, _ in partition_bounds(topic, target, config)
                if at in offsets
            }
            found = read_records(topic, target, ranges, _OFFSETS_READ, config).values()
        now_ms = time.time() * 1000
        return max((now_ms - records[-1].timestamp if records else _UNKNOWN_AGE_MS for records in found), default=0)
