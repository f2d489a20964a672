"""Members of consumer and share groups that only act when a test tells them to."""

from __future__ import annotations

import base64
import uuid

from support.waiting import until
from support.wire import Connection, Message, errors, values

ACCEPT = 1


def member_id() -> str:
    return base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")


class Member:
    """A member of a group of the type `kind`, on a server with one node."""

    def __init__(self, connection: Connection, kind: str, group: str, topic: str) -> None:
        self.connection = connection
        self.kind = kind
        self.topic = topic
        self.ids = {"group_id": group, "member_id": member_id()}
        self.epoch = self.interval_ms = 0
        self.assigned: list[Message] = []

    def request(self) -> Message:
        request = {**self.ids, "member_epoch": self.epoch, "subscribed_topic_names": [self.topic]}
        if self.kind == "consumer":
            request |= {"rebalance_timeout_ms": 600_000, "topic_partitions": self.assigned}
        return request

    def heartbeat(self) -> list[Message]:
        """Returns the assignment."""
        response = self.connection.call_until_ok(f"{self.kind.title()}GroupHeartbeat", 1, **self.request())
        self.epoch = response["member_epoch"]
        self.interval_ms = response["heartbeat_interval_ms"]
        if response["assignment"]:
            self.assigned = response["assignment"]["topic_partitions"]
        return self.assigned

    def join(self) -> Member:
        self.connection.call_until_ok("FindCoordinator", 3, key=self.ids["group_id"])
        until(self.heartbeat, "no assignment")
        self.heartbeat()
        return self

    def leave(self) -> None:
        self.epoch = -1
        self.heartbeat()

    def accept(self, offsets: list[int]) -> None:
        """Acquires the records of partition 0 for a share group, accepts some, and releases the others."""
        topic = {"topic_id": self.assigned[0]["topic_id"]}
        fetch = {"max_wait_ms": 500, "max_records": 500, "batch_size": 500, "topics": [topic | {"partitions": [{}]}]}
        until(lambda: values(self.connection.call("ShareFetch", 2, **self.ids, **fetch), "first_offset"), "no records")
        batches = [{"first_offset": at, "last_offset": at, "acknowledge_types": [ACCEPT]} for at in offsets]
        topics = [topic | {"partitions": [{"acknowledgement_batches": batches}]}]
        assert not errors(
            self.connection.call("ShareAcknowledge", 2, **self.ids, share_session_epoch=-1, topics=topics)
        )
