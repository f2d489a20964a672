"""A SQL sink handles whole columns, and still treats each record in the middle of a batch by itself."""

import pytest
from headwater.connect import BadRecordError, SqlSink


def keyed(*numbers):
    return [(str(number), {"id": number, "n": number}) for number in numbers]


def upsert(pipeline, sql, kind=SqlSink, **settings):
    return kind(url=sql.url, topic=pipeline.name, table="t", mode="upsert", dead_letters=pipeline.dead, **settings)


@pytest.mark.parametrize("other", ["x", "03", {"id": 4}, {"other": 3}, b"\xff"])
def test_tombstones_are_only_bad_after_a_key_that_does_not_name_its_row(pipeline, sql, other):
    pipeline.send(*keyed(0, 1, 2), ("1", None), *keyed(5, 6), (other, {"id": 3}), *keyed(7), ("2", None), *keyed(8))
    pipeline.run(upsert(pipeline, sql, key=["id"]))
    # The key `03` is the number 3.
    dead = [] if other == "03" else [2]
    assert [number for (number,) in sql("select id from t order by id")] == sorted([0, 3, 5, 6, 7, 8, *dead])
    assert not dead or [record.key for record in pipeline.records(pipeline.dead)] == [b"2"]


def test_dead_letters_keep_their_order(pipeline, sql):
    bad = [(None, {"n": 1}), ("a", "not JSON"), (None, {"id": None}), ("b", "[]")]
    pipeline.send(*(record for pair in zip(keyed(1, 2, 3, 4), bad, strict=True) for record in pair), ("9", {"n": 0}))
    assert pipeline.run(upsert(pipeline, sql, key=["id"])).dead_letters == 4
    assert sql("select id from t order by id") == [(1,), (2,), (3,), (4,), (9,)]
    assert [record.key for record in pipeline.records(pipeline.dead)] == [None, b"a", None, b"b"]


def test_many_deletions_of_numbers_in_a_key_of_text(pipeline, sql):
    sql("create table t (id text, part int, primary key (id, part))")
    keys = [{"id": number, "part": number % 3} for number in range(700)]
    pipeline.send(*((key, key) for key in keys))
    pipeline.run(upsert(pipeline, sql))
    pipeline.send(*((key, None) for key in keys[1:]))
    pipeline.run(upsert(pipeline, sql))
    assert sql("select * from t") == [("0", 0)]


def test_a_subclass_parses_each_record(pipeline, sql):
    class Doubling(SqlSink):
        def parse(self, record):
            row = super().parse(record)
            if row.fields["id"] == 3:
                raise BadRecordError("three")
            row.fields = row.fields | {"n": 2 * row.fields["n"]}
            return row

    pipeline.send(*keyed(1, 2, 3, 4))
    assert pipeline.run(upsert(pipeline, sql, Doubling, key=["id"])).dead_letters == 1
    assert sql("select n from t order by id") == [(2,), (4,), (8,)]


def test_a_wide_table_gets_smaller_batches(pipeline, sql, monkeypatch):
    monkeypatch.setattr("headwater.connect._sql.sink.BATCH_RECORDS_MAX", 2)
    monkeypatch.setattr("headwater.connect._sql.sink._CELLS_MAX", 40)
    sizes = []
    write = SqlSink.write
    monkeypatch.setattr(SqlSink, "write", lambda self, rows, at: (sizes.append(len(rows)), write(self, rows, at)))
    pipeline.send(*((None, {"id": number, f"c{number}": 1}) for number in range(9)))
    pipeline.run(SqlSink(url=sql.url, topic=pipeline.name, table="t"))
    assert [size for size in sizes if size] == [4, 4, 1]
    assert sql("select id from t order by id") == [(number,) for number in range(9)]
