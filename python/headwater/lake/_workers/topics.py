"""The topics of a run: one with the table that the user has named, or many with a folder of tables."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import replace

from headwater._clients.types import Offsets
from headwater._headwater import pinned
from headwater.errors import HeadwaterError
from headwater.lake._commits.transfer import Transfer
from headwater.lake._formats.detection import open_lake
from headwater.lake._formats.locations import table_of_topic
from headwater.lake._messages import listed, log
from headwater.lake._options import Settings
from headwater.lake._progress import Progress, total
from headwater.lake._workers.dead_letters import DeadLetters
from headwater.lake._workers.groups import Groups
from headwater.lake._workers.selection import Found, Selection
from headwater.lake._workers.topic import TopicExport


class TopicExports(ABC):
    """Lives from the first attempt of a worker until `close`, and then only reports the results.

    Other threads may call `progress` and `check`. `on_commit` runs in the thread of a round.
    """

    def __init__(
        self, selection: Selection, settings: Settings, retries: int | None, on_commit: Callable[[], object]
    ) -> None:
        self._selection = selection
        self._given = settings
        self._retries = retries
        self._on_commit = on_commit
        self.settings = self._shared(settings)
        self.groups = Groups(settings, self.settings.cluster, expects_more=bool(selection.patterns))
        self._dead_letters = DeadLetters(settings.clients, name) if (name := settings.write.dead_letters) else None
        self.by_name: dict[str, TopicExport] = {}

    def _shared(self, given: Settings) -> Settings:
        """Returns the settings with what all lookups and rounds share: connections, or one snapshot of a backup."""
        return replace(given, cluster=pinned(given.cluster, given.read.storage_options))

    def _add(self, name: str, settings: Settings) -> TopicExport:
        transfer = Transfer(name, settings, self._dead_letters.send if self._dead_letters else None, self._on_commit)
        self.by_name[name] = TopicExport(transfer, self._retries, self.groups.default_name)
        return self.by_name[name]

    @property
    def fatal_error(self) -> BaseException | None:
        """The error of a topic that ends the whole run."""
        return None

    def needs_lookups(self, *, is_following: bool) -> bool:
        """Returns whether the worker should ask the cluster for the ends of the topics."""
        return True

    @abstractmethod
    def note(self, found: dict[str, Found]) -> None:
        """Takes the result of a lookup."""

    @abstractmethod
    def progress(self, state: str) -> Progress:
        """Returns what the run has done, if its worker has this state."""

    def publish(self) -> None:
        """Updates what `progress` and `check` report."""
        return

    def check(self) -> None:
        """Raises an error if the run has caught up without some of its topics."""
        return

    def next_settings(self) -> Settings:
        """Returns the settings of the exporter's next run."""
        return self._given

    def close(self) -> None:
        if self._dead_letters:
            self._dead_letters.close()
        self.publish()
        self.groups.close(self.by_name.values())


class OneTopic(TopicExports):
    """The user has named the table. If its topic fails, the run ends."""

    def __init__(
        self, selection: Selection, settings: Settings, retries: int | None, on_commit: Callable[[], object]
    ) -> None:
        super().__init__(selection, settings, retries, on_commit)
        self._topic = self._add(str(selection), settings)

    @property
    def fatal_error(self) -> BaseException | None:
        return self._topic.lasting_error

    def needs_lookups(self, *, is_following: bool) -> bool:
        # A lookup only saves idle rounds. Wait for the first round, which best explains a wrong cluster or topic.
        return is_following and self._topic.has_loaded

    def note(self, found: dict[str, Found]) -> None:
        self._topic.note(found.get(self._topic.name))

    def progress(self, state: str) -> Progress:
        done = self._topic.progress()
        return replace(done, state=done.state if state in ("starting", "running") else state, error=None)

    def next_settings(self) -> Settings:
        return replace(self._given, write=self._topic.transfer.options)


class ManyTopics(TopicExports):
    """Each topic gets a table in a folder or a namespace. Topics come and go, and one that fails stops no other."""

    def __init__(
        self, selection: Selection, settings: Settings, retries: int | None, on_commit: Callable[[], object]
    ) -> None:
        super().__init__(selection, settings, retries, on_commit)
        self._has_looked_up = False
        # The summed counts of the deleted topics.
        self._retired = Progress()
        # `publish` replaces these two, so that other threads never iterate over `by_name`.
        self._progress = Progress()
        self._errors: dict[str, BaseException] = {}

    def _shared(self, given: Settings) -> Settings:
        read = given.read
        lake, catalog = open_lake(given.to, given.write.format, read.catalog, read.storage_options)
        return replace(super()._shared(given), to=lake, read=replace(read, catalog=catalog))

    def note(self, found: dict[str, Found]) -> None:
        """Also adds new topics, and removes deleted ones once their round has ended. A recreated topic is both."""
        if not self._has_looked_up:
            self._selection.warn_of_unused_patterns(list(found))
        self._has_looked_up = True
        for topic in list(self.by_name.values()):
            if (topic.name not in found or _is_recreated(topic, found[topic.name])) and not topic.round:
                self._retire(topic)
        for name, ends in found.items():
            topic = self.by_name.get(name) or self._add(name, self._settings_of(name))
            if not _is_recreated(topic, ends):
                topic.note(ends)

    def _settings_of(self, name: str) -> Settings:
        table = table_of_topic(self.settings.to, name, in_catalog=self.settings.read.catalog is not None)
        return replace(self.settings, to=table, is_one_of_many=True)

    def _retire(self, topic: TopicExport) -> None:
        log.warning("%s: the topic was deleted; its table stays", topic.name)
        del self.by_name[topic.name]
        self._retired = total([self._retired, replace(topic.transfer.progress, lag=0, uncommitted=0)])

    def progress(self, state: str) -> Progress:
        return replace(self._progress, state=state)

    def publish(self) -> None:
        topics = {name: topic.progress() for name, topic in sorted(self.by_name.items())}
        summed = total([self._retired, *topics.values()])
        self._progress = replace(summed, lag=summed.lag if self._has_looked_up else None, topics=topics)
        self._errors = {name: error for name, topic in self.by_name.items() if (error := topic.lasting_error)}

    def check(self) -> None:
        errors = self._errors
        if not errors:
            return
        topic, error = min(errors.items())
        cause = error if isinstance(error, HeadwaterError) else HeadwaterError(f"{type(error).__name__}: {error}")
        names = listed(sorted(errors))
        count = len(self._progress.topics)
        raise cause.reworded(f"cannot export {len(errors)} of {count} topics ({names}): `{topic}`: {cause.message}")

    def close(self) -> None:
        super().close()
        topics = self._progress.topics
        stopped = {name: replace(each, state="stopped") for name, each in topics.items() if each.state != "failed"}
        self._progress = replace(self._progress, topics={**topics, **stopped})
        # The exporter keeps this object for its progress, so free the tables and the connections.
        self.by_name = {}
        self.settings = self._given


def _is_recreated(topic: TopicExport, ends: Found) -> bool:
    return isinstance(ends, Offsets) and topic.topic_id not in (None, ends.topic_id)
