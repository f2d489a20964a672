"""Exports many topics, each to its own table in a folder or a namespace.

    look up the topics and their ends ─► hold their retention ─► a `Round` for each that is due ─► commit to the group

The lookup takes a few requests for all topics together, so a topic without new records needs no thread, connection or
open table. All rounds share the connections to the cluster. The error of a round only concerns its topic.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from headwater._clients.types import Offsets
from headwater._headwater import BackupSnapshot, pinned, selected_topics, topic_ends, topic_names
from headwater._runtime.waits import interruptible, waiting
from headwater._runtime.worker import Goal
from headwater.errors import BrokerError, HeadwaterError
from headwater.lake._commits.transfer import Settings, Transfer
from headwater.lake._formats.detection import open_lake
from headwater.lake._formats.locations import table_of_topic
from headwater.lake._progress import Progress, total
from headwater.lake._stores.store import SLOW_SECONDS, storage_errors
from headwater.lake._tables.table import listed, log
from headwater.lake._workers.topic import MISSING_TOPIC, Round, Topic, is_missing_topic
from headwater.lake._workers.worker import LAG_SECONDS, ExportWorker, RunOptions

# The most topics that are exported at the same time. Each has the memory and the open files of one commit.
ROUNDS_MAX = 4
# The most tables that stay open between their rounds. Each has its list of files, and may have connections.
IDLE_TABLES_MAX = 16
# How often the progress and the group are updated while rounds run.
UPDATE_SECONDS = 0.25
LOOKUP_SECONDS_MIN = 0.1


class ManyTopicsWorker(ExportWorker):
    """`settings.to` is the folder or the namespace. `include` and `exclude` have names and patterns."""

    def __init__(self, settings: Settings, options: RunOptions, include: Sequence[str], exclude: Sequence[str]) -> None:
        super().__init__(settings, options)
        self._include = list(include)
        # Never export the dead letters. Otherwise each bad record would come back as a dead letter, without end.
        self._exclude = [*exclude, options.dead_letters] if options.dead_letters else list(exclude)
        self._has_patterns = any("*" in name for name in include)
        # What the topics share: the connections, the catalog and the absolute location. None until the first attempt.
        self._shared: Settings | None = None
        self._topics: dict[str, Topic] = {}
        # The topics with an open table and no round, the least recently used first.
        self._idle: list[Topic] = []
        # The goals that were handed to the topics.
        self._taken_goals: list[Goal] = []
        self._has_looked_up = False
        self._changed = threading.Event()
        # The counts of the topics that are gone.
        self._retired = Progress()
        self._progress = Progress()
        self._errors: dict[str, BaseException] = {}

    def progress(self) -> Progress:
        return replace(self._progress, state=self.state, blocked_by=self.waits.describe() or self._progress.blocked_by)

    def check_topics(self) -> None:
        errors = self._errors
        if not errors:
            return
        topic, error = min(errors.items())
        cause = error if isinstance(error, HeadwaterError) else HeadwaterError(f"{type(error).__name__}: {error}")
        names = listed(sorted(errors))
        count = len(self._progress.topics)
        raise cause.reworded(f"cannot export {len(errors)} of {count} topics ({names}): `{topic}`: {cause.message}")

    def request(self, goal: Goal) -> None:
        super().request(goal)
        self._changed.set()

    def stop(self) -> None:
        super().stop()
        self._changed.set()

    def is_temporary(self, error: Exception) -> bool:
        # Before the cluster has answered once, the address is probably wrong.
        return self._has_looked_up and super().is_temporary(error)

    def attempt(self) -> None:
        self._check_can_follow()
        if self._shared is None:
            self._shared = self._open()
        shared = self._shared
        self._open_group(shared.cluster)
        lookup_seconds = min(max(self._options.commit_seconds, LOOKUP_SECONDS_MIN), LAG_SECONDS)
        lookup_at = -math.inf
        while not self.stopping.is_set():
            self._changed.clear()
            self._end_rounds()
            new_goals = [goal for goal in self.open_goals() if goal not in self._taken_goals]
            is_active = self.is_following or self._taken_goals
            if new_goals or (is_active and time.monotonic() >= lookup_at):
                self._look_up(shared, new_goals)
                lookup_at = time.monotonic() + lookup_seconds
            due_at = self._begin_rounds()
            self._publish()
            self._commit_to_group()
            self._reach_goals()
            wake_at = min(due_at, lookup_at) if is_active or new_goals else math.inf
            pause_max = UPDATE_SECONDS if self._rounds() else LAG_SECONDS
            self._changed.wait(min(wake_at - time.monotonic(), pause_max))

    def close(self) -> None:
        rounds = self._rounds()
        for each in rounds:
            each.stop()
            each.abandon()
        for each in rounds:
            each.ended.wait()
        self._end_rounds()
        self._publish(is_last=True)
        super().close()
        # The exporter keeps this worker for its progress, but no longer needs the tables and the connections.
        self._topics.clear()
        self._idle.clear()
        self._shared = None

    def _open(self) -> Settings:
        settings = self._settings
        read = settings.options
        with interruptible(), storage_errors():
            lake, catalog = open_lake(settings.to, settings.format, read.catalog, read.storage_options)
            cluster = pinned(settings.cluster, read.storage_options)
        return replace(settings, cluster=cluster, to=lake, options=replace(read, catalog=catalog))

    def _look_up(self, shared: Settings, new_goals: list[Goal]) -> None:
        """Adds the new topics, removes the deleted ones, and hands the goals to all."""
        with interruptible(), waiting("the cluster to list its topics", after=SLOW_SECONDS):
            found = self._find_topics(shared.cluster)
        if not self._has_looked_up:
            self._warn_of_unused_patterns(list(found))
        self._has_looked_up = True
        self.succeeded()

        for topic in list(self._topics.values()):
            if not topic.round and (topic.name not in found or _is_recreated(topic, found[topic.name])):
                self._retire(topic)
        for name, ends in found.items():
            if name not in self._topics:
                self._topics[name] = self._new_topic(shared, name)
            if ends is not None and not _is_recreated(self._topics[name], ends):
                self._topics[name].note_ends(ends)
        if new_goals:
            self._taken_goals += new_goals
            for topic in self._topics.values():
                topic.add_goals(new_goals)
        if self._group:
            existing = {name: self._topics[name].topic_id for name in found if not is_missing_topic(found[name])}
            self._group.hold_retention(existing, expects_more=self._has_patterns)

    def _find_topics(self, cluster: Any) -> dict[str, Offsets | Exception | None]:
        """Returns the selected topics with their ends, or with the reason why those are unknown. Files report none."""
        read = self._settings.options
        existing: list[str] = []
        if self._has_patterns:
            is_snapshot = isinstance(cluster, BackupSnapshot)
            existing = cluster.topics if is_snapshot else topic_names(cluster, read.config, read.isolation_level)
        names = selected_topics(existing, self._include, self._exclude)
        if self._options.is_offline:
            return dict.fromkeys(names)
        found: dict[str, Offsets | Exception | None] = {}
        for name, answer in topic_ends(names, cluster, read.config, read.isolation_level).items():
            if not isinstance(answer, Exception):
                topic_id, ends = answer
                found[name] = Offsets(ends, topic_id)
            elif not is_missing_topic(answer):
                found[name] = answer
            elif name in self._include:
                found[name] = BrokerError("the topic does not exist", MISSING_TOPIC)
        return found

    def _warn_of_unused_patterns(self, names: list[str]) -> None:
        for pattern in self._include:
            if "*" in pattern and not selected_topics(names, [pattern], []):
                log.warning("no topic matches `%s`\nhint: only `*` is special, and stands for any text", pattern)

    def _new_topic(self, shared: Settings, name: str) -> Topic:
        table = table_of_topic(shared.to, name, in_catalog=shared.options.catalog is not None)
        transfer = Transfer(replace(shared, topic=name, to=table), self._send_dead_letters, self._changed.set)
        return Topic(name, transfer, self.retries)

    def _retire(self, topic: Topic) -> None:
        log.warning("%s: the topic was deleted; its table stays", topic.name)
        del self._topics[topic.name]
        if topic in self._idle:
            self._idle.remove(topic)
        self._retired = total([self._retired, replace(topic.transfer.progress, lag=0, uncommitted=0)])

    def _rounds(self) -> list[Round]:
        return [topic.round for topic in self._topics.values() if topic.round]

    def _begin_rounds(self) -> float:
        """Begins the rounds that are due, the longest waiting first. Returns when to call it again."""

        def due_at(topic: Topic) -> float:
            return topic.due_at(is_following=self.is_following, commit_seconds=self._options.commit_seconds)

        # Only one reader at a time can open the directory of a stopped broker.
        rounds_max = 1 if self._options.is_offline else ROUNDS_MAX
        free = rounds_max - len(self._rounds())
        now = time.monotonic()
        due = [topic for topic in self._topics.values() if due_at(topic) <= now]
        for topic in sorted(due, key=lambda topic: topic.began_at):
            if free == 0:
                # The end of a round wakes this thread.
                return math.inf
            topic.begin_round(is_following=self.is_following, on_end=self._changed.set)
            if topic.round:
                free -= 1
                if topic in self._idle:
                    self._idle.remove(topic)
        return min(map(due_at, self._topics.values()), default=math.inf)

    def _end_rounds(self) -> None:
        for topic in self._topics.values():
            if topic.round and topic.round.is_over:
                topic.end_round()
                self._idle.append(topic)
        while len(self._idle) > IDLE_TABLES_MAX:
            self._idle.pop(0).transfer.close()

    def _reach_goals(self) -> None:
        awaited: set[Goal] = set()
        for topic in self._topics.values():
            awaited |= topic.goals
        for goal in self._taken_goals:
            goal.is_reached = goal not in awaited
        self._taken_goals = [goal for goal in self._taken_goals if not goal.is_reached]

    def _publish(self, *, is_last: bool = False) -> None:
        """Replaces what other threads read: the progress and the errors."""
        topics = {name: topic.progress() for name, topic in sorted(self._topics.items())}
        if is_last:
            topics = {
                name: each if each.state == "failed" else replace(each, state="stopped")
                for name, each in topics.items()
            }
        summed = total([self._retired, *topics.values()])
        self._progress = replace(summed, lag=summed.lag if self._has_looked_up else None, topics=topics)
        self._errors = {name: topic.error for name, topic in self._topics.items() if topic.error and topic.has_failed}

    def _stored_offsets(self) -> dict[str, Offsets]:
        stored = {name: topic.transfer.stored_offsets for name, topic in self._topics.items()}
        return {name: offsets for name, offsets in stored.items() if offsets}


def _is_recreated(topic: Topic, ends: Offsets | Exception | None) -> bool:
    return isinstance(ends, Offsets) and topic.topic_id not in (None, ends.topic_id)
