"""Checks the exercises of 02-plain-python.ipynb."""

import json
from collections import defaultdict

import headwater
from course import check


def exercise_1(mean_delay, departures):
    delays = defaultdict(list)
    for departure in departures:
        if departure["dep_delay"] is not None:
            delays[departure["carrier"]].append(departure["dep_delay"])
    check("it is a dictionary", isinstance(mean_delay, dict), "mean_delay[carrier] = mean, for each carrier")
    check(
        "there is an entry for each airline",
        set(mean_delay) == set(delays),
        "message.key is the carrier; collect its delays",
    )
    check(
        "the means are right",
        all(abs(mean_delay[carrier] - sum(of) / len(of)) < 1e-9 for carrier, of in delays.items()),
        'sum of message.value["dep_delay"] by its number, without those that are None (but with those that are 0)',
    )


def exercise_2(from_json, to_json, event):
    try:
        data = to_json(event)
    except TypeError:
        data = None
    check("to_json gives bytes", isinstance(data, bytes), 'replace the datetime by text first: {**value, "time": ...}')
    check("they are JSON of an object", isinstance(json.loads(data), dict), "json.dumps of the whole dictionary")
    check("from_json is the way back", from_json(data) == event, "json.loads, then datetime.fromisoformat for the time")


def exercise_3(broker, departures, read):
    there = sum(headwater.Admin(broker).list_offsets([("late", number) for number in range(3)]).values())
    check("something is in the topic", there > 0, 'producer.send("late", key=..., value=...) for those that were late')
    late = read("late", there)
    check("each is late", all((m.value["dep_delay"] or 0) > 60 for m in late), "more than 60 minutes; None is not late")
    check(
        "the key is the carrier", all(m.key == m.value["carrier"] for m in late), "send the key along: key=message.key"
    )
    source = {json.dumps(d) for d in departures if (d["dep_delay"] or 0) > 60}
    check("each that was late is there", {json.dumps(m.value) for m in late} == source, "go through all `messages`")
