"""The thread of one instance: its membership in the group, its recovery from failures, and its progress."""

from __future__ import annotations

import os
import secrets
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from functools import partial

from headwater import errors
from headwater._clients.types import TopicPartition
from headwater._headwater import Consumer
from headwater._runtime.waits import Obstacle, Stopped, interruptible
from headwater._runtime.worker import Goal, Worker
from headwater.streams._errors import log
from headwater.streams._operators.inputs import Repartition, Source
from headwater.streams._operators.node import Node, Output
from headwater.streams._operators.task import JobPlan
from headwater.streams._runner.definition import claim_name
from headwater.streams._runner.progress import Progress, waiting_for_cluster
from headwater.streams._runner.reader import explain_lateness
from headwater.streams._runner.session import CLOSED, Session
from headwater.streams._runner.topics import (
    Settings,
    create_definition_topic,
    create_topics,
    describe_read,
    make_plan,
    offsets,
)

# The pause after a round without work doubles each time, because a fetch or a join usually ends soon.
_PAUSE_SECONDS_MIN = 0.001
_PAUSE_SECONDS_MAX = 0.01
_MAINTENANCE_SECONDS = 30
_WAITING_WARNING_MS = 10_000
_LATE_WARNING_SECONDS = 600
# A rebalance or a timeout makes the broker reject a transaction. After this many rejections in a row, the job fails.
_REJECTIONS_MAX = 10
_FENCED_CODES = (
    "UNKNOWN_MEMBER_ID",
    "ILLEGAL_GENERATION",
    "STALE_MEMBER_EPOCH",
    "REBALANCE_IN_PROGRESS",
    "PRODUCER_FENCED",
)


class ClosingGoal(Goal):
    """A request to catch up, and then to close all windows."""


@contextmanager
def _hints_for_jobs() -> Iterator[None]:
    """Replaces the hints that tell the user of a client what to call. A job makes these calls itself."""
    try:
        yield
    except errors.HeadwaterError as error:
        if error.code not in _FENCED_CODES and error.kind != "polled_too_late":
            raise
        hint = "nothing is lost; if this repeats, raise `session_timeout` or `batch_timeout`, or lower `batch_size`"
        raise error.reworded(hint=hint) from None


class Instance(Worker):
    """Runs a job. Each attempt has a new session, but stays in the group, so that a retry causes no rebalance."""

    def __init__(self, settings: Settings, nodes: Sequence[Node]) -> None:
        super().__init__(f"job {settings.name}", log)
        self._settings = settings
        self._transactional_id = f"{settings.name}-{secrets.token_hex(8)}"
        self._admin = settings.clients.admin()
        self._adopt(make_plan(self._admin, nodes))
        self._progress = Progress("joining")
        self._group: Consumer | None = None
        self._polled_at = 0.0
        self._session: Session | None = None
        self._partitions: set[int] = set()
        self._has_joined = self._is_closing_windows = False
        self._counts: Counter[str] = Counter()
        self._rejections = 0
        self._waiting_since: dict[str, float] = {}
        self._warned_of: set[str] = set()
        self._late_warned_count = 0
        self._late_warned_at = 0.0

    @property
    def progress(self) -> Progress:
        return replace(self._progress, blocked_by=self.waits.describe())

    @interruptible(only_long_waits=True)
    def attempt(self) -> None:
        if time.monotonic() > self._polled_at + self._settings.batch_timeout_ms / 1000:
            # The consumer has left the group, and its next poll would fail this attempt too.
            self._leave()
        if self._group is None:
            self._group = self._join()
        self._session = Session(self._settings, self._plan, self._admin, self._transactional_id, self._starts)
        with closing(self._session), _hints_for_jobs():
            self._work(self._group, self._session)
        self._leave()

    def is_temporary(self, error: Exception) -> bool:
        if isinstance(error, errors.TimedOutError | errors.ConnectionFailedError):
            return True
        self._rejections += 1
        if isinstance(error, errors.AuthorizationError) or self._rejections >= _REJECTIONS_MAX:
            return False
        if getattr(error, "code", None) in ("INVALID_REQUEST", "UNSUPPORTED_VERSION"):
            # The cluster lacks a feature, as the standard tier of Event Hubs lacks transactions.
            return False
        if isinstance(error, errors.OffsetError):
            # The next session checks the offsets, and reports which records are missing.
            return not error.fatal
        return isinstance(error, errors.BrokerError | errors.TransactionError)

    def succeeded(self) -> None:
        super().succeeded()
        self._rejections = 0

    def on_retry(self, error: Exception) -> None:
        self._set_state("retrying")

    def close(self) -> None:
        self._set_state("failed" if self.error else "stopped")
        with self._admin:
            self._leave()

    def _set_state(self, state: str) -> None:
        if state != self._progress.state:
            self._progress = replace(self._progress, state=state)
            self.waits.note("")

    def _note_wait(self, obstacle: Obstacle) -> None:
        if self.stopping.is_set():
            raise Stopped
        self.waits.note(obstacle)

    def _leave(self) -> None:
        group = self._group
        self._group = None
        self._session = None
        if group:
            with interruptible(only_long_waits=True), waiting_for_cluster():
                group.close()

    def _join(self) -> Consumer:
        """Joins the group with a consumer that reads nothing. Its partitions are the tasks."""
        group = self._settings.consumer(
            group=self._settings.name,
            client_id=self._settings.clients.connection.get("client_id", f"{self._settings.name}-pid-{os.getpid()}"),
            enable_auto_commit=False,
            partition_assignment_strategy="cooperative-sticky",
            session_timeout_ms=self._settings.timeout_ms,
            # Heartbeats continue while the user's function hangs, so only this limit frees the tasks then.
            max_poll_interval_ms=self._settings.batch_timeout_ms,
            heartbeat_interval_ms=min(500, self._settings.timeout_ms // 3),
        )

        def assigned(partitions: list[TopicPartition]) -> None:
            group.pause(partitions)
            self._has_joined = True
            self._partitions |= {each.partition for each in partitions if each.partition < self._plan.count}

        def revoked(partitions: list[TopicPartition]) -> None:
            numbers = {each.partition for each in partitions}
            self._partitions -= numbers
            if self._session:
                self._session.forget(numbers)

        self._partitions = set()
        self._has_joined = False
        # Do not subscribe to the input topics: instances that read different topics could then own the same task.
        group.subscribe(self._settings.tasks, on_assign=assigned, on_revoke=revoked)
        return group

    def _work(self, group: Consumer, session: Session) -> None:
        """Processes records until the instance stops or the plan changes."""
        pursuit = self._pursue_goals(session)
        maintained_at = time.monotonic()
        self._is_closing_windows = False
        pause = 0.0
        while not self.stopping.is_set():
            self._polled_at = time.monotonic()
            pause = min(max(2 * pause, _PAUSE_SECONDS_MIN), _PAUSE_SECONDS_MAX)
            group.poll(timeout=0)
            member = group.group_metadata
            # The group does not check who commits offsets without a generation, so wait for one.
            if member.generation < 0 or not self._has_joined:
                self._set_state("joining")
                self._note_wait(self._describe_rebalance)
                self.stopping.wait(pause)
                continue
            if not session.restore(self._partitions, self._note_wait):
                self._set_state("restoring")
                pause = 0
                continue
            self._set_state("running")
            output = session.step(member, self._note_wait, close_windows=self._is_closing_windows)
            self._report(session, output)
            if output:
                pause = 0
            with waiting_for_cluster():
                if self.stopping.wait(pause):
                    return
                obstacle = next(pursuit, None)
                if obstacle is None:
                    # The plan has changed.
                    return
                self._note_wait(obstacle)
                if time.monotonic() > maintained_at + _MAINTENANCE_SECONDS:
                    maintained_at = time.monotonic()
                    self.succeeded()
                    session.purge()
                    if self._replan():
                        return

    def _adopt(self, plan: JobPlan) -> None:
        create_definition_topic(self._admin, self._settings, plan)
        self._starts = claim_name(self._admin, self._settings, plan)
        create_topics(self._admin, self._settings, plan)
        self._plan = plan

    def _replan(self) -> bool:
        """Adopts new partition counts. Returns whether there are any."""
        plan = make_plan(self._admin, self._plan.nodes)
        if plan.partitions == self._plan.partitions:
            return False
        self._adopt(plan)
        return True

    def _report(self, session: Session, output: Output | None) -> None:
        if output:
            self._counts += output.counts
            self._warn(output)
            if output.counts["records"] or output.counts["written"]:
                self.succeeded()
        stores = [store for _, store in session.stores()]
        self._progress = Progress(
            "running",
            tuple(sorted(session.tasks)),
            lag=session.lag(),
            state_rows=sum(map(len, stores)),
            state_bytes=sum(store.size_bytes for store in stores),
            waiting_for=session.waiting_for(),
            blocked_by=None,
            **self._counts,
        )
        self._warn_of_open_windows(after_ms=_WAITING_WARNING_MS + (self._settings.idle_ms or 0))

    def _warn(self, output: Output) -> None:
        """Logs each warning once. Late rows are explained again after a while, or when there are ten times as many."""
        if output.counts["dead_letters"]:
            output.warnings.add(f"bad records go to `{output.dead_letters}`; `job.progress.dead_letters` counts them")
        for warning in sorted(output.warnings - self._warned_of):
            log.warning("%s: %s", self.name, warning)
        self._warned_of |= output.warnings
        count = self._counts["late"]
        now = time.monotonic()
        is_due = count >= 10 * self._late_warned_count or now >= self._late_warned_at + _LATE_WARNING_SECONDS
        if output.late_rows and is_due:
            self._late_warned_count = count
            self._late_warned_at = now
            log.warning("%s: %s", self.name, explain_lateness(self._settings, self._plan, output))

    def _warn_of_open_windows(self, *, after_ms: int) -> None:
        now = time.monotonic()
        self._waiting_since = {each: self._waiting_since.get(each, now) for each in self._progress.waiting_for}
        overdue = {each for each, since in self._waiting_since.items() if now - since >= after_ms / 1000}
        if overdue - self._warned_of:
            self._warned_of |= overdue
            log.warning(
                "job %s: windows stay open until newer events arrive in %s; `Job(..., idle=...)` limits the wait for "
                "silent partitions, and `catch_up(close_windows=True)` ends it",
                self._settings.name,
                ", ".join(sorted(overdue)),
            )

    def _pursue_goals(self, session: Session) -> Iterator[Obstacle]:
        """Completes each goal once its records are processed. Yields while it waits, and ends if the plan changes."""
        while True:
            for goal in self.open_goals():
                if self._replan():
                    return
                yield from self._await_ends(session, goal)
                # After a timeout or Ctrl-C, input may be unread, and closing the windows would make it late.
                if isinstance(goal, ClosingGoal) and goal in self.goals:
                    self._is_closing_windows = True
                    for task in session.tasks.values():
                        task.has_closed_windows = False
                    yield ""
                    yield from self._await_ends(session, goal)
                    self._is_closing_windows = False
                if goal in self.goals:
                    session.purge()
                    self._warn_of_open_windows(after_ms=0)
                    session.warn_of_null_fields()
                    self.waits.note("")
                    goal.is_reached = True
            yield ""

    def _await_ends(self, session: Session, goal: Goal) -> Iterator[Obstacle]:
        """Waits until the instances together have committed all records that each input holds now."""
        for node in self._plan.inputs:
            ends = offsets(self._admin, node.topic, range(self._plan.partitions[node]))
            while goal in self.goals:
                obstacle = self._obstacle(session, node, ends)
                if obstacle is None:
                    break
                yield obstacle

    def _obstacle(self, session: Session, node: Source | Repartition, ends: dict[int, int]) -> Obstacle | None:
        """Returns what keeps the job from `ends`: None if nothing, or "" if this instance has records to process."""
        for partition, task in session.tasks.items():
            if task.checkpoint.offsets.get(node.name, 0) < ends.get(partition, 0):
                return "" if session.lag_of(node, partition) else partial(describe_read, self._admin, node.topic, ends)
        if others := [(node.topic, partition) for partition in ends if partition not in session.tasks]:
            committed = self._admin.list_group_offsets(self._settings.name, others)
            for (_, partition), at in sorted(committed.items()):
                if not at or at.offset < ends[partition]:
                    return partial(self._describe_owner, partition, f"process `{node.topic}-{partition}`")
                if self._is_closing_windows and at.metadata != CLOSED:
                    return partial(self._describe_owner, partition, "call `catch_up(close_windows=True)` too")
        return None

    def _describe_owner(self, partition: int, action: str) -> str:
        for member in self._admin.describe_group(self._settings.name).members:
            if (self._settings.tasks, partition) in member.assignment:
                return f"the instance `{member.client_id}` on {member.host.lstrip('/')} to {action}"
        return self._describe_rebalance()

    def _describe_rebalance(self) -> str:
        return (
            f"the group `{self._settings.name}` to assign the partitions, which takes up to `session_timeout` "
            "if an instance was killed, and up to `batch_timeout` if one is busy"
        )
