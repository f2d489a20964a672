"""Checks the exercises of 12-a-queue-of-work.ipynb."""

from contextlib import suppress
from unittest.mock import Mock

import headwater
from course import check


def exercise_1(consumer_lag, share_lag, admin, join, new_queue, tasks):
    name = new_queue(tasks[:10])
    with join(name) as ann, join(name) as bob:
        # The record stays locked only while something refers to it.
        _held = ann.poll()
        for _ in range(6):
            bob.accept(bob.poll())
        [row] = admin.lag(name)
    check("the lag of the share group", share_lag == row.lag, "count the locked task and those that still wait")
    check("the lag of a consumer group", consumer_lag == row.end - row.committed, "it cannot commit past offset 0")


def exercise_2(request_id, join, new_queue):
    with join(new_queue(["UA 856", "UA 856"])) as queue:
        [first] = queue.poll()
        [other] = queue.poll()
        queue.release(first)
        [again] = queue.poll()
    check(
        "two records have different ids", request_id(first) != request_id(other), "what identifies a record in a log?"
    )
    check("a second delivery has the same id", request_id(first) == request_id(again), "leave out the delivery count")
    elsewhere = headwater.Record(first.topic, 1, first.offset, first.timestamp, value=first.value)
    check("it works with more partitions", request_id(first) != request_id(elsewhere), "each partition has an offset 0")


def exercise_3(handle, join, new_queue, tasks):
    def outcome(error):
        send = Mock(side_effect=error)
        with join(new_queue(tasks[:1])) as queue:
            [record] = queue.poll()
            watched = Mock(wraps=queue)
            with suppress(ConnectionError, ValueError):
                handle(watched, record, send)
        return send.called and [method for method, *_ in watched.method_calls if method != "holds"]

    check("a sent message is finished", outcome(None) == ["accept"], "call send, and then accept the record")
    check("a busy service gets another attempt", outcome(ConnectionError) == ["release"], "catch it, and only release")
    check("an invalid task is not repeated", outcome(ValueError) == ["reject"], "catch it, and only reject")
