"""The faults that the marker tries, and how it finds their topics and groups again in each run.

It only tries faults that clients recover from at once. These are deliberately absent:

- Faults of reads. They only show that a loop stops at its first empty poll, as those of many tests do.
- A broken connection during a commit of offsets, or during a write in a transaction. librdkafka 2.16 can then hang
  in `commit` or `send_offsets_to_transaction`, which no program can prevent.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace

from headwater import Broker, Cluster
from headwater._faults.fault import TEMPORARY_ERRORS, Fault, subjects
from headwater._faults.faults import Faults
from headwater._faults.link import Question, Verdict

_DELAY_MS = 1500

_IN_DOUBT = "A timeout does not mean that the request has failed."
# What usually prevents a problem, for each fault that is tried. The likeliest to find a mistake come first.
ADVICE = {
    ("lose_answer", "produce"): (
        "The producer cannot know that the records were stored, so it sends them again. Set "
        "`enable.idempotence=true`, which confluent-kafka and aiokafka leave off, and leave the retries to the "
        "producer. If these records are only the input of the test, write and flush them in a fixture: faults begin "
        "with the test function."
    ),
    ("rebalance", "commit"): (
        "The consumer loses its partitions, and the records since its last commit are delivered again. Catch the error "
        "of the commit and keep polling. Commit only what is finished, and make it harmless to process a record twice: "
        "skip the ids or offsets that you have seen, or abort the transaction and go back to the committed offsets."
    ),
    ("fail", "produce"): (
        "The error is temporary. Use `acks=all` and `enable.idempotence=true`, so that the producer retries and keeps "
        "the order. Flush it and check the result of each write, before you commit offsets or exit."
    ),
    ("fail", "commit"): (
        "The error is temporary, but not every client retries an asynchronous commit. Commit synchronously before "
        "the consumer closes, and make it harmless to process a record twice."
    ),
    ("lose_answer", "end_transaction"): (
        "The transaction has ended. After a retriable error, repeat the same call, and not the whole transaction."
    ),
    ("delay", "produce"): (
        f"{_IN_DOUBT} Do not send the records again yourself, because even an idempotent producer stores them twice. "
        "Wait for the result of the first write."
    ),
    ("delay", "end_transaction"): f"{_IN_DOUBT} Repeat the same call, and not the whole transaction.",
}
ACTIONS = sorted({action for action, _ in ADVICE})
# These also hit a request in the middle, when the program has already stored or committed something.
_TRIED_TWICE = [("lose_answer", "produce"), ("rebalance", "commit")]


class _SafeFault(Fault):
    def applies_to(self, question: Question) -> bool:
        if (self.action, self.request) == ("lose_answer", "produce") and question.transactional_id is not None:
            return False
        return super().applies_to(question)


@dataclass(frozen=True)
class Trial:
    """One run of a test, with a fault in the request with this `number` for one topic or group.

    Tests often use random names. So besides its `name` in the run without faults, the topic or group has a `position`
    among those with such requests. `other_names` are the names of the others.
    """

    action: str
    request: str
    number: int
    name: str | None
    position: int | None
    other_names: Collection[str | None] = ()

    @classmethod
    def parse(cls, text: str) -> Trial:
        """The inverse of `text`. Raises `ValueError`."""
        action, request, number, subject = text.split(":", 3)
        if (action, request) not in ADVICE or int(number) < 1:
            raise ValueError(text)
        if subject.startswith("@"):
            return cls(action, request, int(number), None, int(subject[1:]))
        return cls(action, request, int(number), subject, None)

    def text(self, name: str | None) -> str:
        """Returns the value of `--headwater-fault`, for a run in which the topic or group had this name."""
        subject = name if name is not None and name == self.name else f"@{self.position}"
        return f"{self.action}:{self.request}:{self.number}:{subject}"

    def is_for(self, name: str | None, position: int) -> bool:
        return name == self.name or (position == self.position and name not in self.other_names)

    def fault(self, name: str | None) -> Fault:
        error = TEMPORARY_ERRORS[self.request][0] if self.action == "fail" else None
        fault = _SafeFault(self.action, self.request, after=self.number - 1, error=error, milliseconds=_DELAY_MS)
        return replace(fault, group=name) if self.request == "commit" else replace(fault, topic=name)

    def __str__(self) -> str:
        return self.fault(self.name).sentence(self.name, self.number)


class TrialFaults(Faults):
    """Notes what the clients do in one run, and causes the fault of `trial` once its topic or group appears.

    Attributes:
        name: the name of that topic or group in this run.
        unread_topics: the topics of a commit that a rebalance has rejected, until a client reads one of them again.
    """

    def __init__(self, cluster: Broker | Cluster, trial: Trial | None) -> None:
        self.name: str | None = None
        self.unread_topics: set[str] = set()
        self._trial = trial
        # By request and name, each possible fault. These never happen, and only count the requests they apply to.
        self._possible: dict[str, dict[str | None, list[Fault]]] = {}
        super().__init__(cluster)

    def _choose(self, question: Question) -> Verdict:
        by_name = self._possible.setdefault(question.request, {})
        for name in subjects(question):
            if name not in by_name:
                by_name[name] = [
                    _SafeFault(action, request) for action, request in ADVICE if request == question.request
                ]
                self._ask_for_trial(question.request, name, position=len(by_name))
            for fault in by_name[name]:
                if fault.applies_to(question):
                    fault.seen += 1
        verdict = super()._choose(question)
        if verdict["action"] == "rebalance":
            self.unread_topics = set(question.topics)
        elif question.request == "fetch" and self.unread_topics.intersection(question.topics):
            self.unread_topics.clear()
        return verdict

    def _ask_for_trial(self, request: str, name: str | None, position: int) -> None:
        trial = self._trial
        if trial and not self._faults and trial.request == request and trial.is_for(name, position):
            self.name = name
            self._add(trial.fault(name))

    def trials(self) -> list[Trial]:
        """Returns a trial for each fault that applies to the requests of this run."""
        trials = []
        for request, by_name in self._possible.items():
            for position, (name, faults) in enumerate(by_name.items(), 1):
                for fault in faults:
                    numbers = {1, fault.seen // 2 + 1} if (fault.action, request) in _TRIED_TWICE else {1}
                    trials += [
                        Trial(fault.action, request, number, name, position, set(by_name) - {name})
                        for number in numbers
                        if number <= fault.seen
                    ]
        order = list(ADVICE)
        return sorted(trials, key=lambda trial: (trial.number > 1, order.index((trial.action, trial.request))))
