"""Jobs and `send_arrow` write the same bytes for a key."""

from __future__ import annotations

import datetime as dt
import decimal

import headwater
import polars as pl
import pyarrow as pa
from headwater.streams._operators.rows import record_key
from headwater.testing import wait_for_records

MOMENT = dt.datetime(2026, 1, 2, 3, 4, 5, 600_000, dt.UTC)
KEYS = [
    (pa.array([-7], pa.int8()), b"-7"),
    (pa.array([2**64 - 1], pa.uint64()), b"18446744073709551615"),
    (pa.array([7]).dictionary_encode(), b"7"),
    (pa.array([None], pa.int64()), None),
    (pa.array([True]), b"true"),
    (pa.array([12_345_678_901.0]), b"12345678901.0"),
    (pa.array([-0.0]), b"0.0"),
    (pa.array([0.1], pa.float32()), b"0.1"),
    (pa.array([decimal.Decimal("1.50")]), b"1.50"),
    (pa.array([MOMENT.date()]), b"2026-01-02"),
    (pa.array([MOMENT.time()]), b"03:04:05.600"),
    (pa.array([MOMENT], pa.timestamp("us")), b"2026-01-02T03:04:05.600"),
    (pa.array([MOMENT], pa.timestamp("ns", "Asia/Tokyo")), b"2026-01-02T03:04:05.600Z"),
]


def test_scalar_keys_are_text(broker: headwater.Broker) -> None:
    with headwater.Producer(broker) as producer:
        for column, expected in KEYS:
            table = pa.table({"k": column})
            producer.send_arrow("one", table, key="k")
            frame = pl.DataFrame(table)
            assert frame.select(record_key(frame.schema, ["k"])).item() == expected
    records = wait_for_records("one", broker, len(KEYS), timeout=60)
    assert [record.key for record in records] == [expected for _, expected in KEYS]
