"""One run of an exporter, for one topic or for many.

    end the finished rounds ─► look up the topics ─► update the groups and the progress ─► begin the due rounds ─► wait

The lookup takes a few requests for all topics together, so a topic without new records needs no thread, connection or
open table, and its cost does not depend on its table.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from dataclasses import replace

from headwater._runtime.waits import interruptible, waiting
from headwater._runtime.worker import Goal, Worker
from headwater.errors import MisuseError
from headwater.lake._commits.rule_check import check_rules
from headwater.lake._messages import log
from headwater.lake._options import Settings
from headwater.lake._progress import Progress
from headwater.lake._stores.store import SLOW_SECONDS, storage_errors
from headwater.lake._workers.round import Round
from headwater.lake._workers.selection import Selection
from headwater.lake._workers.topic import TopicExport
from headwater.lake._workers.topics import ManyTopics, OneTopic, TopicExports

# The most topics that are exported at the same time. Each has the memory and the open files of one commit.
ROUNDS_MAX = 4
# The most tables that stay open between their rounds. Each has its list of files, and may have connections.
IDLE_TABLES_MAX = 16
# The ends of the topics are looked up once per commit interval, within these limits.
LOOKUP_SECONDS_MIN = 0.1
LOOKUP_SECONDS_MAX = 5.0
# The pause between updates while topics are queued. An update of all topics after each round would take quadratic time.
UPDATE_SECONDS_MIN = 0.25
UPDATE_SECONDS_PER_TOPIC = 0.001


class ExportWorker(Worker):
    """Its first `attempt` opens the topics. Later attempts continue with them, and their rounds keep running."""

    def __init__(self, selection: Selection, settings: Settings, commit_seconds: float) -> None:
        super().__init__(str(selection), log)
        self._selection = selection
        self._settings = settings
        self._commit_seconds = commit_seconds
        # Wakes the loop after a commit, the end of a round, a new goal or `stop`.
        self._changed = threading.Event()
        # A topic moves through these three, the oldest first. An idle one still has its table open.
        self._due: deque[TopicExport] = deque()
        self._running: dict[TopicExport, Round] = {}
        self._idle: list[TopicExport] = []
        self.topics: TopicExports | None = None
        # The goals that the topics have been given, and have not all reached.
        self._taken_goals: list[Goal] = []
        # Emptied by the check that precedes the first round.
        self._unchecked_rules = settings.rules
        self._lookup_at = time.monotonic()

    def progress(self) -> Progress:
        """Returns what this run has done. Other threads call this."""
        done = self.topics.progress(self.state) if self.topics else Progress(state=self.state)
        return replace(done, blocked_by=self.waits.describe() or done.blocked_by)

    def request(self, goal: Goal) -> None:
        super().request(goal)
        self._changed.set()

    def stop(self) -> None:
        super().stop()
        self._changed.set()

    def is_temporary(self, error: Exception) -> bool:
        if self.topics is None or self.topics.fatal_error:
            return False
        # Before the cluster has answered once, the address is probably wrong.
        return self.progress().lag is not None and super().is_temporary(error)

    def attempt(self) -> None:
        if self.is_following and (self._settings.read.end is not None or self._settings.is_offline):
            hint = "call `catch_up`"
            raise MisuseError("an export with `end`, or without a running broker, cannot follow", hint=hint)
        self.topics = topics = self.topics or self._open()
        update_at = due_at = time.monotonic()
        while not self.stopping.is_set():
            self._changed.clear()
            self._end_rounds()
            if topics.fatal_error:
                raise topics.fatal_error
            if not (self.is_following or self.open_goals()):
                # `catch_up` is about to send its goal, or to stop this worker.
                self._changed.wait(LOOKUP_SECONDS_MAX)
                continue
            if not self._due or time.monotonic() >= update_at:
                self._update(topics)
                due_at = self._schedule(topics)
                update_at = time.monotonic() + max(UPDATE_SECONDS_MIN, UPDATE_SECONDS_PER_TOPIC * len(topics.by_name))
            self._begin_rounds()
            self._changed.wait((update_at if self._running else due_at) - time.monotonic())

    def close(self) -> None:
        """Waits for the current commits."""
        for round in self._running.values():
            round.stop()
            round.abandon()
        for round in self._running.values():
            round.ended.wait()
        self._end_rounds()
        self._due.clear()
        self._idle.clear()
        if self.topics:
            self.topics.close()
            if self.topics.fatal_error:
                raise self.topics.fatal_error

    def _open(self) -> TopicExports:
        kind = ManyTopics if self._selection.has_many else OneTopic
        with interruptible(), storage_errors():
            return kind(self._selection, self._settings, self.retries, self._changed.set)

    def _update(self, topics: TopicExports) -> None:
        """Visits all topics: looks up their ends, hands them the new goals, and reports what they have reached."""
        new_goals = [goal for goal in self.open_goals() if goal not in self._taken_goals]
        if topics.needs_lookups(is_following=self.is_following) and (new_goals or time.monotonic() >= self._lookup_at):
            self._look_up(topics)
        members = topics.by_name.values()
        if self._unchecked_rules:
            check_rules(self._unchecked_rules, [topic.transfer for topic in members])
            self._unchecked_rules = []
        self._taken_goals += new_goals
        for topic in members if new_goals else ():
            topic.add_goals(new_goals)
        topics.groups.update(members)
        topics.publish()

        awaited = {goal for topic in members for goal in topic.goals}
        for goal in self._taken_goals:
            goal.is_reached = goal not in awaited
        self._taken_goals = [goal for goal in self._taken_goals if not goal.is_reached]

    def _look_up(self, topics: TopicExports) -> None:
        with interruptible(), waiting("the cluster to list its topics", after=SLOW_SECONDS):
            found = self._selection.look_up(topics.settings)
        self._lookup_at = time.monotonic() + min(max(self._commit_seconds, LOOKUP_SECONDS_MIN), LOOKUP_SECONDS_MAX)
        self.succeeded()
        topics.note(found)

    def _schedule(self, topics: TopicExports) -> float:
        """Queues the topics that are due, those that have waited longest first. Returns when to schedule again."""
        now = time.monotonic()
        active = [topic for topic in topics.by_name.values() if topic.goals or self.is_following]
        active.sort(key=lambda topic: topic.began_at or 0)
        times = {topic: due for topic in active if (due := topic.due_at(now, self._commit_seconds)) is not None}
        self._due = deque(topic for topic, due in times.items() if due <= now)
        needs_lookups = topics.needs_lookups(is_following=self.is_following)
        return min([self._lookup_at if needs_lookups else now + LOOKUP_SECONDS_MAX, *times.values()])

    def _begin_rounds(self) -> None:
        # Only one reader at a time can open the directory of a stopped broker.
        while self._due and len(self._running) < (1 if self._settings.is_offline else ROUNDS_MAX):
            topic = self._due.popleft()
            topic.begin_round(is_following=self.is_following, on_end=self._changed.set)
            if topic.round:
                self._running[topic] = topic.round
                self._idle = [other for other in self._idle if other is not topic]

    def _end_rounds(self) -> None:
        for topic, round in list(self._running.items()):
            if round.outcome:
                del self._running[topic]
                topic.end_round(round.outcome)
                self._idle.append(topic)
        while len(self._idle) > IDLE_TABLES_MAX:
            self._idle.pop(0).transfer.close()
