"""Pipelines that share a cluster do not share a position, and cannot break each other."""

import re
import shutil
from dataclasses import replace

import headwater
import pytest
from headwater import connect
from headwater.connect import FileSource, LogSource, PipelineError, SqlSink, SqlSource
from support.pipelines import SqliteFile
from support.server import QUICK_GROUPS
from support.services import Postgres
from support.waiting import until


def orders(path, topic, count):
    sql = SqliteFile(path)
    sql(f"create table t (id integer primary key); insert into t values {', '.join(['(null)'] * count)}")
    return SqlSource(url=sql.url, table="t", increasing="id", topic=topic)


def test_a_second_pipeline_with_the_same_name_is_rejected_and_the_first_continues(pipeline, tmp_path):
    first = orders(tmp_path / "a", pipeline.name, 5)
    second = orders(tmp_path / "b", pipeline.name, 8)
    others = {
        "url": second,
        "table": replace(first, table="u"),
        "topic": replace(first, topic="other"),
        "type": FileSource(path=tmp_path, topic=pipeline.name),
    }
    with pipeline.start(first) as runner:
        runner.catch_up()
        for setting, other in others.items():
            assert f"a different `{setting}`" in pipeline.check(other)
            for action in (pipeline.run, pipeline.reset):
                with pytest.raises(PipelineError, match=f"belongs to another pipeline .* a different `{setting}`"):
                    action(other)
        SqliteFile(tmp_path / "a")("insert into t values (6)")
        assert runner.catch_up()[pipeline.name].records == 6
    with pytest.raises(PipelineError, match="SqlSource, stopped on"):
        pipeline.run(second)
    assert connect.status(pipeline.target)[pipeline.name].state == "stopped"
    # The position itself also knows its owner, as it must if a runner dies before its first report.
    headwater.Admin(pipeline.target).delete_topics(f"_connect-{pipeline.name}.status")
    with pytest.raises(PipelineError, match="a different `url`"):
        pipeline.run(second)
    assert pipeline.run(first).records == 0
    pipeline.reset(first)
    assert pipeline.run(second).records == 8


def test_two_sinks_cannot_share_a_name(pipeline, tmp_path):
    pipeline.send((None, {"n": 1}))
    pipeline.run(SqlSink(url=f"sqlite:///{tmp_path}/a", table="t", topic=pipeline.name))
    with pytest.raises(PipelineError, match="a different `url`"):
        pipeline.run(SqlSink(url=f"sqlite:///{tmp_path}/b", table="t", topic=pipeline.name))


def test_a_typo_can_be_corrected_and_a_moved_database_continues(pipeline, tmp_path):
    source = orders(tmp_path / "a", pipeline.name, 2)
    with pytest.raises(PipelineError, match="does not exist"):
        pipeline.run(replace(source, table="typo"))
    pipeline.run(source)
    sql = SqliteFile((tmp_path / "a").rename(tmp_path / "b"))
    sql("insert into t values (3)")
    moved = replace(source, url=sql.url)
    with pytest.raises(PipelineError) as raised:
        pipeline.run(moved)
    assert pipeline.run(replace(moved, replaces=re.search(r'replaces="(\w+)"', raised.value.hint)[1])).records == 1
    assert pipeline.run(moved).records == 0
    assert "belongs to another" in pipeline.check(source)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["sql-source", "sql-sink", "files", "log", "lake"])
def test_the_same_path_on_another_machine(pipeline, tmp_path, monkeypatch, kind):
    (data := tmp_path / "data").mkdir()
    (data / "a.jsonl").write_text("{}\n")
    pipeline.send(("k", {"n": 1}))
    connector = {
        "sql-source": orders(data / "_db", pipeline.name, 1),
        "sql-sink": SqlSink(url=f"sqlite:///{data}/copy", table="t", topic=pipeline.name),
        "files": FileSource(path=data, topic=pipeline.name, stable_for=0),
        "log": LogSource(path=data / "a.jsonl", topic=pipeline.name),
        "lake": connect.LakeSink(to=data / "lake", topic=pipeline.name),
    }[kind]
    assert pipeline.run(connector).records == 1
    monkeypatch.setattr("socket.gethostname", lambda: "container-with-the-same-volume")
    assert pipeline.run(connector).records == 0
    shutil.copytree(data.rename(tmp_path / "old"), data)
    monkeypatch.setattr("socket.gethostname", lambda: "other")
    for action in (pipeline.reset, pipeline.run):
        with pytest.raises(PipelineError, match="on another machine") as raised:
            action(connector)
    assert pipeline.run(replace(connector, replaces=raised.value.hint.split('"')[1])).records == 0
    assert pipeline.run(connector).records == 0


def test_the_same_address_on_another_machine(pipeline, pg, monkeypatch):
    pg("create table t (id int primary key); insert into t values (1)")
    pipeline.run(source := SqlSource(url=pg.url, table="t", increasing="id", topic=pipeline.name))
    monkeypatch.setattr("socket.gethostname", lambda: "with-the-same-server")
    assert pipeline.run(source).records == 0
    monkeypatch.setattr("socket.gethostname", lambda: "other")
    with Postgres() as server:
        monkeypatch.setattr(SqlSource, "identity", lambda _, same=source.identity(): same)  # noqa: B008
        with pytest.raises(PipelineError, match="on another machine"):
            pipeline.run(replace(source, url=server.create_database(pipeline.name).url))


def test_the_login_is_not_part_of_the_identity():
    def identity(url):
        return SqlSource(url=url, table="t", increasing="id", topic="t").identity()

    first = identity("postgresql://ada:old@db/shop")
    for same in ("postgres://bob:new@DB:5432/shop?sslmode=require", "postgresql://shop@?host=db&password=new"):
        assert identity(same) == first
    for other in ("db/sales", "db:5433/shop", "db2/shop", "db/shop?dbname=a", "db/shop?options=-csearch_path%3Da"):
        assert identity(f"postgresql://ada:old@{other}") != first


def test_foreign_records_are_reported_and_break_nothing(pipeline, tmp_path, broker):
    source = orders(tmp_path / "a", pipeline.name, 2)
    topics = [f"_connect-{pipeline.name}.{kind}" for kind in ("position", "status")]
    for topic in topics:
        # Not compacted, so that it accepts records without a key.
        headwater.Admin(broker).create_topic(topic)
    with pipeline.start(source) as runner, headwater.Producer(broker) as producer:
        runner.catch_up()
        for topic in topics:
            for key in (None, b"\xff", "owner", "status", "rows", "_identity"):
                producer.produce_many(topic, [b"\xff", None, "[]", '{"a": 1}'], [key] * 4)
        producer.flush()
        assert "another program" in connect.status(broker)[pipeline.name].warnings[0]
        until(lambda: runner.progress[pipeline.name].warnings)
        runner.catch_up()
    status = pipeline.run(source)
    assert status.records == 0
    assert sorted(warning.split("`")[1] for warning in status.warnings) == topics
    # Compaction would keep our position, and not the foreign record with its key.
    assert b'"last"' in {record.key: record.value for record in pipeline.records(topics[0])}[b"rows"]


def test_prefixed_acls_separate_teams(tmp_path):
    (tmp_path / "log").write_text("a\n")
    source = LogSource(path=tmp_path / "log", topic="sales-lines")
    with headwater.Broker(secure=True, config=QUICK_GROUPS) as broker, headwater.Admin(broker) as admin:
        admin.set_scram_credentials("sales", "s3cret")
        rights = [("topic", "sales-"), ("topic", "_connect-sales-"), ("transactional_id", "headwater-connect-sales-")]
        admin.create_acls(headwater.types.Acl("sales", "all", *right, pattern_type="prefixed") for right in rights)
        connect.Runner({"billing-log": source}, broker).catch_up()
        login = 'org.apache.kafka.common.security.scram.ScramLoginModule required username="sales" password="s3cret";'
        config = {"config_file": broker.client_config_file, "sasl.jaas.config": login}
        connect.Runner({"sales-log": source}, broker.bootstrap_servers, config=config).catch_up()
        with pytest.raises(PipelineError, match="_connect-billing-log"):
            connect.Runner({"billing-log": source}, broker.bootstrap_servers, config=config).catch_up()
        assert list(connect.status(broker.bootstrap_servers, config=config)) == ["sales-log"]
        assert [each.records for each in connect.status(broker).values()] == [1, 1]
