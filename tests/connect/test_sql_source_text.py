"""SQLite does not check that its text is UTF-8."""

import pytest
from headwater.connect import PipelineError, SqlSource
from support.pipelines import SqliteFile


def test_invalid_text_stops_the_source_and_names_its_row(pipeline, tmp_path):
    sql = SqliteFile(tmp_path / "db")
    sql("create table t (id integer primary key, v text)")
    # The word in the text must not make the error look like an outage.
    sql("insert into t (v) values ('a'), ('disk' || cast(x'ff' as text)), ('b')")
    source = SqlSource(url=sql.url, table="t", increasing="id", topic=pipeline.name, retries=0)
    with pytest.raises(PipelineError, match="`v` of `t` is not valid UTF-8 in the row where `id` is 2"):
        pipeline.run(source)
    sql("update t set v = 'c' where id = 2")
    pipeline.run(source)
    assert [row["v"] for row in pipeline.values()] == ["a", "c", "b"]
