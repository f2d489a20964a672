"""One fault: the requests that it applies to, what the broker does, and the words for that."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from headwater._faults.link import Question, Verdict

Request = Literal["produce", "fetch", "commit", "end_transaction"]

_MOVED_PARTITION = ("NOT_LEADER_OR_FOLLOWER", "KAFKA_STORAGE_ERROR")
_MOVED_COORDINATOR = ("COORDINATOR_LOAD_IN_PROGRESS", "COORDINATOR_NOT_AVAILABLE", "NOT_COORDINATOR")
# The errors that Kafka can return for a request that has had no effect. The first one is the default.
TEMPORARY_ERRORS = {
    "produce": (*_MOVED_PARTITION, "NOT_ENOUGH_REPLICAS", "REQUEST_TIMED_OUT"),
    "fetch": _MOVED_PARTITION,
    "commit": (*_MOVED_COORDINATOR, "REQUEST_TIMED_OUT"),
    "end_transaction": (*_MOVED_COORDINATOR, "CONCURRENT_TRANSACTIONS"),
}
PERMANENT_ERRORS = {
    "produce": ("INVALID_RECORD", "MESSAGE_TOO_LARGE", "TOPIC_AUTHORIZATION_FAILED", "UNKNOWN_SERVER_ERROR"),
    "fetch": ("OFFSET_OUT_OF_RANGE", "TOPIC_AUTHORIZATION_FAILED", "UNKNOWN_SERVER_ERROR"),
    "commit": ("GROUP_AUTHORIZATION_FAILED", "OFFSET_METADATA_TOO_LARGE", "UNKNOWN_SERVER_ERROR"),
    "end_transaction": ("TRANSACTIONAL_ID_AUTHORIZATION_FAILED", "UNKNOWN_SERVER_ERROR"),
}

_NOUNS = {"produce": "write", "fetch": "read", "commit": "commit", "end_transaction": "end of a transaction"}
_ORDINALS = ("first", "second", "third", "fourth", "fifth", "sixth", "seventh", "eighth", "ninth")


@dataclass
class Fault:
    """A fault that was asked for. `action` is the name of its method in `Faults`."""

    action: str
    request: str
    topic: str | None = None
    group: str | None = None
    times: int = 1
    after: int = 0
    error: str | None = None
    milliseconds: int = 0
    # How many requests it has applied to, and how many of them it has hit.
    seen: int = 0
    caused: int = 0

    def applies_to(self, question: Question) -> bool:
        needs_success = self.action in ("lose_answer", "delay") or self.request == "fetch"
        return (
            question.request == self.request
            and question.is_done == needs_success
            and (self.topic is None or self.topic in question.topics)
            and (self.group is None or self.group == question.group)
            and (self.action != "rebalance" or question.member_id != "")
        )

    @property
    def is_due(self) -> bool:
        return self.seen > self.after and self.caused < self.times

    def verdict(self, question: Question) -> Verdict:
        match self.action:
            case "fail":
                topics = [self.topic] if self.topic else question.topics
                return {"action": "fail", "error": self.error, "topics": topics}
            case "delay":
                return {"action": "delay", "milliseconds": self.milliseconds}
            case "rebalance":
                return {"action": "rebalance"}
            case _:
                return {"action": "disconnect"}

    def sentence(self, subject: str | None, number: int) -> str:
        """Says what happened to the request with this number, for a topic or a group."""
        request = f"the {_ordinal(number)} {self._noun(subject)}"
        success = "was stored" if self.request in ("produce", "commit") else "succeeded"
        answer = "acknowledgement" if self.request == "produce" else "answer"
        match self.action:
            case "lose_answer":
                return f"{request} {success}, but its {answer} was lost"
            case "delay":
                return f"{request} {success}, but its {answer} took {self.milliseconds / 1000:g} s"
            case "fail":
                return f"{request} failed with {self.error}"
            case "rebalance":
                return f"{request} was rejected, because the group had rebalanced since the poll"
            case _:
                return f"{request} was lost, because its connection broke"

    def _noun(self, subject: str | None) -> str:
        noun = _NOUNS[self.request]
        if subject is None:
            return noun
        link = {"produce": "to", "fetch": "from", "commit": "of the group"}[self.request]
        return f"{noun} {link} `{subject}`"

    def __str__(self) -> str:
        """The call that has asked for it, and how far it has got."""
        arguments = [] if self.action == "rebalance" else [repr(self.request)]
        chosen = {"error": self.error, "topic": self.topic, "group": self.group, "after": self.after}
        arguments += [f"{name}={value!r}" for name, value in chosen.items() if value]
        return f"{self.action}({', '.join(arguments)}) happened {self.caused} of {self.times} times"


def subjects(question: Question) -> list[str | None]:
    """Returns the topics of a write or a read, the group of a commit, and None for the end of a transaction."""
    if question.request in ("produce", "fetch"):
        return list(question.topics)
    return [question.group if question.request == "commit" else None]


def _ordinal(number: int) -> str:
    if number <= len(_ORDINALS):
        return _ORDINALS[number - 1]
    endings = {} if number % 100 in (11, 12, 13) else {1: "st", 2: "nd", 3: "rd"}
    return f"{number}{endings.get(number % 10, 'th')}"
