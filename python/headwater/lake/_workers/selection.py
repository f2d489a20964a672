"""The names and patterns that select the topics of an export."""

from __future__ import annotations

from collections.abc import Collection

from headwater._clients.types import Offsets
from headwater._headwater import BackupSnapshot, selected_topics, topic_ends, topic_names
from headwater._runtime.topics import without_private_topics
from headwater.errors import BrokerError, HeadwaterError, MisuseError
from headwater.lake._messages import log
from headwater.lake._options import ORDER_HINT, Settings, option_error
from headwater.lake._records.plans import Plans

# What a lookup finds for a topic: its end offsets, or why they are unknown. Files have neither.
Found = Offsets | Exception | None

_MISSING_TOPIC = "UNKNOWN_TOPIC_OR_PARTITION"


def is_missing_topic(error: object) -> bool:
    return isinstance(error, HeadwaterError) and error.code == _MISSING_TOPIC


def has_many(topic: str | Collection[str]) -> bool:
    """Returns whether this argument selects topics for a folder or a namespace, instead of one table."""
    return not isinstance(topic, str) or "*" in topic


class Selection:
    """The checked arguments `topic` and `exclude`."""

    def __init__(self, topic: str | Collection[str], settings: Settings) -> None:
        write = settings.write
        self.include = _names("topic", topic)
        self.exclude = _names("exclude", write.exclude)
        self.has_many = has_many(topic)
        self.patterns = [name for name in self.include if "*" in name]
        if not self.include:
            raise option_error("topic", "must have at least one name or pattern")
        if self.exclude and not self.has_many:
            raise option_error("exclude", "needs a pattern or several topics")
        if write.dead_letters in (*self.include, ""):
            raise option_error("dead_letters", "must name another topic than the exported one")
        if write.dead_letters:
            # Otherwise each bad record would come back as a dead letter, without end.
            self.exclude.append(write.dead_letters)
        if self.has_many:
            self._check_fits_many(settings)

    def __str__(self) -> str:
        return ", ".join(self.include)

    def _check_fits_many(self, settings: Settings) -> None:
        for name, is_given in [("overwrite", settings.write.overwrite), ("retype", settings.write.retype)]:
            if is_given:
                raise MisuseError(
                    f"`{name}` only applies to one topic",
                    hint="export that topic to its own table, such as `lake/orders`",
                    arguments={name: None},
                )
        # "latest" would skip the first records of every topic that appears later.
        start, end = Plans(str(self), settings.cluster, settings.read).bounds().offset_limits
        if start not in (None, "earliest") or end not in (None, "latest"):
            arguments = {"start": None, "end": None}
            raise MisuseError("with many topics, `start` and `end` must be times", arguments=arguments)

    def look_up(self, settings: Settings) -> dict[str, Found]:
        """Returns the selected topics. One that does not exist is only listed if the user has named it."""
        read = settings.read
        names = self.include
        if self.has_many:
            names = selected_topics(without_private_topics(self._candidates(settings)), names, self.exclude)
        if settings.is_offline:
            return dict.fromkeys(names)
        found: dict[str, Found] = {}
        for name, answer in topic_ends(names, settings.cluster, read.config, read.isolation_level).items():
            if not isinstance(answer, Exception):
                topic_id, ends = answer
                found[name] = Offsets(ends, topic_id)
            elif not is_missing_topic(answer):
                found[name] = answer
            elif name in self.include:
                found[name] = BrokerError("the topic does not exist", _MISSING_TOPIC)
        return found

    def _candidates(self, settings: Settings) -> list[str]:
        """Returns the topics that the patterns are matched against."""
        if not self.patterns:
            return []
        if isinstance(settings.cluster, BackupSnapshot):
            return list(settings.cluster.topics)
        return topic_names(settings.cluster, settings.read.config, settings.read.isolation_level)

    def warn_of_unused_patterns(self, names: list[str]) -> None:
        for pattern in self.patterns:
            if not selected_topics(names, [pattern], []):
                log.warning("no topic matches `%s`\nhint: only `*` is special, and stands for any text", pattern)


def _names(argument: str, given: object) -> list[str]:
    names = [given] if isinstance(given, str) else given
    if not isinstance(names, Collection) or not all(isinstance(name, str) for name in names):
        raise MisuseError(f"`{argument}` has the wrong type", hint=ORDER_HINT if argument == "topic" else None)
    return list(names)
