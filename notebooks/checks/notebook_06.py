"""Checks the exercises of 06-nothing-lost-nothing-twice.ipynb."""

import sqlite3
from collections import Counter

from course import check


def exercise_1(doubled, lost, acknowledged, in_the_log):
    check("both are whole numbers", isinstance(lost, int) and isinstance(doubled, int), "len(...) of something")
    check("lost is right", lost == len(set(acknowledged) - set(in_the_log)), "sets can be subtracted: set(a) - set(b)")
    check(
        "doubled is right",
        doubled == len([number for number, times in Counter(in_the_log).items() if times > 1]),
        "Counter(in_the_log) says how many times each number is there",
    )


def exercise_2(payments, faults):
    check(
        "it is a list of payments",
        isinstance(payments, list),
        "call send_with_a_lost_answer with the name of a new topic",
    )
    check(
        "an answer was lost",
        len(faults.happened) >= 2,
        "use send_with_a_lost_answer; a payment over a good network proves nothing",
    )
    check(
        "Ben is paid once", payments == ["pay 10 to Ada", "pay 20 to Ben"], "enable_idempotence=True, or leave it out"
    )


def exercise_3(store, where):
    class Order:
        def __init__(self, number):
            self.value = str(number).encode()
            self.offset = number

    database = sqlite3.connect(":memory:")
    database.executescript(
        "CREATE TABLE results (number); CREATE TABLE bookmark (next); INSERT INTO bookmark VALUES (0)"
    )
    store(database, [Order(number) for number in range(100)])
    bookmark = database.execute("SELECT next FROM bookmark").fetchone()[0]
    check(
        "the results are stored",
        len(list(database.execute("SELECT * FROM results"))) == 100,
        "leave the INSERT as it was",
    )
    check("the bookmark has moved", bookmark != 0, "batch[-1].offset is the offset of the last record of the batch")
    check("it names the next record", bookmark == 100, "the one after the last: plus one")
    check(
        "where() reads it",
        where(database) == 100,
        'database.execute("SELECT next FROM bookmark").fetchone() is a tuple',
    )


def exercise_4(safe, unsafe):
    check(
        "both are verdicts", isinstance(safe, dict) and isinstance(unsafe, dict), "verdict(...) of the column `number`"
    )
    check("safe is of by-batch", safe == {"lost": [], "doubled": []}, 'pd.read_parquet(place / "by-batch")["number"]')
    check(
        "unsafe is of appended",
        (unsafe["lost"], len(unsafe["doubled"])) == ([], 200),
        'the same with the folder "appended"',
    )
