"""Checks the exercises of 11-from-a-database-to-a-topic-and-back.ipynb."""

import sqlite3
from contextlib import closing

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
    connect.Runner({"history": history}, broker).catch_up(progress=False)
    return pd.read_sql("select * from history where id = 0", report)


def exercise_2(keys, airport, broker, cancelled, report, sink):
    check("it is a list", isinstance(keys, list), "loop over `cancelled`")
    check("it has one key for each flight", len(keys) == len(cancelled), "loop over `cancelled`")
    has_all = all({"id": number} in keys for number in cancelled)
    check("they match the keys of the source", has_all, 'dictionaries like {"id": 7}')
    with headwater.Producer(broker) as producer:
        producer.produce_many("board", [None] * len(keys), keys)
    connect.Runner({"copy": sink}, broker).catch_up(progress=False)
    query = "select id, delay from board order by id"
    check("the tables are equal", list(report.execute(query)) == list(airport.execute(query)), "run the cells above")


def exercise_3(statement):
    check("it is text", isinstance(statement, str), '"update handlers set ... where ..."')
    with closing(sqlite3.connect(":memory:")) as copy:
        copy.execute("create table handlers (code text primary key, company text, version integer)")
        copy.execute("insert into handlers values ('EWR', 'Apron', 1), ('JFK', 'Apron', 1), ('LGA', 'Ramp', 1)")
        problem = None
        try:
            copy.execute(statement)
        except sqlite3.Error as error:
            problem = error
        check("SQLite runs it", problem is None, f"it says: {problem}")
        companies = dict(copy.execute("select code, company from handlers"))
        noticed = [code for (code,) in copy.execute("select code from handlers where version > 1")]
    check("JFK has the new company", companies.get("JFK") == "Ramp", "set `company` where the `code` is JFK")
    check("the others are as before", companies == {"EWR": "Apron", "JFK": "Ramp", "LGA": "Ramp"}, "add a `where`")
    check("the source finds the change", "JFK" in noticed, "it only asks for rows with a higher `version`")
