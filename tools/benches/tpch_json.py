"""Compares TPC-H queries 1 and 6 on a JSON topic with DuckDB's `read_json` on the same lines in a file.

The aim: no slower. Both sides start without a schema, so each time includes inference. The rows have the columns and
value ranges of `lineitem`, but do not come from `dbgen`, which DuckDB would have to download.
"""

from __future__ import annotations

import argparse
import contextlib
import io
import math
import statistics
import tempfile
import time
from itertools import chain
from pathlib import Path

import duckdb
import headwater
from headwater._headwater import forget_inferences
from results import record

LINEITEM = """
CREATE MACRO draw(n, salt, count) AS (hash(n::text || salt) % count)::int;
SELECT n // 4 + 1 AS l_orderkey, 1 + draw(n, 'part', 200000) AS l_partkey, 1 + draw(n, 'supplier', 10000) AS l_suppkey,
    n % 4 + 1 AS l_linenumber, 1 + draw(n, 'quantity', 50) AS l_quantity,
    l_quantity * (90000 + draw(n, 'price', 120000)) / 100 AS l_extendedprice,
    draw(n, 'discount', 11) / 100 AS l_discount, draw(n, 'tax', 9) / 100 AS l_tax,
    if(received > '1995-06-17', 'N', ['R', 'A'][1 + draw(n, 'flag', 2)]) AS l_returnflag,
    if(shipped > '1995-06-17', 'O', 'F') AS l_linestatus,
    shipped AS l_shipdate, shipped - 90 + draw(n, 'commit', 180) AS l_commitdate, received AS l_receiptdate,
    ['DELIVER IN PERSON', 'COLLECT COD', 'NONE', 'TAKE BACK RETURN'][1 + draw(n, 'how', 4)] AS l_shipinstruct,
    ['REG AIR', 'AIR', 'RAIL', 'SHIP', 'TRUCK', 'MAIL', 'FOB'][1 + draw(n, 'mode', 7)] AS l_shipmode,
    left('note ' || sha256(n::text), 10 + draw(n, 'comment', 34)) AS l_comment
FROM (
    SELECT n, DATE '1992-01-02' + draw(n, 'ship', 2526) AS shipped, shipped + 1 + draw(n, 'receipt', 30) AS received
    FROM range({rows}) AS numbers(n)
)
"""
QUERIES = {
    1: """
    SELECT l_returnflag, l_linestatus, sum(l_quantity), sum(l_extendedprice), sum(l_extendedprice * (1 - l_discount)),
        sum(l_extendedprice * (1 - l_discount) * (1 + l_tax)), avg(l_quantity), avg(l_extendedprice), avg(l_discount),
        count(*)
    FROM lineitem WHERE l_shipdate <= DATE '1998-12-01' - INTERVAL 90 DAY GROUP BY ALL ORDER BY ALL
    """,
    6: """
    SELECT sum(l_extendedprice * l_discount) FROM lineitem
    WHERE l_shipdate >= DATE '1994-01-01' AND l_shipdate < DATE '1994-01-01' + INTERVAL 1 YEAR
        AND l_discount BETWEEN 0.05 AND 0.07 AND l_quantity < 24
    """,
}


def fill(broker: headwater.Broker, file: Path, rows: int) -> None:
    duckdb.connect().sql(LINEITEM.format(rows=rows)).query("lineitem", f"COPY lineitem TO '{file}'")
    with headwater.Admin(broker) as admin:
        admin.create_topic("lineitem", partitions=6)
    with headwater.Producer(broker, compression_type="none") as producer, file.open("rb") as lines:
        while some := lines.readlines(8 << 20):
            producer.produce_many("lineitem", [line.rstrip() for line in some])


def measure(query: str, server: str, file: Path) -> tuple[float, float]:
    """Returns our seconds and those of DuckDB, and checks that the answers agree."""
    forget_inferences()
    start = time.perf_counter()
    with contextlib.redirect_stderr(io.StringIO()):
        ours = headwater.sql(query, server).fetchall()
    middle = time.perf_counter()
    theirs = duckdb.connect().sql(query.replace("lineitem", f"read_json('{file}')")).fetchall()
    end = time.perf_counter()
    cells = zip(chain(*ours), chain(*theirs), strict=True)
    assert all(one == other or math.isclose(one, other) for one, other in cells), (ours, theirs)
    return middle - start, end - middle


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=1_200_000, help="scale factor 1 has 6 million")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, headwater.Broker(Path(folder, "data")) as broker:
        file = Path(folder, "lineitem.json")
        fill(broker, file, options.rows)
        for number, query in QUERIES.items():
            rounds = [measure(query, broker.bootstrap_servers, file) for _ in range(options.rounds)]
            ours, theirs = map(statistics.median, zip(*rounds, strict=True))
            print(f"TPC-H {number} on JSON: {ours:.3f} s, read_json {theirs:.3f} s: {theirs / ours:.2f}x (aim: 1x)")
            sides = dict(zip(("Headwater", "DuckDB"), zip(*rounds, strict=True), strict=True))
            record(f"TPC-H query {number}, {options.rows:,} rows", "s", sides)


if __name__ == "__main__":
    main()
