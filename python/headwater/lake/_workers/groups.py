"""The consumer group that shows the offsets of an export, and for which the retention of its topics can wait."""

from __future__ import annotations

from collections.abc import Collection

from headwater._clients.types import ClusterOrFiles
from headwater._headwater import ReaderGroup
from headwater._runtime.groups import Group
from headwater.lake._formats.detection import absolute_location
from headwater.lake._messages import log
from headwater.lake._options import Settings
from headwater.lake._workers.topic import Topic


class Groups:
    def __init__(self, settings: Settings, cluster: ClusterOrFiles, *, expects_more: bool) -> None:
        read = settings.read
        write = settings.write
        name = write.group
        if write.hold_retention and not name:
            name = ReaderGroup.default_name(
                "export", absolute_location(settings.to, read.catalog, read.storage_options)
            )
        holds = write.hold_retention
        self._group = Group(name, cluster, read.config, log.warning, holds_retention=holds) if name else None
        self._expects_more = expects_more

    def update(self, topics: Collection[Topic], *, is_last: bool = False) -> None:
        if not self._group:
            return
        if not is_last:
            self._group.hold_retention({each.name: each.topic_id for each in topics}, expects_more=self._expects_more)
        stored = {each.name: each.transfer.stored_offsets for each in topics}
        self._group.commit({name: offsets for name, offsets in stored.items() if offsets}, is_last=is_last)
