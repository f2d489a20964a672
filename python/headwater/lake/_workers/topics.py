"""The topics of a run. This has all that differs between an export to one table and one to a folder of tables."""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from dataclasses import replace

from headwater._clients.types import Offsets
from headwater._headwater import pinned
from headwater._runtime.worker import Goal
from headwater.errors import HeadwaterError
from headwater.lake._formats.detection import open_lake
from headwater.lake._formats.locations import table_of_topic
from headwater.lake._messages import listed, log
from headwater.lake._options import Settings
from headwater.lake._progress import Progress, total
from headwater.lake._workers.selection import Selection
from headwater.lake._workers.topic import Topic

Found = Mapping[str, Offsets | Exception | None]
NewTopic = Callable[[str, Settings], Topic]


class Topics(ABC):
    """Other threads may call `progress` and `check`."""

    # What the topics share: the connections, the catalog and the absolute location.
    settings: Settings
    by_name: dict[str, Topic]

    @property
    @abstractmethod
    def are_known(self) -> bool:
        """Whether `by_name` is complete, as of the last lookup."""

    @property
    def fatal_error(self) -> BaseException | None:
        """What ends the run."""
        return None

    @abstractmethod
    def lookup_at(self, planned_at: float, *, is_following: bool, goals: list[Goal], new_goals: list[Goal]) -> float:
        """Returns when the next lookup is needed. `planned_at` is the time of the next regular one."""

    @abstractmethod
    def note(self, found: Found) -> None:
        """Takes the result of a lookup."""

    @abstractmethod
    def progress(self, state: str) -> Progress:
        """Returns what the run has done, if its worker has this state."""

    def publish(self) -> None:
        """Updates what other threads read."""
        return

    def check(self) -> None:
        """Raises an error if the run has caught up without some of its topics."""
        return

    def next_settings(self, given: Settings) -> Settings:
        """Returns the settings of the exporter's next run."""
        return given

    def close(self) -> None:
        """Keeps only the progress, and no tables or connections."""
        return


class OneTopic(Topics):
    def __init__(self, name: str, settings: Settings, new_topic: NewTopic) -> None:
        self.settings = settings
        self._topic = new_topic(name, settings)
        self.by_name = {name: self._topic}

    @property
    def are_known(self) -> bool:
        return True

    @property
    def fatal_error(self) -> BaseException | None:
        return self._topic.lasting_error

    def lookup_at(self, planned_at: float, *, is_following: bool, goals: list[Goal], new_goals: list[Goal]) -> float:
        # The first round reports a wrong target or name, and no round needs the lookup.
        return planned_at if is_following and self._topic.transfer.progress.lag is not None else math.inf

    def note(self, found: Found) -> None:
        ends = found.get(self._topic.name)
        if ends is not None:
            self._topic.note_ends(ends)

    def progress(self, state: str) -> Progress:
        done = self._topic.progress()
        return replace(done, state=done.state if state in ("starting", "running") else state, error=None)

    def next_settings(self, given: Settings) -> Settings:
        return replace(given, write=self._topic.transfer.next_options())


class ManyTopics(Topics):
    def __init__(self, selection: Selection, settings: Settings, new_topic: NewTopic) -> None:
        read = settings.read
        lake, catalog = open_lake(settings.to, settings.write.format, read.catalog, read.storage_options)
        cluster = pinned(settings.cluster, read.storage_options)
        self.settings = replace(settings, cluster=cluster, to=lake, read=replace(read, catalog=catalog))
        self.by_name = {}
        self._given = settings
        self._selection = selection
        self._new_topic = new_topic
        self._has_looked_up = False
        # The counts of the topics that are gone.
        self._retired = Progress()
        self._progress = Progress()
        self._errors: dict[str, BaseException] = {}

    @property
    def are_known(self) -> bool:
        return self._has_looked_up

    def lookup_at(self, planned_at: float, *, is_following: bool, goals: list[Goal], new_goals: list[Goal]) -> float:
        if new_goals:
            return -math.inf
        return planned_at if is_following or goals else math.inf

    def note(self, found: Found) -> None:
        """Also adds the new topics, and removes the deleted ones."""
        if not self._has_looked_up:
            self._selection.warn_of_unused_patterns(list(found))
        self._has_looked_up = True
        for topic in list(self.by_name.values()):
            if (topic.name not in found or _is_recreated(topic, found[topic.name])) and not topic.round:
                self._retire(topic)
        for name, ends in found.items():
            topic = self.by_name.get(name) or self._add(name)
            if ends is not None and not _is_recreated(topic, ends):
                topic.note_ends(ends)

    def _add(self, name: str) -> Topic:
        table = table_of_topic(self.settings.to, name, in_catalog=self.settings.read.catalog is not None)
        self.by_name[name] = self._new_topic(name, replace(self.settings, to=table, is_one_of_many=True))
        return self.by_name[name]

    def _retire(self, topic: Topic) -> None:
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
        topics = self._progress.topics
        stopped = {name: replace(each, state="stopped") for name, each in topics.items() if each.state != "failed"}
        self._progress = replace(self._progress, topics={**topics, **stopped})
        self.by_name = {}
        self.settings = self._given


def _is_recreated(topic: Topic, ends: Offsets | Exception | None) -> bool:
    return isinstance(ends, Offsets) and topic.topic_id not in (None, ends.topic_id)
