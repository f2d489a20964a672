"""Checks the exercises of 11-from-a-database-to-a-topic-and-back.ipynb."""

import headwater
import pandas as pd
from course import check
from headwater import connect


def exercise_1(history, url, broker, report):
    check("it is a sink", isinstance(history, connect.SqlSink), "connect.SqlSink(url=REPORT, ...)")
    check("it reads the board", history.topic == "board", 'topic="board"')
    check("it writes the history", (history.url, history.table) == (url, "history"), 'url=REPORT, table="history"')
    check("it replaces no row", history.mode == "append", 'mode="append"')
    history.dead_letters = "rejected-history"
    connect.Runner({"history": history}, broker).catch_up()
    return pd.read_sql("select * from history where id = 0", report)


def exercise_2(keys, airport, broker, cancelled, report, sink):
    check(
        "it is a list of texts", isinstance(keys, list) and all(isinstance(key, str) for key in keys), "one per flight"
    )
    wanted = {f'{{"id":{number}}}' for number in cancelled}
    check("they match the keys of the source", set(keys) == wanted, 'like {"id":7}, without spaces')
    with headwater.Producer(broker) as producer:
        producer.produce_many("board", [None] * len(keys), keys)
    connect.Runner({"copy": sink}, broker).catch_up()
    query = "select id, delay from board order by id"
    check("the tables are equal", list(report.execute(query)) == list(airport.execute(query)), "run the cells above")
