"""Jobs between a source and a sink, with the defaults of all three."""

from decimal import Decimal

import headwater
import polars as pl
import pytest
from headwater import streams
from headwater.connect import PipelineError, PostgresSource, SqlSink, SqlSource
from support.pipelines import SqliteFile

ORDER = "id long, shop string, price decimal(10,2), created timestamp"


@pytest.mark.long
def test_upserts_keep_every_window(broker, pipeline, sql):
    job = streams.Job(pipeline.name, broker)
    topic = f"{pipeline.name}-daily"
    days = job.stream(pipeline.name, "t long", key="shop", time="t").window("1d", grace="30d", emit="updates")
    days.agg(n=streams.count()).select("shop", "n", day="window_start").to(topic)
    for _ in range(2):
        pipeline.send(*(("a", {"t": day * 86_400_000}) for day in range(20)))
        job.catch_up()
    pipeline.run(SqlSink(url=sql.url, topic=topic, table="daily", mode="upsert"))
    assert sql("select count(distinct day), sum(n) from daily") == [(20, 40)]


@pytest.mark.parametrize(("kind", "key"), [("timestamptz", None), ("timestamp", "id")])
def test_windows_over_changes(broker, pipeline, pg, *, kind, key):
    pg(f"create table orders (id int primary key, shop text, price numeric(10,2), created {kind} not null)")
    pg("insert into orders values (1, 'a', 1.5, '2024-05-01 09:00Z'), (2, 'a', 2, '2024-05-01 09:10Z')")
    source = PostgresSource(url=pg.url, tables=["orders"])
    topic = f"{pipeline.name}.public.orders"
    pipeline.run(source)
    pg("update orders set price = 3 where id = 2; delete from orders where id = 1; truncate orders")
    pg("insert into orders values (3, 'a', 4, '2024-05-01 09:20Z')")
    pipeline.run(source)

    job = streams.Job(pipeline.name, broker)
    orders = job.stream(topic, ORDER, key=key, time="created", envelope="debezium", changes="inserts")
    hourly = orders.key_by("shop").window("1h", grace="0s").agg(n=streams.count(), total=streams.sum("price"))
    progress = job.catch_up()
    assert (progress.records, progress.skipped, progress.late) == (7, 4, 0)
    assert hourly.state().select("shop", "n", "total").rows() == [("a", 3, Decimal("7.5"))]

    job = streams.Job(f"{pipeline.name}-all", broker)
    changes = job.stream(topic, f"{ORDER}, __op string", key=key, time="created", envelope="debezium", changes="all")
    hourly = changes.key_by("__op").window("1h", grace="0s").agg(n=streams.count())
    assert job.catch_up().late == 0
    assert dict(hourly.state()["__op", "n"].rows()) == {"r": 2, "u": 1, "d": 1, "c": 1} | ({} if key else {"t": 1})


def test_a_job_reads_the_bytes_and_booleans_of_a_polled_table(broker, pipeline, sql):
    data = bytes(range(100))
    kind, value = ("blob", f"x'{data.hex()}'") if isinstance(sql, SqliteFile) else ("bytea", rf"'\x{data.hex()}'")
    sql(f"create table t (id int primary key, ok boolean, data {kind}); insert into t values (1, true, {value})")
    pipeline.run(SqlSource(url=sql.url, table="t", increasing="id", topic=pipeline.name))
    job = streams.Job(pipeline.name, broker)
    rows = job.stream(pipeline.name, "ok boolean, data binary", key="id")
    # A nested field with the name of a text column is no reason to decode that column.
    rows = rows.with_columns(text=pl.lit("abcd"), nested=pl.struct(text="data"))
    rows.filter(pl.col("ok") & (pl.col("data") == data)).to(f"{pipeline.name}-out")
    assert job.catch_up().written == 1
    pipeline.run(SqlSink(url=sql.url, topic=f"{pipeline.name}-out", table="result"), "-sink")
    ((stored, text),) = sql("select data, text from result")
    assert (bytes(stored), text) == (data, "abcd")


def test_a_table_equals_that_of_the_database(broker, pipeline, pg):
    pg("create table shops (id int primary key, n int, about text); alter table shops alter about set storage external")
    source = PostgresSource(url=pg.url, tables=["shops"])
    out = f"{pipeline.name}-out"
    job = streams.Job(pipeline.name, broker)
    shops = job.table(f"{pipeline.name}.public.shops", "id long, n long, about string", key="id", envelope="debezium")
    job.stream(pipeline.name, "id long, step long").join_table(shops).to(out)
    changes = [
        "insert into shops select n, 0, repeat(n::text, 9000) from generate_series(1, 3) n",
        "update shops set n = 1; delete from shops where id = 2",
        "update shops set n = 2; truncate shops; insert into shops values (2, null, null)",
    ]
    try:
        for step, change in enumerate(changes):
            pg(change)
            pipeline.run(source)
            pipeline.send(*((None, {"id": n, "step": step}) for n in (1, 2, 3)))
            job.start().catch_up()
            joined = pl.DataFrame(headwater.scan(out, broker, value_format="json")).filter(step=step)
            assert joined["id", "n", "about"].rows() == shops.state().rows() == pg("select * from shops order by id")
    finally:
        job.stop()


def test_a_null_group_key_stops_an_upsert_with_advice(broker, pipeline, tmp_path):
    job = streams.Job(pipeline.name, broker)
    topic = f"{pipeline.name}-counts"
    lite = SqliteFile(tmp_path / "lite")
    job.stream(pipeline.name, "shop string").key_by("shop").agg(n=streams.count()).to(topic)
    pipeline.send((None, {"shop": None}), (None, {"shop": "a"}))
    job.catch_up()
    sink = SqlSink(url=lite.url, topic=topic, table="t", mode="upsert", key=["shop"])
    with pytest.raises(PipelineError, match=r"(?s)`shop` is missing or null.*dead_letters.*fill_null"):
        pipeline.run(sink)
    sink.dead_letters = pipeline.dead
    assert pipeline.run(sink).dead_letters == 1
    assert lite("select shop, n from t") == [("a", 1)]
