"""The error that has stopped an export, as its table keeps it for `status`."""

from __future__ import annotations

from typing import NamedTuple

from headwater.lake._state.document import Document, to_text


class Failure(NamedTuple):
    topic: str
    message: str
    time_ms: int

    def to_text(self) -> str:
        return to_text({"topic": self.topic, "message": self.message, "time_ms": self.time_ms})

    @staticmethod
    def from_text(text: str) -> Failure:
        stored = Document.parse(text, "error")
        return Failure(stored.value("topic", str), stored.value("message", str), stored.value("time_ms", int))
