"""A pipeline that waits says what for, and can be stopped."""

import socket
import sqlite3
from contextlib import closing

import headwater
import psycopg2
import pytest
from headwater import connect
from headwater.connect import FileSource, MqttSource, PostgresSource, SqlSource
from headwater.connect._runner.worker import PipelineWorker
from support.waiting import until


@pytest.fixture
def check_wait(pipeline, caplog, monkeypatch):
    monkeypatch.setattr("headwater._runtime.waits.SILENT_SECONDS_MAX", 0.2)
    monkeypatch.setattr("headwater.connect._mqtt._REPLY_SECONDS_MAX", 10_000)

    def check(source, what):
        with pipeline.start(source) as runner:
            until(lambda: what in caplog.text and what in str(runner.progress))
        assert runner.progress[pipeline.name].state == "stopped"

    return check


def test_a_locked_table(pg, check_wait):
    pg("create table t (id int primary key)")
    with closing(psycopg2.connect(pg.url)) as other:
        other.cursor().execute("lock t")
        check_wait(SqlSource(url=pg.url, table="t", increasing="id", topic="t"), "a lock may be blocking")
        check_wait(PostgresSource(url=pg.url, tables=["t"]), "a lock may be blocking")


def test_a_locked_sqlite_file(tmp_path, check_wait, monkeypatch):
    monkeypatch.setattr("headwater.connect._sql.database.Database.lock_seconds_max", 10_000)
    with closing(sqlite3.connect(tmp_path / "db")) as other:
        other.execute("begin exclusive")
        check_wait(SqlSource(url=f"sqlite:///{tmp_path}/db", table="t", increasing="id", topic="t"), "may have locked")


def test_a_silent_mqtt_broker(check_wait):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"mqtt://127.0.0.1:{silent.getsockname()[1]}"
        check_wait(MqttSource(url=url, filters=["a"], topic="t"), "an answer from the MQTT broker")


def test_a_new_file_and_a_foreign_transaction(pipeline, tmp_path, check_wait):
    (tmp_path / "a.csv").touch()
    source = FileSource(path=tmp_path, topic="t", stable_for="1d")
    check_wait(source, "to stay unchanged")
    producer = headwater.Producer(pipeline.target, transactional_id=pipeline.name, transaction_timeout_ms=900_000)
    with producer, producer.transaction():
        producer.send(f"_connect-{pipeline.name}.position", "a", key="a").result()
        check_wait(source, ".position`, which may have an open transaction")


def test_a_wait_for_the_cluster_can_be_stopped(tmp_path, monkeypatch):
    monkeypatch.setattr("headwater._runtime.waits.SILENT_SECONDS_MAX", 0.1)
    sink = connect.SqlSink(url=f"sqlite:///{tmp_path}/db", topic="t", table="t")
    with connect.Runner({"p": sink}, "127.0.0.1:1", config={"default_api_timeout_ms": 3_600_000}) as runner:
        until(lambda: runner.progress["p"].blocked_by)
    assert (runner.progress["p"].state, runner.progress["p"].error) == ("stopped", None)


def test_a_sink_that_has_caught_up_does_not_wait_for_more_records(pipeline, tmp_path, monkeypatch):
    monkeypatch.setattr("headwater.connect._runner.merge.POLL_SECONDS", 10_000)
    monkeypatch.setattr("headwater.connect._runner.delivery.POLL_SECONDS", 10_000)
    monkeypatch.setattr("headwater._runtime.topics._POLL_SECONDS", 10_000)
    with headwater.Producer(pipeline.target) as producer:
        producer.produce(pipeline.name, {"id": 1})
    sink = connect.SqlSink(url=f"sqlite:///{tmp_path}/db", topic=pipeline.name, table="t")
    assert connect.Runner({pipeline.name: sink}, pipeline.target).catch_up()[pipeline.name].records == 1


@pytest.fixture
def starts_after_request(monkeypatch):
    """Makes a pipeline begin its first round only when `catch_up` waits for it."""
    attempt = PipelineWorker.attempt

    def attempt_after_request(worker):
        until(worker.open_goals)
        attempt(worker)

    monkeypatch.setattr(PipelineWorker, "attempt", attempt_after_request)


def test_a_source_catches_up_in_one_round(pipeline, starts_after_request):
    rounds = []

    class Empty(connect.Source):
        def read(self, context):
            while True:
                rounds.append(1)
                yield connect.Batch(caught_up=True)

    source = Empty(interval=10_000)
    runner = connect.Runner({pipeline.name: source}, pipeline.target)
    runner.catch_up()
    # The generator resumes once more after the request to stop.
    assert len(rounds) == 2


def test_a_first_catch_up_reads_its_table_once(pipeline, tmp_path, monkeypatch, starts_after_request):
    with closing(sqlite3.connect(tmp_path / "db")) as database:
        database.executescript("create table t (id integer primary key); insert into t values (1), (2)")
    monkeypatch.setattr("headwater.connect._sql.sqlite.Sqlite.fingerprints", None)
    source = SqlSource(url=f"sqlite:///{tmp_path}/db", table="t", increasing="id", topic=pipeline.name, interval=10_000)
    assert connect.Runner({pipeline.name: source}, pipeline.target).catch_up()[pipeline.name].records == 2
