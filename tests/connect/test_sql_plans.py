"""The work of SQL connectors follows their records, whatever the statistics of the database say about its tables."""

import json
import time

import headwater
import pytest
from headwater.connect import SqlSink, SqlSource
from headwater.connect._sql.postgres import Postgres
from headwater.connect._sql.sqlite import Sqlite
from support.pipelines import SqliteFile

ROWS = 3000
START_MS = int(time.time() * 1000)
# Logs the plan of each statement to the client, also inside a block of PL/pgSQL.
EXPLAIN = """load 'auto_explain'; set auto_explain.log_min_duration = 0; set auto_explain.log_level = notice;
    set auto_explain.log_nested_statements = on; set auto_explain.log_analyze = on;
    set auto_explain.log_format = json"""


def upsert(pipeline, sql):
    return SqlSink(url=sql.url, topic=pipeline.name, table="t", mode="upsert")


def send(pipeline, partition, numbers, *, deletes=False):
    with headwater.Producer(pipeline.target) as producer:
        for number in numbers:
            key = {"id": number, "part": 0}
            value = None if deletes else key | {"n": partition}
            timestamp = START_MS + partition
            producer.produce(pipeline.name, value, key=json.dumps(key), partition=partition, timestamp=timestamp)


def rows_read(node):
    """Returns how many rows the scans of a plan have returned or discarded."""
    own = (node["Actual Rows"] + node.get("Rows Removed by Filter", 0)) * node["Actual Loops"]
    return ("Scan" in node["Node Type"]) * own + sum(map(rows_read, node.get("Plans", [])))


def count_work(sql, monkeypatch):
    """Returns a list for the rows that PostgreSQL reads outside its catalog, or a 1 per ten instructions of SQLite."""
    work = []

    class Notices:
        def append(self, text):
            if "plan:" in text and '"Relation Name": "pg_' not in text:
                work.append(rows_read(json.loads(text.partition("plan:")[2])["Plan"]))

    kind = Sqlite if isinstance(sql, SqliteFile) else Postgres
    connect = kind.__init__

    def counting(self, *arguments):
        connect(self, *arguments)
        if kind is Sqlite:
            self.connection.set_progress_handler(lambda: work.append(1), 10)
        else:
            self.connection.notices = Notices()
            self.execute(EXPLAIN)

    monkeypatch.setattr(kind, "__init__", counting)
    return work


@pytest.mark.parametrize("deletes", [False, True])
def test_keys_are_found_by_index_in_tables_that_were_analyzed_while_small(pipeline, sql, monkeypatch, deletes):
    with headwater.Admin(pipeline.target) as admin:
        admin.create_topic(pipeline.name, partitions=2)
    sql("create table t (id int, part int, n int, primary key (id, part))")
    send(pipeline, 0, [0])
    pipeline.run(upsert(pipeline, sql))
    if isinstance(sql, SqliteFile):
        sql("analyze")
    else:
        sql("alter table t set (autovacuum_enabled = off); alter table headwater_keys set (autovacuum_enabled = off)")
        # With a page but no rows, the planner expects one row however much the table grows.
        sql("delete from t; delete from headwater_keys")
        sql("analyze")
    send(pipeline, 0, range(ROWS))
    pipeline.run(upsert(pipeline, sql))

    moved = range(0, ROWS, 100)
    send(pipeline, 1, moved, deletes=deletes)
    work = count_work(sql, monkeypatch)
    pipeline.run(upsert(pipeline, sql))
    assert sql("select count(*) from t where n = 0") == [(ROWS - len(moved),)]
    assert len(moved) < sum(work) < ROWS // 2


@pytest.mark.parametrize("rule", ["check (n >= 0)", "unique"])
def test_repeated_keys_and_deletions_add_no_requests(pipeline, pg, monkeypatch, rule):
    pg(f"create table t (id int primary key, found int, n int {rule})")
    requests = []
    execute = Postgres.execute
    monkeypatch.setattr(Postgres, "execute", lambda *arguments: requests.append(1) or execute(*arguments))
    rows = [{"id": n % 3, "found": n, "n": n} for n in range(2000)]
    pipeline.send(*(({"id": row["id"]}, row if row["n"] % 7 else None) for row in rows))
    pipeline.run(upsert(pipeline, pg))
    assert pg("select id, found from t order by id") == [(0, 1998), (1, 1999), (2, 1997)]
    assert len(requests) < 200


@pytest.mark.long
@pytest.mark.parametrize("analyzed", [0, 1, 50])
def test_a_source_reads_by_index_from_a_table_that_was_analyzed_while_small(pipeline, sql, monkeypatch, analyzed):
    def insert(start, end):
        numbers = f"with recursive s(n) as (select {start} union all select n + 1 from s where n + 1 < {end})"
        sql(f"{numbers} insert into t select n, n * 7919 % {ROWS} + n / 50 * {ROWS} from s")

    monkeypatch.setattr("headwater.connect._sql.source.BATCH_ROWS_MAX", ROWS // 30)
    options = "" if isinstance(sql, SqliteFile) else "with (autovacuum_enabled = off)"
    sql(f"create table t (id int primary key, version int) {options}; create index versions on t (version)")
    insert(0, max(analyzed, 1))
    sql(f"delete from t where id >= {analyzed}")
    sql("analyze")
    insert(analyzed, ROWS)
    work = count_work(sql, monkeypatch)
    # PostgreSQL does not log the plan of a cursor that a rollback closes.
    execute = Postgres.execute
    monkeypatch.setattr(
        Postgres, "execute", lambda self, text, *rest: execute(self, text.replace("rollback", "end"), *rest)
    )
    source = SqlSource(url=sql.url, table="t", increasing="version", topic=pipeline.name, audit=False)
    assert pipeline.run(source).records == ROWS
    assert ROWS < sum(work) < 8 * ROWS


def test_a_table_that_gets_every_change_gets_smaller_batches(pipeline, pg, monkeypatch):
    monkeypatch.setattr("headwater.connect._sql.sink._CHECKED_ROWS_MAX", 4)
    sizes = []
    write = SqlSink.write
    monkeypatch.setattr(SqlSink, "write", lambda self, rows, at: (sizes.append(len(rows)), write(self, rows, at)))
    pg("create table t (id int primary key, n int check (n >= 0))")
    pipeline.send(*(({"id": 1}, {"id": 1, "n": n}) for n in range(9)))
    pipeline.run(upsert(pipeline, pg))
    assert [size for size in sizes if size] == [4, 4, 1]
