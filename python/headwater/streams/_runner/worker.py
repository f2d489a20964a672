"""The thread of one instance: its membership in the group, its recovery from failures, and its progress."""

from __future__ import annotations

import atexit
import secrets
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import asdict, dataclass, field, replace

from headwater import _html, errors
from headwater._headwater import Consumer
from headwater._types import TopicPartition
from headwater.streams._operators.inputs import Repartition, Source
from headwater.streams._operators.node import Node
from headwater.streams._runner.session import CLOSED, Session
from headwater.streams._runner.topics import Settings, create_topics, log, make_plan, offsets

_POLL_SECONDS = 0.01
_RETRY_SECONDS = 0.5
_MAINTENANCE_SECONDS = 30
_WAITING_WARNING_MS = 10_000
# A rebalance or a timeout makes the broker reject a transaction. This many in a row have a lasting cause.
_REJECTIONS_MAX = 10


@dataclass(frozen=True)
class Progress:
    """What this instance has committed since it was started.

    Attributes:
        status: "stopped", "joining", "restoring", "running", "recovering" or "failed".
        partitions: the partition numbers that it works on.
        read: records of streams, including bad ones and tombstones.
        written: records written by `to`.
        late: rows that missed a window or a join.
        bad: records sent to the dead-letter topic.
        tombstones: records of streams that were skipped because they have no value.
        lag: offsets that it has yet to read in its partitions of the streams.
        state_rows: rows in its state, including tables.
        state_bytes: their estimated size.
        waiting_for: its partitions, like "orders-2", that keep windows open because they lack newer events.
    """

    status: str = "stopped"
    partitions: tuple[int, ...] = ()
    read: int = 0
    written: int = 0
    late: int = 0
    bad: int = 0
    tombstones: int = 0
    lag: int = 0
    state_rows: int = 0
    state_bytes: int = 0
    waiting_for: tuple[str, ...] = ()

    def _repr_html_(self) -> str:
        values = asdict(self)
        return _html.table("Progress", [name.replace("_", " ") for name in values], [list(values.values())])


@dataclass
class Goal:
    """A request to catch up."""

    close_windows: bool
    is_closing: bool = False
    reached: threading.Event = field(default_factory=threading.Event)


class Worker(threading.Thread):
    """Runs a job until `stopping` is set or it fails with `error`."""

    def __init__(self, settings: Settings, nodes: Sequence[Node]) -> None:
        super().__init__(name=f"{settings.name}-{secrets.token_hex(8)}", daemon=True)
        self._settings = settings
        self._admin = settings.clients.admin()
        self._plan = make_plan(self._admin, nodes)
        create_topics(self._admin, settings, self._plan)
        self.stopping, self.ended = threading.Event(), threading.Event()
        self.progress = Progress("joining")
        self.goals: list[Goal] = []
        self.error: BaseException | None = None
        self._session: Session | None = None
        self._partitions: set[int] = set()
        self._has_joined = False
        self._counts: Counter[str] = Counter()
        self._rejections = 0
        self._waiting_since: dict[str, float] = {}
        self._warned_of: set[str] = set()

    def run(self) -> None:
        atexit.register(self.stop, self._settings.timeout_ms / 1000)
        try:
            with self._admin:
                while not self.stopping.is_set():
                    with self._join() as group:
                        self._recover_and_work(group)
        except BaseException as error:
            self.error = error
            if not self.goals:
                log.error("job %s failed: %s", self._settings.name, error)
        finally:
            self._session = None
            self.progress = replace(self.progress, status="failed" if self.error else "stopped")
            atexit.unregister(self.stop)
            self.ended.set()

    def stop(self, seconds: float | None = None) -> None:
        self.stopping.set()
        self.ended.wait(seconds)

    def _join(self) -> Consumer:
        """Joins the group with a consumer that reads nothing. Its partitions are the tasks."""
        group = self._settings.consumer(
            group=self._settings.name,
            enable_auto_commit=False,
            partition_assignment_strategy="cooperative-sticky",
            session_timeout_ms=self._settings.timeout_ms,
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

        self._partitions, self._has_joined = set(), False
        # Not an input topic: instances with different definitions must never own the same task.
        group.subscribe(self._settings.tasks, on_assign=assigned, on_revoke=revoked)
        return group

    def _recover_and_work(self, group: Consumer) -> None:
        """Returns to stop, or to join again with a new plan. Failures keep the membership, to spare the others."""
        while not self.stopping.is_set():
            try:
                self._session = Session(self._settings, self._plan, self._admin, self.name, self.stopping)
                with closing(self._session):
                    self._work(group, self._session)
                return
            except errors.HeadwaterError as error:
                if not self._may_retry(error):
                    raise
                log.warning("job %s continues from its last commit after: %s", self._settings.name, error)
                self.progress = replace(self.progress, status="recovering")
                self.stopping.wait(_RETRY_SECONDS)

    def _may_retry(self, error: errors.HeadwaterError) -> bool:
        if isinstance(error, errors.TimedOutError | errors.ConnectionFailedError):
            return True
        self._rejections += 1
        if isinstance(error, errors.AuthorizationError) or self._rejections >= _REJECTIONS_MAX:
            return False
        if isinstance(error, errors.OffsetError):
            # The next session finds out what is missing.
            return not error.fatal
        return isinstance(error, errors.BrokerError | errors.TransactionError)

    def _work(self, group: Consumer, session: Session) -> None:
        pursuit, maintained_at = self._pursue_goals(session), time.monotonic()
        while not self.stopping.is_set():
            group.poll(timeout=0)
            member = group.group_metadata
            # Offsets without a generation would be accepted from anyone.
            if member.generation < 0 or not self._has_joined:
                self.progress = replace(self.progress, status="joining")
                self.stopping.wait(_POLL_SECONDS)
                continue
            if not session.restore(self._partitions):
                self.progress = replace(self.progress, status="restoring")
                continue
            counts = session.step(member, close_windows=any(goal.is_closing for goal in self.goals))
            if counts is None and self.stopping.wait(_POLL_SECONDS):
                return
            self._report(session, counts)
            try:
                next(pursuit)
            except StopIteration:
                return
            if time.monotonic() > maintained_at + _MAINTENANCE_SECONDS:
                maintained_at, self._rejections = time.monotonic(), 0
                session.purge()
                if self._replan():
                    return

    def _replan(self) -> bool:
        """Adopts new partition counts. Returns whether there are any."""
        plan = make_plan(self._admin, self._plan.nodes)
        if plan.partitions == self._plan.partitions:
            return False
        create_topics(self._admin, self._settings, plan)
        self._plan = plan
        return True

    def _report(self, session: Session, counts: Counter[str] | None) -> None:
        if counts is not None:
            for kind in ("late", "bad"):
                if counts[kind] and not self._counts[kind]:
                    log.warning("job %s has %s records; `job.progress.%s` counts them", self._settings.name, kind, kind)
            self._counts += counts
            if counts["read"] or counts["written"]:
                self._rejections = 0
        stores = [store for _, store in session.stores()]
        self.progress = Progress(
            "running",
            tuple(sorted(session.tasks)),
            lag=session.lag(),
            state_rows=sum(map(len, stores)),
            state_bytes=sum(store.size_bytes for store in stores),
            waiting_for=session.waiting_for(),
            **self._counts,
        )
        self._warn_of_open_windows(after_ms=_WAITING_WARNING_MS + (self._settings.idle_ms or 0))

    def _warn_of_open_windows(self, *, after_ms: int) -> None:
        now = time.monotonic()
        self._waiting_since = {each: self._waiting_since.get(each, now) for each in self.progress.waiting_for}
        overdue = {each for each, since in self._waiting_since.items() if now - since >= after_ms / 1000}
        if overdue - self._warned_of:
            self._warned_of |= overdue
            log.warning(
                "job %s: windows stay open until newer events arrive in %s; `Job(..., idle=...)` limits the wait for "
                "silent partitions, and `catch_up(close_windows=True)` ends it",
                self._settings.name,
                ", ".join(sorted(overdue)),
            )

    def _pursue_goals(self, session: Session) -> Iterator[None]:
        """Follows the current records through the graph. Yields when it needs a step, and ends if the plan changes."""
        while True:
            for goal in [goal for goal in self.goals if not goal.reached.is_set()]:
                if self._replan():
                    return
                for node in self._plan.inputs:
                    yield from self._await_end(session, node, goal)
                if goal.close_windows:
                    goal.is_closing = True
                    for task in session.tasks.values():
                        task.has_closed_windows = False
                    yield
                    for node in self._plan.inputs:
                        yield from self._await_end(session, node, goal)
                    goal.is_closing = False
                session.purge()
                self._warn_of_open_windows(after_ms=0)
                session.warn_of_null_fields()
                goal.reached.set()
            yield

    def _await_end(self, session: Session, node: Source | Repartition, goal: Goal) -> Iterator[None]:
        """Waits until the instances together have committed all that the topic holds now."""
        ends = offsets(self._admin, node.topic, range(self._plan.partitions[node]))

        def is_reached() -> bool:
            if any(task.checkpoint.offsets.get(node.name, 0) < ends.get(p, 0) for p, task in session.tasks.items()):
                return False
            others = [(node.topic, partition) for partition in ends if partition not in session.tasks]
            return not others or all(
                at and at.offset >= ends[each.partition] and (at.metadata == CLOSED or not goal.is_closing)
                for each, at in self._admin.list_group_offsets(self._settings.name, others).items()
            )

        while goal in self.goals and not is_reached():
            yield
