"""One run of an exporter, for one topic or for many.

    look up the topics and their ends ─► a `Round` for each that is due ─► hold their retention, commit to the group

The lookup takes a few requests for all topics together, so a topic without new records needs no thread, connection or
open table, and its cost does not depend on its table. All rounds share the connections to the cluster.
"""

from __future__ import annotations

import math
import threading
import time
from collections import deque
from dataclasses import replace

from headwater._clients.types import Offsets
from headwater._headwater import pinned
from headwater._runtime.waits import interruptible, waiting
from headwater._runtime.worker import Goal, Worker
from headwater.errors import HeadwaterError, MisuseError
from headwater.lake._commits.rule_check import check_rules
from headwater.lake._commits.transfer import Transfer
from headwater.lake._formats.detection import open_lake
from headwater.lake._formats.locations import table_of_topic
from headwater.lake._messages import listed, log
from headwater.lake._options import Settings
from headwater.lake._progress import Progress, total
from headwater.lake._stores.store import SLOW_SECONDS, storage_errors
from headwater.lake._workers.dead_letters import DeadLetters
from headwater.lake._workers.groups import Groups
from headwater.lake._workers.selection import Selection
from headwater.lake._workers.topic import Topic

# The most topics that are exported at the same time. Each has the memory and the open files of one commit.
ROUNDS_MAX = 4
# The most tables that stay open between their rounds. Each has its list of files, and may have connections.
IDLE_TABLES_MAX = 16
# How often the ends are looked up. Within these limits, that is once for each commit.
LOOKUP_SECONDS_MIN = 0.1
LOOKUP_SECONDS_MAX = 5.0
# While topics wait for a round, all are visited this rarely. Otherwise the time would grow with their square.
UPDATE_SECONDS_MIN = 0.25
UPDATE_SECONDS_PER_TOPIC = 0.001


class ExportWorker(Worker):
    def __init__(self, selection: Selection, settings: Settings, commit_seconds: float) -> None:
        super().__init__(str(selection), log)
        self._selection = selection
        self._settings = settings
        self._commit_seconds = commit_seconds
        topic = settings.write.dead_letters
        self._dead_letters = DeadLetters(settings.clients, topic) if topic else None
        # What the topics share: the connections, the catalog and the absolute location. None until the first attempt.
        self._shared: Settings | None = None
        self._groups: Groups | None = None
        self._topics: dict[str, Topic] = {}
        # The topic, unless there are many.
        self._only: Topic | None = None
        # The topics that wait for a round, those in one, and those with an open table. The oldest come first.
        self._due: deque[Topic] = deque()
        self._running: list[Topic] = []
        self._idle: list[Topic] = []
        # The goals that were handed to the topics.
        self._taken_goals: list[Goal] = []
        self._has_looked_up = False
        self._has_checked_rules = False
        self._lookup_at = -math.inf
        self._changed = threading.Event()
        # The counts of the topics that are gone.
        self._retired = Progress()
        self._progress = Progress()
        self._errors: dict[str, BaseException] = {}

    def progress(self) -> Progress:
        """Returns what this run has done. Other threads call this."""
        done = replace(self._only.progress(), error=None) if self._only else self._progress
        state = done.state if self._only and self.state in ("starting", "running") else self.state
        return replace(done, state=state, blocked_by=self.waits.describe() or done.blocked_by)

    def next_settings(self) -> Settings:
        """Returns the settings of the exporter's next run."""
        return replace(self._settings, write=self._only.transfer.next_options()) if self._only else self._settings

    def check_topics(self) -> None:
        """Raises an error if the run has caught up without some of its topics."""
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
        has_answered = self.progress().lag is not None
        return has_answered and not (self._only and self._only.has_failed) and super().is_temporary(error)

    def attempt(self) -> None:
        if self.is_following and (self._settings.read.end is not None or self._settings.is_offline):
            hint = "call `catch_up`"
            raise MisuseError("an export with `end`, or without a running broker, cannot follow", hint=hint)
        shared = self._shared = self._shared or self._open()
        update_at = -math.inf
        while not self.stopping.is_set():
            self._changed.clear()
            self._end_rounds()
            if self._only and self._only.error and self._only.has_failed:
                raise self._only.error
            if not self._due or time.monotonic() >= update_at:
                pause = self._update(shared)
                update_at = time.monotonic() + max(UPDATE_SECONDS_MIN, UPDATE_SECONDS_PER_TOPIC * len(self._topics))
            self._begin_rounds()
            self._changed.wait(update_at - time.monotonic() if self._running else pause)

    def close(self) -> None:
        rounds = [topic.round for topic in self._running if topic.round]
        for each in rounds:
            each.stop()
            each.abandon()
        for each in rounds:
            each.ended.wait()
        self._end_rounds()
        self._publish(is_last=True)
        if self._dead_letters:
            self._dead_letters.close()
        if self._groups:
            self._groups.update(self._topics.values(), is_last=True)
        # The exporter keeps this worker for its progress, but no longer needs the tables and the connections.
        for topics in (self._topics, self._due, self._idle):
            topics.clear()
        self._shared = None
        self._groups = None
        if self._only and self._only.error and self._only.has_failed:
            raise self._only.error

    def _open(self) -> Settings:
        settings = self._settings
        read = settings.read
        with interruptible(), storage_errors():
            if self._selection.has_many:
                lake, catalog = open_lake(settings.to, settings.write.format, read.catalog, read.storage_options)
                cluster = pinned(settings.cluster, read.storage_options)
                settings = replace(settings, cluster=cluster, to=lake, read=replace(read, catalog=catalog))
            self._groups = Groups(self._settings, settings.cluster, expects_more=bool(self._selection.patterns))
        if not self._selection.has_many:
            self._only = self._add_topic(settings, self.name)
        return settings

    def _update(self, shared: Settings) -> float:
        """Visits all topics, and finds those that are due. Returns the time until that can change."""
        assert self._groups is not None
        goals = [goal for goal in self.open_goals() if goal not in self._taken_goals]
        # The first round of a single topic reports a wrong target or name, and needs no lookup.
        needs_lookups = not self._only or (self.is_following and self._only.transfer.progress.lag is not None)
        is_active = needs_lookups and (self.is_following or self._taken_goals or goals)
        if is_active and ((goals and not self._only) or time.monotonic() >= self._lookup_at):
            self._look_up(shared)
        if shared.rules and not self._has_checked_rules and (goals or self.is_following):
            check_rules(shared.rules, [topic.transfer for topic in self._topics.values()])
            self._has_checked_rules = True
        self._taken_goals += goals
        for topic in self._topics.values() if goals else ():
            topic.add_goals(goals)
        if self._only or self._has_looked_up:
            self._groups.update(self._topics.values())
        self._publish()

        awaited = {goal for topic in self._topics.values() for goal in topic.goals}
        for goal in self._taken_goals:
            goal.is_reached = goal not in awaited
        self._taken_goals = [goal for goal in self._taken_goals if not goal.is_reached]

        now = time.monotonic()
        times = {
            topic: topic.due_at(is_following=self.is_following, commit_seconds=self._commit_seconds)
            for topic in sorted(self._topics.values(), key=lambda topic: topic.began_at)
        }
        self._due = deque(topic for topic, due_at in times.items() if due_at <= now)
        return min(now + LOOKUP_SECONDS_MAX, self._lookup_at if is_active else math.inf, *times.values()) - now

    def _look_up(self, shared: Settings) -> None:
        """Notes the ends of the topics, adds the new ones, and removes the deleted ones."""
        with interruptible(), waiting("the cluster to list its topics", after=SLOW_SECONDS):
            found = self._selection.look_up(shared)
        if not self._has_looked_up:
            self._selection.warn_of_unused_patterns(list(found))
        self._has_looked_up = True
        self._lookup_at = time.monotonic() + min(max(self._commit_seconds, LOOKUP_SECONDS_MIN), LOOKUP_SECONDS_MAX)
        self.succeeded()

        for topic in list(self._topics.values()):
            is_gone = topic.name not in found or _is_recreated(topic, found[topic.name])
            if is_gone and not (topic.round or topic.is_alone):
                self._retire(topic)
        for name, ends in found.items():
            topic = self._topics.get(name) or self._add_topic(shared, name)
            if ends is not None and (topic.is_alone or not _is_recreated(topic, ends)):
                topic.note_ends(ends)

    def _add_topic(self, settings: Settings, name: str) -> Topic:
        assert self._groups is not None
        if self._selection.has_many:
            table = table_of_topic(settings.to, name, in_catalog=settings.read.catalog is not None)
            settings = replace(settings, to=table, is_one_of_many=True)
        send_dead_letters = self._dead_letters.send if self._dead_letters else None
        transfer = Transfer(name, settings, send_dead_letters, self._changed.set)
        self._topics[name] = Topic(name, transfer, self.retries, self._groups.default_name)
        return self._topics[name]

    def _retire(self, topic: Topic) -> None:
        log.warning("%s: the topic was deleted; its table stays", topic.name)
        del self._topics[topic.name]
        self._retired = total([self._retired, replace(topic.transfer.progress, lag=0, uncommitted=0)])

    def _begin_rounds(self) -> None:
        # Only one reader at a time can open the directory of a stopped broker.
        rounds_max = 1 if self._settings.is_offline else ROUNDS_MAX
        while self._due and len(self._running) < rounds_max:
            topic = self._due.popleft()
            topic.begin_round(is_following=self.is_following, on_end=self._changed.set)
            if topic.round:
                self._running.append(topic)
                self._idle = [other for other in self._idle if other is not topic]

    def _end_rounds(self) -> None:
        for topic in list(self._running):
            if topic.round and topic.round.is_over:
                topic.end_round()
                self._running.remove(topic)
                self._idle.append(topic)
        while len(self._idle) > IDLE_TABLES_MAX:
            self._idle.pop(0).transfer.close()

    def _publish(self, *, is_last: bool = False) -> None:
        """Replaces what other threads read of many topics: the progress and the errors."""
        if self._only:
            return
        topics = {name: topic.progress() for name, topic in sorted(self._topics.items())}
        if is_last:
            topics |= {name: replace(each, state="stopped") for name, each in topics.items() if each.state != "failed"}
        summed = total([self._retired, *topics.values()])
        self._progress = replace(summed, lag=summed.lag if self._has_looked_up else None, topics=topics)
        self._errors = {name: topic.error for name, topic in self._topics.items() if topic.error and topic.has_failed}


def _is_recreated(topic: Topic, ends: Offsets | Exception | None) -> bool:
    return isinstance(ends, Offsets) and topic.topic_id not in (None, ends.topic_id)
