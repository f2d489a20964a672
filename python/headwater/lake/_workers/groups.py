"""The consumer group that shows the offsets of an export, and for which the retention of its topics can wait."""

from __future__ import annotations

from collections.abc import Collection

from headwater._clients.types import ClusterOrFiles, Offsets
from headwater._headwater import ReaderGroup
from headwater._runtime.groups import Group
from headwater.lake._formats.detection import absolute_location
from headwater.lake._messages import log
from headwater.lake._options import Settings
from headwater.lake._workers.topic import TopicExport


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

    def update(self, topics: Collection[TopicExport]) -> None:
        """Holds the retention of the topics whose tables are claimed, and commits their offsets."""
        # Without any topic, the default group must still warn if it cannot hold later ones.
        groups = self._members(topics) if topics or not self.default_name else {self.default_name: []}
        for name, members in groups.items():
            group = self._group(name)
            group.hold_retention({each.name: each.topic_id for each in members}, expects_more=self._expects_more)
            group.commit(_stored_offsets(members))

    def close(self, topics: Collection[TopicExport]) -> None:
        """Commits the final offsets, and lets go of the shared connections."""
        for name, members in self._members(topics).items():
            self._group(name).commit(_stored_offsets(members), is_last=True)
        self._groups = {}
        self._cluster = self._settings.cluster

    def _members(self, topics: Collection[TopicExport]) -> dict[str, list[TopicExport]]:
        members: dict[str, list[TopicExport]] = {}
        for topic in topics:
            if self.default_name and not topic.group_to_claim:
                members.setdefault(topic.transfer.retention_group or self.default_name, []).append(topic)
        return members

    def _group(self, name: str) -> Group:
        if name not in self._groups:
            settings = self._settings
            holds = settings.write.hold_retention
            self._groups[name] = Group(name, self._cluster, settings.read.config, log.warning, holds_retention=holds)
        return self._groups[name]


def _stored_offsets(topics: list[TopicExport]) -> dict[str, Offsets]:
    return {topic.name: offsets for topic in topics if (offsets := topic.transfer.stored_offsets)}
