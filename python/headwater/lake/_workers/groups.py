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
    """All tables usually share one group. But a table keeps the one with which another export has held its topic."""

    def __init__(self, settings: Settings, cluster: ClusterOrFiles, *, expects_more: bool) -> None:
        self._settings = settings
        self._cluster = cluster
        self._expects_more = expects_more
        self._groups: dict[str, Group] = {}
        self.default_name = settings.write.group
        if settings.write.hold_retention and not self.default_name:
            location = absolute_location(settings.to, settings.read.catalog, settings.read.storage_options)
            self.default_name = ReaderGroup.default_name("export", location)

    def update(self, topics: Collection[Topic], *, is_last: bool = False) -> None:
        """Holds the topics whose tables are claimed, and commits their offsets."""
        if not self.default_name:
            return
        # Without any topic, the default group still explains what happens to later ones.
        members: dict[str, list[Topic]] = {} if topics or is_last else {self.default_name: []}
        for topic in topics:
            if not topic.unclaimed_group:
                members.setdefault(topic.transfer.hold or self.default_name, []).append(topic)
        for name, of_group in members.items():
            group = self._group(name)
            if not is_last:
                group.hold_retention({each.name: each.topic_id for each in of_group}, expects_more=self._expects_more)
            stored = {each.name: each.transfer.stored_offsets for each in of_group}
            group.commit({topic: offsets for topic, offsets in stored.items() if offsets}, is_last=is_last)

    def _group(self, name: str) -> Group:
        if name not in self._groups:
            holds = self._settings.write.hold_retention
            self._groups[name] = Group(
                name, self._cluster, self._settings.read.config, log.warning, holds_retention=holds
            )
        return self._groups[name]
