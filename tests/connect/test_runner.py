"""What all pipelines share: takeover, status, secrets, the file and the command."""

import subprocess
import sys
import threading
import traceback
from dataclasses import dataclass, field

import headwater
import pytest
from headwater import connect
from headwater.connect import Batch, Message, PipelineError
from headwater.connect._runner import status as _status
from headwater.connect._runner import worker as _worker
from support import server
from support.pipelines import SqliteFile
from support.waiting import until


@dataclass(kw_only=True)
class Count(connect.Source):
    topic: str
    gate: threading.Semaphore = field(default_factory=lambda: threading.Semaphore(3))

    def read(self, context):
        for number in range(context.position.get("next", 0), 3):
            self.gate.acquire()
            yield Batch([Message(self.topic, number)], {"next": number + 1})


@dataclass(kw_only=True)
class Collect(connect.Sink):
    values: list[bytes] = field(default_factory=list)

    def write(self, records, position):
        self.values.extend(record.value for record in records)


def test_a_paused_runner_writes_nothing_after_a_takeover(pipeline, monkeypatch):
    monkeypatch.setattr(_worker, "REPORT_SECONDS", 1000)
    gate = threading.Semaphore(1)
    first = pipeline.start(Count(topic=pipeline.name, gate=gate))
    until(lambda: first.progress[pipeline.name].records)
    pipeline.run(Count(topic=pipeline.name))
    gate.release(2)
    with pytest.raises(PipelineError, match="taken over"):
        first.run()
    assert pipeline.values() == [0, 1, 2]


def test_a_sink_of_your_own_with_new_partitions_takeover_and_lag(pipeline, broker, monkeypatch):
    sink = Collect(topic=pipeline.name)
    first = pipeline.start(sink)
    assert "does not exist" in first.catch_up()[pipeline.name].warnings[0]
    pipeline.send((None, "a"))
    assert first.catch_up()[pipeline.name].warnings == []
    headwater.Admin(broker).create_partitions(pipeline.name, 2)
    with headwater.Producer(broker) as producer:
        producer.produce(pipeline.name, "b", partition=1)
    first.catch_up()
    monkeypatch.setattr(_status, "_LOST_SECONDS", -1)
    until(lambda: pipeline.name in connect.status(broker))
    assert connect.status(broker)[pipeline.name].state == "lost"
    pipeline.run(sink)
    with pytest.raises(PipelineError, match="taken over"):
        first.run()
    assert sink.values == [b"a", b"b"]
    pipeline.send((None, "c"))
    until(lambda: connect.status(broker)[pipeline.name].state == "stopped")
    assert connect.status(broker)[pipeline.name].lag == 1


@pytest.mark.long
@pytest.mark.parametrize(("start", "values"), [("latest", b"d"), (-1, b"cd"), (1, b"bcd")])
def test_start_applies_to_the_first_run(pipeline, start, values):
    sink = Collect(topic=pipeline.name, start=start)
    for part in ("abc", "d"):
        pipeline.send(*((None, value) for value in part))
        pipeline.run(sink)
    assert b"".join(sink.values) == values


def test_a_sink_can_continue_after_data_loss(pipeline, broker, tmp_path):
    sql = SqliteFile(tmp_path / "db")
    admin = headwater.Admin(broker)
    sink = connect.SqlSink(url=sql.url, table="t", topic=pipeline.name, start="latest", on_data_loss="warn")
    pipeline.send((None, {"n": 0}))
    pipeline.run(sink)
    pipeline.send((None, {"n": 1}), (None, {"n": 2}))
    admin.delete_records({(pipeline.name, 0): 2})
    assert "offset 1 was deleted, the partition starts at 2" in pipeline.run(sink).warnings[0]
    admin.delete_topics(pipeline.name)
    pipeline.send((None, {"n": 3}))
    assert "recreated" in pipeline.run(sink).warnings[0]
    assert pipeline.run(sink).warnings == []
    assert sql("select * from t") == [(2,), (3,)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("retention_ms", "lost"), [(0, "tombstones"), (10**15, "earlier versions")], ids=["tombstones", "versions"]
)
def test_readers_that_are_behind_compaction_warn(tmp_path, retention_ms, lost):
    config = {"cleanup.policy": "compact", "min.compaction.lag.ms": 86_400_000, "delete.retention.ms": retention_ms}
    config |= {"segment.ms": 1, "min.cleanable.dirty.ratio": 0}
    with headwater.Broker(config={**server.QUICK_GROUPS, "log.cleaner.backoff.ms": 50}) as broker:
        (admin := headwater.Admin(broker)).create_topic("t", topic_config=config)
        sinks = {
            "all": Collect(topic="t"),
            "lake": connect.LakeSink(topic="t", to=tmp_path / "sink"),
            "last": connect.SqlSink(topic="t", url=f"sqlite:///{tmp_path}/db", table="t", mode="upsert", key=["id"]),
        }

        def warned():
            return {
                name for name, each in connect.Runner(sinks, broker).catch_up().items() if lost in str(each.warnings)
            }

        with headwater.Producer(broker) as producer:
            producer.send("t", "{}", key="a", timestamp=1).result()
            headwater.export("t", broker, tmp_path / "export")
            assert not warned()
            for time_ms, key, value in [(10, "a", "{}"), (20, "a", None), (30, "b", "{}")]:
                producer.send("t", value, key=key, timestamp=time_ms).result()
        until(lambda: headwater.scan("t", broker.bootstrap_servers).count() <= 2)
        assert warned() == ({*sinks} if lost == "tombstones" else {"all", "lake"})
        with pytest.warns(RuntimeWarning, match=f"compaction may have removed {lost}"):
            headwater.export("t", broker, tmp_path / "export")
        if retention_ms:
            # The marker of a recent transaction is a gap too.
            with headwater.Producer(broker, transactional_id="t") as producer, producer.transaction():
                producer.produce("t", "{}", key="c")
            assert not warned()
        admin.close()


def test_a_secured_cluster():
    with headwater.Broker(secure=True, config=server.QUICK_GROUPS) as broker:
        sink = Collect(topic="t")
        config = {"config_file": broker.client_config_file}
        connect.Runner({"a": Count(topic="t"), "b": sink}, broker.bootstrap_servers, config=config).catch_up()
    assert sink.values == [b"0", b"1", b"2"]


@pytest.mark.long
@pytest.mark.parametrize(
    "url",
    [
        "postgresql://u:a@hunter2@127.0.0.1:1/d",
        "postgresql://u:hunter2%zz@127.0.0.1:1/d",
        "postgresql://u:hunter2/a@127.0.0.1:1/d",
        "postgresql://u@127.0.0.1:1/d?sslmode=${SECRET}",
        "sqlite:///${SECRET}",
    ],
)
def test_secrets_appear_nowhere(pipeline, tmp_path, monkeypatch, caplog, url):
    monkeypatch.setenv("SECRET", "hunter2")
    file = tmp_path / "pipelines.toml"
    file.write_text(f'a = {{type="sql-source", url="{url}", table="t", increasing="i", topic="t", retries=1}}')
    source = connect.load(file)["a"]
    with pytest.raises(PipelineError) as raised:
        pipeline.run(source)
    status = connect.status(pipeline.target)[pipeline.name]
    assert status.state == "failed"
    seen = [source, status, caplog.text, traceback.format_exception(raised.value), pipeline.check(source)]
    assert "hunter2" not in repr(seen)


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ('type="jdbc"', "must be one of"),
        ('type="os:getcwd"', "subclass"),
        ('type="log-source", path="a"', "`topic` is missing"),
        ('type="log-source", paht="a"', "unknown setting `paht`"),
        ('type="log-source", path="${NOT_SET}"', "`NOT_SET` is not set"),
        ('type="postgres-source", url="a", tables="t"', "`tables` must be a list in which each value is text"),
        ('type="sql-sink", url="a", table="t", topic="t", mode="merge"', 'must be "append" or "upsert"$'),
        ('type="log-source", path="a", topic="t", interval="soon"', "`interval` must be a duration"),
        ("type=", "not valid TOML"),
    ],
)
def test_mistakes_in_the_file(tmp_path, settings, message):
    (tmp_path / "file").write_text(f"a = {{{settings}}}")
    with pytest.raises(headwater.errors.ConfigError, match=message):
        connect.load(tmp_path / "file")


def test_the_file_may_start_with_a_byte_order_mark(tmp_path):
    (tmp_path / "file").write_text('a = {type="log-source", path="a", topic="t"}', "utf-8-sig")
    assert list(connect.load(tmp_path / "file")) == ["a"]


@pytest.mark.long
def test_the_command(tmp_path, monkeypatch):
    file = tmp_path / "pipelines.toml"
    file.write_text(f'[log]\ntype = "mine:Mine"\npath = "{tmp_path}/logs/app"\ntopic = "lines"')
    (tmp_path / "mine.py").write_text("from headwater import connect\nclass Mine(connect.LogSource): pass")
    with headwater.Broker(config=server.QUICK_GROUPS) as broker:
        monkeypatch.setenv("HEADWATER_BOOTSTRAP", broker.bootstrap_servers)
        failed = server.headwater("connect", "check", str(file), check=False)
        assert (failed.returncode, b"No such file" in failed.stdout, list(broker.topics)) == (1, True, [])
        (tmp_path / "logs").mkdir()
        (tmp_path / "logs" / "app").write_text("a\nb\n")
        with subprocess.Popen([*server.HEADWATER, "connect", "run", file, "--follow"]) as process:
            try:
                until(lambda: any(each.records for each in connect.status(broker).values()))
            finally:
                process.terminate()
        assert process.returncode == 0
        (status,) = server.headwater_json("connect", "status")
        assert (status["connector"], status["state"], status["records"]) == ("Mine", "stopped", 2)
        server.headwater("connect", "reset", str(file), "log")
        assert connect.status(broker) == {}
        assert server.headwater_json("connect", "run", str(file))[0]["records"] == 2


@pytest.mark.long
def test_the_command_prints_a_warning_once(tmp_path, broker, topic):
    (folder := tmp_path / "in").mkdir()
    (folder / "notes.xyz").touch()
    file = tmp_path / "pipelines.toml"
    file.write_text(f"[once]\ntype = 'file-source'\npath = '{folder}'\ntopic = '{topic}'")
    done = server.headwater("connect", "run", str(file), "-b", broker.bootstrap_servers)
    assert (done.stdout + done.stderr).count(b"ignoring files") == 1


@pytest.mark.long
def test_a_failed_pipeline_that_has_left_the_file_can_be_cleared(tmp_path, monkeypatch):
    (file := tmp_path / "pipelines.toml").touch()
    with headwater.Broker(config=server.QUICK_GROUPS) as broker:
        monkeypatch.setenv("HEADWATER_BOOTSTRAP", broker.bootstrap_servers)
        with pytest.raises(PipelineError):
            connect.Runner({"gone": connect.FileSource(path=file, topic="t")}, broker).run()
        assert server.headwater("connect", "reset", str(file), "gone", "typo", check=False).returncode == 2
        assert connect.status(broker)["gone"].state == "failed"
        assert b"only its status" in server.headwater("connect", "reset", str(file), "gone").stderr
        assert server.headwater_json("connect", "status") == []


def test_check_warns_about_a_topic_that_nothing_writes(pipeline, tmp_path, caplog):
    sinks = {name: connect.SqlSink(url=f"sqlite:///{tmp_path}/db", table="t", topic=name) for name in ("fed", "typo")}
    assert not any(connect.check({"source": Count(topic="fed"), **sinks}, pipeline.target).values())
    assert caplog.messages == ["typo: the topic `typo` does not exist, so the sink would wait for it"]


@pytest.mark.parametrize("line", ["auto.offset.reset=latest", "group.id=app", "acks=1", "transactional.id=app"])
def test_the_settings_of_an_application_do_not_reach_the_pipeline(pipeline, broker, tmp_path, monkeypatch, line):
    (tmp_path / "client.properties").write_text(line)
    monkeypatch.setenv("HEADWATER_CLIENT_CONFIG_FILE", str(tmp_path / "client.properties"))
    for _ in range(2):
        connect.Runner({pipeline.name: Count(topic=pipeline.name)}, broker.bootstrap_servers).catch_up()
    assert pipeline.values() == [0, 1, 2]
    assert not headwater.Admin(broker).list_group_offsets("app")


def test_a_source_that_calls_exit_has_failed(pipeline):
    class Exits(Count):
        def read(self, context):
            sys.exit("no input")

    with pytest.raises(PipelineError, match="no input"), pipeline.start(Exits(topic=pipeline.name)) as runner:
        runner.run()
    assert runner.progress[pipeline.name].state == "failed"
