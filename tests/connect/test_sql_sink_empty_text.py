"""In the tables of a SQL sink, empty text among numbers, booleans or times is null."""

import pytest
from headwater.connect import SqlSink


@pytest.mark.parametrize("runs", [[[0, 1, 2]], [[0], [1, 2]], [[1, 2], [0]]])
def test_empty_text_in_any_order(pipeline, sql, runs):
    rows = [
        {"id": 0, "price": "", "paid": "", "note": ""},
        {"id": 1, "price": 9, "paid": True, "note": "x"},
        {"id": 2, "price": 100, "paid": False, "note": "y"},
    ]
    for run in runs:
        pipeline.send(*((None, rows[at]) for at in run))
        pipeline.run(SqlSink(url=sql.url, topic=pipeline.name, table="t", mode="append"))
    assert sql("select max(price), count(price), count(paid), min(note) from t") == [(100, 2, 2, "")]
