"""The queries of examples/nexmark.py give DuckDB's results."""

from __future__ import annotations

import runpy
import subprocess
import sys
from pathlib import Path
from typing import Any

import duckdb
import headwater
import polars as pl
import pytest
from support.server import QUICK_GROUPS, server_with_quick_aborts
from support.stream_jobs import assert_same_rows, create, read, read_current, send
from support.waiting import until

pytestmark = pytest.mark.filterwarnings("ignore::RuntimeWarning")
EXAMPLE = Path(__file__).parents[2] / "examples" / "nexmark.py"
NEXMARK = runpy.run_path(str(EXAMPLE))


def by_price(name: str, aggregate: str) -> str:
    ranges = {"": "true", "low_": "price < 1e4", "mid_": "price >= 1e4 and price < 1e6", "high_": "price >= 1e6"}
    return ", ".join(f"{aggregate} filter ({test}) as {prefix}{name}" for prefix, test in ranges.items())


BID = "auction, bidder, price, channel, url, extra, time"
WINDOW = "time_bucket(interval 10 seconds, time) as window_start"
COUNTS = by_price("bids", "count(*)")
DISTINCT = f"{by_price('bidders', 'count(distinct bidder)')}, {by_price('auctions', 'count(distinct auction)')}"
WINNERS = """(select id, seller, category, expires, price, b.time as time_bid from auction a join bid b
    on id = b.auction and b.time between a.time and expires
    qualify row_number() over (partition by id order by price desc, b.time) = 1)"""
# Each record of these topics is a result.
APPENDED = {
    "q0": f"select {BID} from bid",
    "q1": "select auction, bidder, price * 0.908::double as price, time from bid",
    "q2": "select auction, price from bid where auction % 123 = 0",
    "q3": """select name, city, state, a.id from auction a join person p on seller = p.id
        where category = 10 and state in ('OR', 'ID', 'CA')""",
    "q10": f"select {BID}, time::date as day, strftime(time, '%H:%M') as minute from bid",
    "q13": f"select {BID}, l.label from bid join label l on auction % 10000 = id::bigint",
    "q14": """select auction, time, price * 0.908::double as price, len(extra) - len(replace(extra, 'c', '')) letters,
        case when hour(time) between 8 and 18 then 'day' when hour(time) in (7, 19) then 'other' else 'night' end period
        from bid where price * 0.908 > 1e6 and price * 0.908 < 5e7""",
    "q20": """select b.auction, bidder, price, b.time, seller, expires from bid b join auction a on b.auction = id
        where category = 10""",
    "q21": f"""select {BID},
        coalesce((list_position(['apple', 'google', 'facebook', 'baidu'], lower(channel)) - 1)::text,
        split_part(url, '&channel_id=', 2)) as id from bid where id != ''""",
    "q22": f"select {BID}, url.split('/')[4] dir1, url.split('/')[5] dir2, url.split('/')[6] dir3 from bid",
}
# These also have a different key for each result.
FINAL = {
    "q5": """select * from (select auction, time_bucket(interval 2 seconds, time) - to_seconds(back) as window_start,
        count(*) bids from bid, range(0, 10, 2) r(back) group by all)
        qualify bids = max(bids) over (partition by window_start)""",
    "q7": f"select {BID}, {WINDOW} from bid qualify price = max(price) over (partition by window_start)",
    "q8": f"""from (select id, name, {WINDOW} from person)
        natural join (select distinct seller as id, {WINDOW} from auction)""",
    "q11": """select bidder, count(*) bids, min(time) window_start, max(time) + interval 10 seconds as window_end from (
        select *, count(*) filter (pause > interval 10 seconds) over (partition by bidder order by time) as visit from (
        select *, time - lag(time) over (partition by bidder order by time) as pause from bid))
        group by bidder, visit""",
    "q12": "select bidder, time_bucket(interval 10 seconds, sent) window_start, count(*) bids from bid group by all",
}
UPDATED = {
    "q4": f"select category, avg(price) price from {WINNERS} group by all",
    "q6": f"""select seller, avg(price) price from (from {WINNERS}
        qualify row_number() over (partition by seller order by expires desc, id desc) <= 10) group by all""",
    "q9": f"from {WINNERS}",
    "q15": f"select time::date as day, {COUNTS}, {DISTINCT} from bid group by all",
    "q16": f"""select channel, time::date as day, max(strftime(time, '%H:%M')) as minute, {COUNTS}, {DISTINCT}
        from bid group by all""",
    "q17": f"""select auction, time::date as day, {COUNTS}, min(price) lowest, max(price) highest, avg(price) mean,
        sum(price)::bigint total from bid group by all""",
    "q18": f"""select {BID} from bid
        qualify row_number() over (partition by bidder, auction order by time desc, part, number) = 1""",
    "q19": f"""select {BID}, row_number() over (partition by auction order by price desc, time, part, number) as rank
        from bid qualify rank <= 10""",
}


def prepare(target: Any, events: int) -> dict[str, pl.DataFrame]:
    """Creates the topics, sends the table, and returns all rows with their partitions and timestamps."""
    data = NEXMARK["generate"](events)
    create(target, **dict.fromkeys(data, 2))
    send(target, "label", data["label"], key="id")
    more = {"part": pl.col("number") % 2, "sent": pl.col("time").cum_max() + pl.duration(seconds=3)}
    return data | {topic: data[topic].with_row_index("number").with_columns(**more) for topic in NEXMARK["SCHEMAS"]}


def send_where(target: Any, data: dict[str, pl.DataFrame], condition: pl.Expr) -> None:
    for topic in NEXMARK["SCHEMAS"]:
        send(target, topic, data[topic].filter(condition), partition="part", timestamp="sent")


def compare(target: Any, data: dict[str, pl.DataFrame], queries: dict[str, Any]) -> None:
    database = duckdb.connect()
    texts = APPENDED | FINAL | UPDATED
    assert texts.keys() == queries.keys() == {f"q{number}" for number in range(23)}
    naive = pl.selectors.datetime().cast(pl.Datetime("us"))
    for topic, rows in data.items():
        database.register(topic, rows.with_columns(naive))
    for name, text in texts.items():
        print("comparing", name)
        for reader in [read] * (name not in UPDATED) + [read_current] * (name not in APPENDED):
            assert_same_rows(reader(target, name, queries[name].schema).with_columns(naive), database.sql(text).pl())


def test_with_a_restart_and_partitions_that_arrive_one_after_another() -> None:
    with headwater.Broker(config=QUICK_GROUPS) as broker:
        data = prepare(broker, 700)
        (jobs, queries) = NEXMARK["define"](broker)
        send_where(broker, data, pl.col("part") == 1)
        jobs[0].catch_up()
        send_where(broker, data, pl.col("part") == 0)
        assert [job.catch_up(close_windows=True).late for job in jobs] == [0, 0]
        compare(broker, data, queries)


INSTANCE = """
import runpy, sys
(job, arrivals), _ = runpy.run_path(sys.argv[1])["define"](sys.argv[2], batch_size=250, session_timeout="6s")
with arrivals:
    job.run()
"""


@pytest.mark.slow
def test_with_kills(tmp_path: Path) -> None:
    with server_with_quick_aborts(tmp_path) as broker, headwater.Admin(broker.bootstrap) as admin:

        def ends(*topics: str, isolation: str = "read_uncommitted") -> int:
            latest = {(topic, partition): "latest" for topic in topics for partition in range(2)}
            return sum(admin.list_offsets(latest, isolation_level=isolation).values())

        data = prepare(broker.bootstrap, 1200)
        (jobs, queries) = NEXMARK["define"](broker.bootstrap)
        create(broker.bootstrap, **dict.fromkeys(queries, 2))
        for turn, topic in enumerate(["q9", "q4", "q19"]):
            send_where(broker.bootstrap, data, pl.col("number") * 3 // pl.len() == turn)
            # An aborted transaction adds one marker to each partition.
            before = ends(topic) + 2
            with subprocess.Popen([sys.executable, "-c", INSTANCE, EXAMPLE, broker.bootstrap]) as process:
                try:
                    until(lambda: ends(topic) > before or process.poll() is not None)  # noqa: B023
                    assert process.poll() is None
                finally:
                    process.kill()
            if turn == 1:
                broker.kill()
                broker.start()
        for job in jobs:
            job.catch_up(close_windows=True)
        until(lambda: ends(*queries, isolation="read_committed") == ends(*queries))
        compare(broker.bootstrap, data, queries)
