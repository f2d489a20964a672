"""`Faults`: the faults that were asked for in one broker or cluster, and the decision about each request."""

from __future__ import annotations

import contextlib
import dataclasses
import threading
from collections import Counter, defaultdict
from pathlib import Path
from types import TracebackType
from typing import Self

from headwater._arguments.durations import Duration, milliseconds
from headwater._arguments.mistakes import explained
from headwater._cluster.cluster import Cluster
from headwater._faults.fault import PERMANENT_ERRORS, TEMPORARY_ERRORS, Fault, Request, subjects
from headwater._faults.link import Link, Question, Verdict
from headwater._headwater import Broker
from headwater.errors import ClosedError, MisuseError

# The id of the client of `wait_for_records`, which gets no faults.
OBSERVER_ID = "headwater-wait-for-records"
# Requests for this topic get no faults. They come from the schema registry, which is part of the cluster.
_REGISTRY_TOPIC = "_schemas"

# The open `Faults` of each data directory.
_by_directory: dict[Path, Faults] = {}


class Faults:
    """Causes faults in the requests that any client sends to a `Broker` or a `Cluster`.

    Experimental: it may change in any release.

    >>> with headwater.testing.Faults(broker) as faults:
    ...     faults.lose_answer("produce", topic="payments")
    ...     with headwater.Producer(broker, enable_idempotence=False) as producer:
    ...         producer.produce("payments", "pay 20 to Ben")
    >>> faults.happened
    ['the first write to `payments` was stored, but its acknowledgement was lost']
    >>> broker.topics["payments"].count()
    2

    Each method asks for one fault and returns at once. They share these arguments:

    - `request`: `"produce"`, `"fetch"` (only one that finds records), `"commit"` (of offsets, also in a transaction),
      or `"end_transaction"`.
    - `topic`, `group`: only requests for this topic or group; by default all. Writes and reads have no group.
    - `times`: how many requests get the fault. A client's retry is another request.
    - `after`: how many requests pass first.

    `wait_for_records` gets no faults. A new `Faults` ends the previous one of its broker, so a notebook cell can run
    again. Can be used as a context manager, which calls `close` at the end.

    Raises:
        MisuseError: `cluster` is an address. Only the process that has started a broker can cause faults in it.
    """

    @explained
    def __init__(self, cluster: Broker | Cluster) -> None:
        if not isinstance(cluster, Broker | Cluster):
            raise MisuseError(
                f"`cluster` expects a Broker or a Cluster, got {cluster!r}",
                hint="only the process that has started a broker can cause faults; pass the object, not its address",
            )
        self._cluster = cluster
        self._directory = Path(cluster.data).resolve() if isinstance(cluster, Broker) else cluster._nodes.directory
        self._lock = threading.RLock()
        self._faults: list[Fault] = []
        self._happened: list[str] = []
        # By request, subject, and whether they are done.
        self._counts = Counter[tuple[str, str | None, bool]]()
        self._transactions = _Transactions()
        self._first_batches = _RejectedFirstBatches()
        self._is_open = True
        if previous := _by_directory.get(self._directory):
            previous._end()
        self._link = Link(self._decide)
        try:
            cluster._set_fault_owner(self._link.address)
        except BaseException:
            self._link.close()
            raise
        _by_directory[self._directory] = self

    @explained
    def lose_answer(
        self, request: Request, *, topic: str | None = None, group: str | None = None, times: int = 1, after: int = 0
    ) -> None:
        """Lets a request succeed, and closes its connection in place of the answer.

        The client cannot know that its write or commit was stored. A write with `acks=0` has no answer to lose.
        """
        self._add(Fault("lose_answer", request, topic, group, times, after))

    @explained
    def fail(
        self,
        request: Request,
        error: str | None = None,
        *,
        topic: str | None = None,
        group: str | None = None,
        times: int = 1,
        after: int = 0,
    ) -> None:
        """Answers a request with an error. The request has no effect.

        Args:
            error: Kafka's name of the error, such as `"NOT_ENOUGH_REPLICAS"`. By default, one that clients retry.

        Raises:
            MisuseError: `error` is not one for this request. The hint lists those that are.
        """
        _check_request(request)
        errors = TEMPORARY_ERRORS[request] + PERMANENT_ERRORS[request]
        if error is not None and error not in errors:
            hint = f"use one of {', '.join(errors)}"
            if request == "commit":
                hint += "; for the errors of a rebalance, call `rebalance()`"
            raise MisuseError(f"cannot fail `{request}` with {error!r}", hint=hint)
        self._add(Fault("fail", request, topic, group, times, after, error=error or errors[0]))

    @explained
    def delay(
        self,
        request: Request,
        duration: Duration,
        *,
        topic: str | None = None,
        group: str | None = None,
        times: int = 1,
        after: int = 0,
    ) -> None:
        """Lets a request succeed, and holds its answer back. Later answers on its connection wait behind it.

        Args:
            duration: seconds, text such as `"500ms"`, or a `timedelta`.
        """
        self._add(Fault("delay", request, topic, group, times, after, milliseconds=milliseconds("duration", duration)))

    @explained
    def disconnect(
        self, request: Request, *, topic: str | None = None, group: str | None = None, times: int = 1, after: int = 0
    ) -> None:
        """Closes the connection of a request. The request has no effect."""
        self._add(Fault("disconnect", request, topic, group, times, after))

    @explained
    def rebalance(self, *, topic: str | None = None, group: str | None = None, times: int = 1, after: int = 0) -> None:
        """Removes a consumer from its group just before its commit arrives, as if its session had expired.

        The group rebalances and rejects the commit. The records since the last commit are delivered again.
        """
        self._add(Fault("rebalance", "commit", topic, group, times, after))

    @property
    def happened(self) -> list[str]:
        """One sentence for each fault so far, in their order."""
        with self._lock:
            return list(self._happened)

    @property
    def pending(self) -> list[str]:
        """One line for each fault that has not yet happened as often as it was asked for."""
        with self._lock:
            return [str(fault) for fault in self._faults if fault.caused < fault.times]

    def close(self) -> None:
        """Ends the faults.

        Raises:
            AssertionError: a fault is still `pending`, so the test has not tested it.
        """
        __tracebackhide__ = True
        self._end()
        if pending := self.pending:
            seen = dict.fromkeys(f"{request} `{name}`" if name else request for request, name, _ in self._counts)
            hint = f"check the names, and wait for the clients; their requests were: {', '.join(seen) or 'none'}"
            raise AssertionError("\n  ".join(["not every fault has happened:", *pending]) + f"\nhint: {hint}")

    def _end(self) -> None:
        with self._lock:
            if not self._is_open:
                return
            self._is_open = False
        del _by_directory[self._directory]
        # The test may have stopped the broker.
        with contextlib.suppress(ClosedError):
            self._cluster._set_fault_owner(None)
        self._link.close()

    def _add(self, fault: Fault) -> None:
        _check_request(fault.request)
        if fault.group is not None and fault.request in ("produce", "fetch"):
            raise MisuseError(f"a `{fault.request}` request has no group", hint="choose it with `topic`")
        for name, value, least in [("times", fault.times, 1), ("after", fault.after, 0)]:
            if not isinstance(value, int) or value < least:
                raise MisuseError(f"`{name}` expects a number ≥ {least}, got {value!r}")
        with self._lock:
            if not self._is_open:
                raise ClosedError("these faults have ended", hint="create a new Faults")
            self._faults.append(fault)

    def _decide(self, question: Question) -> Verdict:
        with self._lock:
            if not self._is_open or question.client_id == OBSERVER_ID or question.topics == [_REGISTRY_TOPIC]:
                return {"action": "proceed"}
            question = self._transactions.complete(question)
            verdict = self._first_batches.verdict(question) or self._choose(question)
            self._first_batches.note(question, verdict)
            return verdict

    def _choose(self, question: Question) -> Verdict:
        """Returns the verdict of the oldest fault that is due."""
        self._counts.update((question.request, subject, question.is_done) for subject in subjects(question))
        applying = [fault for fault in self._faults if fault.applies_to(question)]
        for fault in applying:
            fault.seen += 1
        due = next((fault for fault in applying if fault.is_due), None)
        if due is None:
            return {"action": "proceed"}
        due.caused += 1
        names = subjects(question)
        subject = due.topic if due.topic and due.topic in names else names[0]
        self._happened.append(due.sentence(subject, self._counts[question.request, subject, question.is_done]))
        return due.verdict(question)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        __tracebackhide__ = True
        if error is None:
            self.close()
        else:
            self._end()
            if self._faults:
                error.add_note(repr(self))

    def __repr__(self) -> str:
        lines = [f"happened: {line}" for line in self.happened] + [f"pending: {line}" for line in self.pending]
        return "\n  ".join(["Faults", *(lines or ["none asked for"])])


class _Transactions:
    """The topics and the group of each transactional id. The request that ends a transaction names neither."""

    def __init__(self) -> None:
        self._topics = defaultdict[str, set[str]](set)
        self._groups: dict[str, str] = {}
        self._ended: set[str] = set()

    def complete(self, question: Question) -> Question:
        name = question.transactional_id
        if name is None:
            return question
        if question.request == "end_transaction":
            self._ended.add(name)
            return dataclasses.replace(question, topics=sorted(self._topics[name]), group=self._groups.get(name))
        # Forget a transaction only when the next one begins, because the client may repeat its end.
        if name in self._ended:
            self._ended.remove(name)
            self._topics.pop(name)
            self._groups.pop(name, None)
        self._topics[name].update(question.topics)
        if question.group is not None:
            self._groups[name] = question.group
        return question


class _RejectedFirstBatches:
    """Makes a temporary error last until an idempotent producer sends its first batch again.

    A partition accepts any sequence number from a producer that it does not know. If only the first batch failed, the
    second one, which is already on its way, would be stored, and the retry of the first would be out of order. A real
    cause of the error, such as a new leader, rejects both.
    """

    def __init__(self) -> None:
        self._errors: dict[tuple[object, ...], str] = {}

    def verdict(self, question: Question) -> Verdict | None:
        if question.is_done:
            return None
        errors = {}
        for batch in question.batches:
            if batch["sequence"] == 0:
                self._errors.pop(self._key(batch), None)
            elif error := self._errors.get(self._key(batch)):
                errors[batch["topic"]] = error
        return {"action": "fail", "error": min(errors.values()), "topics": list(errors)} if errors else None

    def note(self, question: Question, verdict: Verdict) -> None:
        if verdict.get("error") in TEMPORARY_ERRORS["produce"]:
            for batch in question.batches:
                if batch["sequence"] == 0 and batch["topic"] in verdict["topics"]:
                    self._errors[self._key(batch)] = verdict["error"]

    @staticmethod
    def _key(batch: dict[str, object]) -> tuple[object, ...]:
        return batch["topic"], batch["partition"], batch["producer_id"], batch["producer_epoch"]


def _check_request(request: str) -> None:
    if request not in TEMPORARY_ERRORS:
        raise MisuseError(f"`request` expects one of {', '.join(map(repr, TEMPORARY_ERRORS))}, got {request!r}")
