"""Checks the exercises of 03-consumer-groups.ipynb."""

import headwater
from course import check


def exercise_1(prediction):
    check(
        "it is a list of four numbers",
        isinstance(prediction, list) and len(prediction) == 4,
        "one number for each member, in square brackets",
    )
    check(
        "they add up to six",
        all(type(n) is int for n in prediction) and sum(prediction) == 6,
        "each partition has one reader",
    )
    check("the shares are fair", max(prediction) - min(prediction) <= 1, "the shares differ by at most one partition")
    check("the largest comes first", prediction == sorted(prediction, reverse=True), "sort the list downwards")


def exercise_2(lag, february):
    waiting = lag("dashboards")
    check("it is a dictionary", isinstance(waiting, dict), "end the function with return waiting")
    check(
        "there is an entry for each partition",
        set(waiting) == set(range(6)),
        "loop over all that list_group_offsets gives",
    )
    check(
        "the entries are numbers",
        all(type(n) is int for n in waiting.values()),
        "how far is the bookmark from the end?",
    )
    check(
        "they add up to what is new",
        sum(waiting.values()) == len(february),
        "the end of each partition minus its bookmark's offset",
    )


def exercise_3(archived, admin, february, january):
    check("it is a number", isinstance(archived, int), "len(...) counts the records of a list")
    check("something was counted", archived > 0, "loop over consumer.until_idle()")
    check(
        "everything was counted, once",
        archived == len(january) + len(february),
        "until_idle() ends when all events are read; one poll only returns some",
    )
    check(
        "it was the group", "archive" in [listing.group for listing in admin.list_groups()], "give the consumer group="
    )


def exercise_4(midnight, admin, broker, lag):
    times = {("flights", number): midnight for number in range(6)}
    with headwater.Consumer(broker) as consumer:
        right = {partition: at.offset for partition, at in consumer.offsets_for_times(times).items()}
    now = {partition: bookmark.offset for partition, bookmark in admin.list_group_offsets("dashboards").items()}
    check(
        "the bookmarks moved",
        sum(lag("dashboards").values()) > 0,
        'call admin.alter_group_offsets("dashboards", {...})',
    )
    check("they are at the first event of the day", now == right, "the offset of each entry in `found`: entry.offset")
