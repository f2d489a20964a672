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

from headwater._runtime.waits import interruptible, waiting
from headwater._runtime.worker import Goal, Worker
from headwater.errors import MisuseError
from headwater.lake._commits.rule_check import check_rules
from headwater.lake._commits.transfer import Transfer
from headwater.lake._messages import log
from headwater.lake._options import Settings
from headwater.lake._progress import Progress
from headwater.lake._stores.store import SLOW_SECONDS, storage_errors
from headwater.lake._workers.dead_letters import DeadLetters
from headwater.lake._workers.groups import Groups
from headwater.lake._workers.queue import RoundQueue
from headwater.lake._workers.selection import Selection
from headwater.lake._workers.topic import Topic
from headwater.lake._workers.topics import ManyTopics, OneTopic, Topics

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
        self._changed = threading.Event()
        self._queue = RoundQueue(self._changed.set, is_offline=settings.is_offline)
        # Both are None until the first attempt has opened the location.
        self._topics: Topics | None = None
        self._groups: Groups | None = None
        # The goals that were handed to the topics.
        self._taken_goals: list[Goal] = []
        self._unchecked_rules = settings.rules
        self._lookup_at = -math.inf

    def progress(self) -> Progress:
        """Returns what this run has done. Other threads call this."""
        done = self._topics.progress(self.state) if self._topics else Progress(state=self.state)
        return replace(done, blocked_by=self.waits.describe() or done.blocked_by)

    def next_settings(self) -> Settings:
        return self._topics.next_settings(self._settings) if self._topics else self._settings

    def check_topics(self) -> None:
        if self._topics:
            self._topics.check()

    def request(self, goal: Goal) -> None:
        super().request(goal)
        self._changed.set()

    def stop(self) -> None:
        super().stop()
        self._changed.set()

    def is_temporary(self, error: Exception) -> bool:
        if self._topics is None or self._topics.fatal_error:
            return False
        # Before the cluster has answered once, the address is probably wrong.
        return self.progress().lag is not None and super().is_temporary(error)

    def attempt(self) -> None:
        if self.is_following and (self._settings.read.end is not None or self._settings.is_offline):
            hint = "call `catch_up`"
            raise MisuseError("an export with `end`, or without a running broker, cannot follow", hint=hint)
        topics = self._topics or self._open()
        queue = self._queue
        update_at = -math.inf
        due_at = -math.inf
        while not self.stopping.is_set():
            self._changed.clear()
            queue.end_rounds()
            if topics.fatal_error:
                raise topics.fatal_error
            if not queue.due or time.monotonic() >= update_at:
                self._update(topics)
                due_at = self._schedule(topics)
                update_at = time.monotonic() + max(UPDATE_SECONDS_MIN, UPDATE_SECONDS_PER_TOPIC * len(topics.by_name))
            queue.begin_rounds(is_following=self.is_following)
            self._changed.wait((update_at if queue.running else due_at) - time.monotonic())

    def close(self) -> None:
        self._queue.close()
        if self._dead_letters:
            self._dead_letters.close()
        if not (self._topics and self._groups):
            return
        self._topics.publish()
        self._groups.update(self._topics.by_name.values(), is_last=True)
        # The exporter keeps this worker for its progress.
        self._groups = None
        self._topics.close()
        if self._topics.fatal_error:
            raise self._topics.fatal_error

    def _open(self) -> Topics:
        selection = self._selection
        with interruptible(), storage_errors():
            topics = ManyTopics(selection, self._settings, self._new_topic) if selection.has_many else None
            cluster = topics.settings.cluster if topics else self._settings.cluster
            self._groups = Groups(self._settings, cluster, expects_more=bool(selection.patterns))
        self._topics = topics or OneTopic(self.name, self._settings, self._new_topic)
        return self._topics

    def _new_topic(self, name: str, settings: Settings) -> Topic:
        assert self._groups is not None
        send_dead_letters = self._dead_letters.send if self._dead_letters else None
        transfer = Transfer(name, settings, send_dead_letters, self._changed.set)
        return Topic(transfer, self.retries, self._groups.default_name)

    def _next_lookup_at(self, topics: Topics, new_goals: list[Goal]) -> float:
        return topics.lookup_at(
            self._lookup_at, is_following=self.is_following, goals=self._taken_goals, new_goals=new_goals
        )

    def _update(self, topics: Topics) -> None:
        """Visits all topics: looks up their ends, hands them the new goals, and reports what they have reached."""
        assert self._groups is not None
        goals = [goal for goal in self.open_goals() if goal not in self._taken_goals]
        if time.monotonic() >= self._next_lookup_at(topics, goals):
            self._look_up(topics)
        members = topics.by_name.values()
        if self._unchecked_rules and (goals or self.is_following):
            check_rules(self._unchecked_rules, [topic.transfer for topic in members])
            self._unchecked_rules = []
        self._taken_goals += goals
        for topic in members if goals else ():
            topic.add_goals(goals)
        if topics.are_known:
            self._groups.update(members)
        topics.publish()

        awaited = {goal for topic in members for goal in topic.goals}
        for goal in self._taken_goals:
            goal.is_reached = goal not in awaited
        self._taken_goals = [goal for goal in self._taken_goals if not goal.is_reached]

    def _look_up(self, topics: Topics) -> None:
        with interruptible(), waiting("the cluster to list its topics", after=SLOW_SECONDS):
            found = self._selection.look_up(topics.settings)
        self._lookup_at = time.monotonic() + min(max(self._commit_seconds, LOOKUP_SECONDS_MIN), LOOKUP_SECONDS_MAX)
        self.succeeded()
        topics.note(found)

    def _schedule(self, topics: Topics) -> float:
        """Queues the topics that are due. Returns when that can change."""
        now = time.monotonic()
        times = {
            topic: topic.due_at(is_following=self.is_following, commit_seconds=self._commit_seconds)
            for topic in sorted(topics.by_name.values(), key=lambda topic: topic.began_at)
        }
        self._queue.due = deque(topic for topic, due_at in times.items() if due_at <= now)
        return min(now + LOOKUP_SECONDS_MAX, self._next_lookup_at(topics, []), *times.values())
