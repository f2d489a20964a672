"""Two tables of PostgreSQL, their join, and its copies in a lake and a database, compared with PostgreSQL."""

import random
import subprocess
import sys

import headwater
import polars as pl
import pytest
from headwater import lake
from headwater.connect import PostgresSource, SqlSink
from support import TESTS
from support.lakes import FORMATS, Lake
from support.sales_job import sales_job
from support.server import QUICK_GROUPS
from support.waiting import until

# Large enough for PostgreSQL to leave it out of updates.
LARGE_TEXT = "(select string_agg(md5(random()::text || g || part), '') from generate_series(1, 200) part)"
CUSTOMER = "nullif(floor(random() * 40), 0)"
JOINED = "from orders o left join customers c on c.id = o.customer"


@pytest.fixture
def broker():
    quick = {"log.cleaner.backoff.ms": 100, "transaction.abort.timed.out.transaction.cleanup.interval.ms": 500}
    with headwater.Broker(config={**QUICK_GROUPS, **quick}) as broker:
        yield broker


class Shop:
    def __init__(self, pipeline, pg, folder, *, partitions, format):
        self.pipeline = pipeline
        self.pg = pg
        self.draw = random.Random(partitions)
        name = pipeline.name
        address = pipeline.target.bootstrap_servers
        self.customers = Lake(address, f"{name}.public.customers", str(folder / "customers"), format)
        self.sales = Lake(address, f"{name}-sales", str(folder / "sales"), format)
        self.source = PostgresSource(url=pg.url, tables=["orders", "customers"], partitions=partitions)
        pg("create table customers (id serial primary key, n int, country text, notes text)")
        pg("create table orders (n serial primary key, customer int, price numeric(10, 2))")
        self.change()

    def execute(self, sql):
        self.pg(f"select setseed({self.draw.random()}); {sql}")

    def change(self):
        country = "'c' || floor(random() * 5)"
        self.execute(
            f"insert into customers (n, country, notes) select g, {country}, {LARGE_TEXT} from generate_series(1, 12) g"
        )
        self.execute(
            f"insert into orders (customer, price) select {CUSTOMER}, random() * 99 from generate_series(1, 80)"
        )
        for change in (f"customer = {CUSTOMER}", "price = random() * 99", "n = default"):
            self.execute(f"update orders set {change} where random() < 0.15")
        self.execute(f"update customers set country = {country} where random() < 0.4")
        self.execute("delete from orders where random() < 0.1; delete from customers where random() < 0.1")
        self.pipeline.run(self.source)

    def compact(self):
        """Compacts the orders. Compaction would remove the only records that have the large values of customers."""
        topic = f"{self.pipeline.name}.public.orders"
        before = headwater.scan(topic, self.pipeline.target).count()
        with headwater.Admin(self.pipeline.target) as admin:
            admin.alter_topic_config(
                topic, {"segment.ms": 1, "min.cleanable.dirty.ratio": 0, "min.compaction.lag.ms": 0}
            )
        self.execute("update orders set price = 1 where n in (select n from orders limit 20)")
        self.pipeline.run(self.source)
        until(lambda: headwater.scan(topic, self.pipeline.target).count() < before)

    def check(self):
        name = self.pipeline.name
        pg = self.pg
        sales_job(self.pipeline.target, name).catch_up()
        for table, columns, query in [
            (self.customers, ["id", "country", "notes"], "select id, country, notes from customers"),
            (self.sales, ["n", "price", "country"], f"select o.n, price, country {JOINED}"),
        ]:
            headwater.export(table.topic, table.target, table.to, format=table.format, current_state=True)
            for rows in (pl.DataFrame(table.read()), table.polars().collect()):
                assert sorted(rows[columns].rows()) == sorted(pg(query))
        self.pipeline.run(
            SqlSink(url=pg.url, topic=f"{name}-revenue", table="revenue", mode="upsert", key=["country"]), "-sink"
        )
        expected = pg(f"select country, sum(price) {JOINED} where country is not null group by 1 order by 1")
        assert pg("select country, total from revenue order by 1") == expected != []


def test_changes_compaction_and_truncations(pipeline, pg, tmp_path):
    shop = Shop(pipeline, pg, tmp_path, partitions=1, format="parquet")
    shop.check()
    shop.change()
    shop.compact()
    shop.check()
    pg("truncate customers restart identity")
    shop.change()
    shop.check()


@pytest.mark.slow
@pytest.mark.parametrize("format", FORMATS)
def test_kills_with_several_partitions(broker, pipeline, pg, tmp_path, format):
    shop = Shop(pipeline, pg, tmp_path, partitions=3, format=format)
    shop.check()
    address = broker.bootstrap_servers
    sales = shop.sales
    job = [sys.executable, "-m", "support.sales_job", address, pipeline.name]
    export = [sys.executable, "-m", "headwater", "export", sales.topic, "--to", sales.to, "-b", address, "--quiet"]
    export += ["--follow", "--commit-interval", "10ms", "--commit-records", "10"]

    def exported():
        return sum(lake.describe_table(sales.to).end_offsets.values())

    for _ in range(2):
        shop.change()
        limit = exported() + shop.draw.randrange(20, 60)
        with subprocess.Popen(job, cwd=TESTS) as instance, subprocess.Popen(export) as exporter:
            try:
                # A busy machine needs long for all batches, so each step has its own timeout.
                while (before := exported()) <= limit:
                    until(lambda before=before: exported() > before)
            finally:
                instance.kill()
                exporter.kill()
        assert sales.read()["n"].to_pylist() == sorted(set(sales.column())), "every commit has one row for each key"
    shop.check()
