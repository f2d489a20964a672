"""From PostgreSQL through a job into the SQL sink. The result must equal PostgreSQL's own `GROUP BY`."""

import random
import subprocess
import sys

import headwater
import polars as pl
import pytest
from headwater.connect import PostgresSource, SqlSink
from support import TESTS
from support.pipelines import Pipeline
from support.revenue_job import revenue_job
from support.server import QUICK_GROUPS
from support.waiting import until

# For each output: its columns, and the same in SQL.
OUTPUTS = {
    "totals": ("n, revenue", "count(*), coalesce(sum(price), 0)"),
    "ranges": (
        "low, high, round(mean, 6), sizes",
        "min(price), max(price), round(avg(items), 6), count(distinct items)",
    ),
}
COUNTRY = "nullif('c' || floor(random() ^ 4 * 40), 'c1')"
PRICE = "case when random() < 0.9 then random() * 100 end"


@pytest.fixture
def broker():
    quick = {"log.cleaner.backoff.ms": 100, "transaction.abort.timed.out.transaction.cleanup.interval.ms": 500}
    with headwater.Broker(config={**QUICK_GROUPS, **quick}) as broker:
        yield broker


class Shop:
    """A table of orders that changes at random, and the pipelines around the job."""

    def __init__(self, pipeline: Pipeline, pg, *, partitions: int, rows: int):
        self.pipeline = pipeline
        self.pg = pg
        self.topic = f"{pipeline.name}.public.orders"
        self.draw = random.Random(partitions)
        eager = {"segment.ms": 1, "min.cleanable.dirty.ratio": 0, "min.compaction.lag.ms": 0}
        self.source = PostgresSource(url=pg.url, tables=["orders"], partitions=partitions, topic_config=eager)
        pg("create table orders (id serial primary key, country text, price numeric(10, 2), items int, paid boolean)")
        self.insert(rows)
        pipeline.run(self.source)

    def execute(self, sql):
        self.pg(f"select setseed({self.draw.random()}); {sql}")

    def insert(self, count):
        values = f"{COUNTRY}, {PRICE}, random() * 9, random() < 0.8"
        self.execute(
            f"insert into orders (country, price, items, paid) select {values} from generate_series(1, {count})"
        )

    def change(self):
        self.insert(20)
        for change in (f"country = {COUNTRY}", f"price = {PRICE}", "items = null", "paid = not paid", "id = default"):
            self.execute(f"update orders set {change} where random() < 0.1")
        self.execute(
            "delete from orders where random() < 0.1 or country = (select max(country) from orders where paid)"
        )
        self.pipeline.run(self.source)

    def change_and_compact(self):
        """Returns when compaction has removed changes that no job has read yet."""

        def places():
            return set(
                pl.DataFrame(headwater.scan(self.topic, self.pipeline.target, value_format="bytes"))[
                    "partition", "offset"
                ].rows()
            )

        with headwater.Admin(self.pipeline.target) as admin:
            admin.alter_topic_config(self.topic, {"min.compaction.lag.ms": 86_400_000})
            old = places()
            self.change()
            new = places() - old
            # The last segment is never compacted.
            self.change()
            admin.alter_topic_config(self.topic, {"min.compaction.lag.ms": 0})
        until(lambda: new - places())

    def check(self):
        name = self.pipeline.name
        progress = revenue_job(self.pipeline.target, name).catch_up()
        assert progress.late == progress.skipped == 0
        for output, (columns, aggregates) in OUTPUTS.items():
            sink = SqlSink(url=self.pg.url, topic=f"{name}-{output}", table=output, mode="upsert", key=["country"])
            self.pipeline.run(sink, f"-{output}")
            query = f"select coalesce(country, 'unknown'), {aggregates} from orders where paid group by 1 order by 1"
            assert self.pg(f"select country, {columns} from {output} order by 1") == self.pg(query) != []


def test_changes_compaction_and_a_truncation(pipeline, pg):
    shop = Shop(pipeline, pg, partitions=1, rows=100)
    for _ in range(2):
        shop.change_and_compact()
        shop.check()
    pg("truncate orders")
    shop.change()
    shop.check()


@pytest.mark.slow
def test_kills_with_several_partitions(broker, pipeline, pg):
    shop = Shop(pipeline, pg, partitions=3, rows=1000)
    shop.check()
    command = [sys.executable, "-m", "support.revenue_job", broker.bootstrap_servers, pipeline.name]
    with headwater.Admin(broker) as admin:

        def written():
            return sum(admin.list_offsets([(f"{pipeline.name}-changelog", at) for at in range(3)]).values())

        for _ in range(2):
            shop.change_and_compact()
            # The kill follows a write to the changelog, and so is usually inside a transaction.
            limit = written() + shop.draw.randrange(200, 600)
            with subprocess.Popen(command, cwd=TESTS) as instance:
                try:
                    until(lambda limit=limit: written() > limit or instance.poll() is not None)
                    assert instance.poll() is None
                finally:
                    instance.kill()
    shop.change()
    shop.check()
