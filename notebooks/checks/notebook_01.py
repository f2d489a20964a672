"""Checks the exercises of 01-first-events.ipynb."""

from pathlib import Path

from course import check


def exercise_1(partition_of, events):
    check("it is a dictionary", isinstance(partition_of, dict), "partition_of[carrier] = partition, for each carrier")
    check(
        "every airline is in the dictionary", set(partition_of) == set(events["key"]), "loop over all keys of `events`"
    )
    check(
        "every entry is the number of a partition",
        all(number in (0, 1, 2) for number in partition_of.values()),
        "pick the rows of this carrier, then look at their column `partition`",
    )
    check(
        "every event is where the dictionary says",
        all(partition_of[key] == partition for key, partition in zip(events["key"], events["partition"], strict=True)),
        "all rows of a carrier have the same partition; take it from any of them",
    )


def exercise_2(found):
    check(
        "`found` is a list with one record",
        isinstance(found, list) and len(found) == 1,
        "poll(max_records=1, timeout=10)",
    )
    check("it is from partition 1", found[0].partition == 1, "assign partition 1 alone")
    check("it is at offset 100", found[0].offset == 100, "seek to offset 100 before you poll")


def exercise_3(bytes_per_event, broker, events):
    sizes = [file.stat().st_size for file in Path(broker.data).glob("flights-*/*.log")]
    check("it is a number", isinstance(bytes_per_event, int | float), "replace the three dots with a calculation")
    check(
        "all three partitions count",
        bytes_per_event > max(sizes) / len(events),
        'the pattern "flights-*/*.log" finds the files of all partitions; file.stat().st_size is the size of one',
    )
    check(
        "it is the right number",
        abs(bytes_per_event - sum(sizes) / len(events)) < 0.01,
        "sum of sizes / number of events",
    )


def exercise_4(readings_left, first_offset):
    check(
        "it is a whole number",
        isinstance(readings_left, int),
        "list_offsets gives a dictionary; take the number out of it",
    )
    check("it is less than was written", readings_left < 8000, "some readings were deleted: subtract the first offset")
    check(
        "it is the right number",
        readings_left == 8000 - first_offset(),
        "latest is the offset of the next event, so latest - earliest is the number of events; do not add or take 1",
    )


def exercise_5(topic_config, admin, broker):
    check("the settings are a dictionary", isinstance(topic_config, dict), "see where `keeps-a-week` was made")
    check("the topic is there", "history" in broker.topics, "run the exercise's cell")
    retention = admin.describe_topic_config("history")["retention.ms"]
    check(
        "it keeps events whatever their age, on any broker",
        retention.value == "-1" and retention.source == "DYNAMIC_TOPIC_CONFIG",
        'the setting is called retention.ms; admin.alter_topic_config("history", {...}) corrects a wrong one',
    )
