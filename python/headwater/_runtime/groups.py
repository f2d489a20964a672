"""The group in which an export or a sink shows its position. `ReaderGroup` in Rust makes the requests."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from headwater._clients.types import Offsets
from headwater._headwater import ReaderGroup
from headwater._runtime.waits import Stopped, interruptible


class Group:
    """The consumer group of a reader. It reports each failure once through `warn`, and never raises it.

    Args:
        holds_retention: whether the retention of the reader's topics must wait for this group.
    """

    def __init__(
        self,
        name: str,
        cluster: Any,
        config: Mapping[str, Any] | None,
        warn: Callable[[str], object],
        *,
        holds_retention: bool = False,
    ) -> None:
        self._group = ReaderGroup(name, cluster, config)
        self._warn = warn
        self._holds_retention = holds_retention

    def commit(self, stored: Mapping[str, Offsets], *, is_last: bool = False) -> None:
        """Commits the offsets up to which each topic is durable in the reader's target, unless they are unchanged."""
        offsets = {topic: (each.topic_id, dict(each)) for topic, each in stored.items()}
        # Ignore a request to stop, because the reader must still finish the step that has called this.
        with suppress(Stopped):
            for warning in self._group.commit(offsets, is_last):
                self._warn(warning)

    def hold_retention(self, topic_ids: dict[str, str | None], *, expects_more: bool) -> None:
        """Takes all topics of the reader, and protects the new ones if that was requested."""
        if self._holds_retention:
            with interruptible():
                for warning in self._group.hold_retention(topic_ids, expects_more):
                    self._warn(warning)
