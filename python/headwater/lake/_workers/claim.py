"""Chooses the group with which a table holds the retention of its topic."""

from __future__ import annotations

from headwater.errors import MisuseError
from headwater.lake._commits.transfer import Transfer
from headwater.lake._messages import log
from headwater.lake._records.feed import check_topic
from headwater.lake._state.state import State


def choose_retention_group(transfer: Transfer, default: str) -> str:
    """Returns the user's group, or else the table's own, or else `default`. The table must read the whole topic."""
    # Load the newest version.
    transfer.close()
    table = transfer.open()
    stored = table.state
    write = transfer.options
    if stored and not (write.overwrite and table.can_overwrite):
        _check_can_hold(stored, transfer.topic)
    earlier = stored.group if stored and stored.topic == transfer.topic else None
    group = write.group or earlier or default
    if earlier not in (None, group):
        log.warning("the table no longer commits to the group `%s`, so remove that from `retention.groups`", earlier)
    return group


def _check_can_hold(stored: State, topic: str) -> None:
    """Rejects a hold on records that a table will never read."""
    check_topic(stored, topic)
    for name, is_limited in [("partitions", stored.reading.rows.partitions), ("end", stored.reading.rows.times[1])]:
        if is_limited:
            raise MisuseError(
                f"the table was created with `{name}`, so `hold_retention` would keep the other records forever",
                hint="leave out `hold_retention`, or export the whole topic to a new table",
                arguments={name: None, "hold_retention": None},
            )
