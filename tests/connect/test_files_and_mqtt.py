"""The connectors for directories, log files, lake tables and a real Mosquitto."""

import gzip
import os
import shutil
import subprocess
import sys
import threading
import zlib
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import date
from decimal import Decimal

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from headwater._cluster.secure import Secrets
from headwater.connect import Context, FileSource, LakeSink, LogSource, MqttSource, PipelineError, _files
from paho.mqtt import publish
from support.pipelines import interrupted
from support.server import open_files_limit
from support.services import Mosquitto, program
from support.waiting import until


def append(path, text):
    with path.open("a") as file:
        file.write(text)


def test_each_row_of_each_format_arrives_once(pipeline, tmp_path, monkeypatch):
    monkeypatch.setattr(_files, "ROWS_MAX", 2)
    (tmp_path / "a.csv").write_text('\ufeffn,zip\r\n1,007\r\nx,1\r\n2,"a\nb"\r\n3\r\n', "utf-8", newline="")
    (tmp_path / "b.jsonl").write_text('{"n":3}\n\n{broken\n' + "1" * 500 + '\n{"n":4}')
    (tmp_path / ".unfinished.jsonl").write_text('{"n":0}')
    pq.write_table(pa.table({"n": [5], "d": [date(2020, 1, 2)], "p": [Decimal("1.10")]}), tmp_path / "c.parquet")
    source = FileSource(
        path=tmp_path, topic=pipeline.name, types={"n": "int"}, key=["n"], stable_for=0, record_bytes_max=99
    )
    with pytest.raises(PipelineError, match=r"`a\.csv`, row 2"):
        pipeline.run(source)
    source.dead_letters = pipeline.dead
    assert pipeline.run(interrupted(source, 1, 3)).dead_letters == 4
    rows = [{"n": 1, "zip": "007"}, {"n": 2, "zip": "a\nb"}, {"n": 3}, {"n": 4}]
    assert pipeline.values() == [*rows, {"n": 5, "d": "2020-01-02", "p": 1.1}]
    (tmp_path / "a.csv").write_text("n\n6\n")
    append(tmp_path / "b.jsonl", '\n{"n":7}')
    (tmp_path / "c.parquet").touch()
    assert len(pipeline.run(source).warnings) == 2
    assert pipeline.values()[5:] == [{"n": 6}, {"n": 7}]


def test_files_are_read_as_by_send_file(pipeline, tmp_path):
    # An old file is read at once.
    source = FileSource(path=tmp_path, topic=pipeline.name, key=["city"], timestamp="day", stable_for="1d")
    text = "city;degrees;day\nKöln;3,5;02.01.2012\n"
    (tmp_path / "a.csv.gz").write_bytes(gzip.compress(text.encode()))
    (tmp_path / "b.csv").write_text(text, "cp1252")
    for path in tmp_path.iterdir():
        os.utime(path, (0, 0))
    with pytest.raises(PipelineError, match=r"(?s)cannot read `b\.csv`.*CSV UTF-8"):
        pipeline.run(source)
    assert pipeline.run(replace(source, encoding="cp1252")).records == 1
    assert pipeline.values() == [{"city": "Köln", "degrees": 3.5, "day": "2012-01-02"}] * 2
    record = pipeline.records()[1]
    assert (record.key.decode(), record.timestamp) == ('{"city":"Köln"}', 1325462400000)
    assert record.headers == [("file", b"b.csv")]


def test_small_files_share_a_transaction_that_a_bad_row_does_not_undo(pipeline, tmp_path):
    for number in range(20):
        (tmp_path / f"{number:02}.csv").write_text(f"n,m\n{number},0\n" + "1\n" * (number == 19))
    source = FileSource(path=tmp_path, topic=pipeline.name, stable_for=0)
    with pytest.raises(PipelineError, match=r"`19\.csv`, row 2"):
        pipeline.run(interrupted(source, 5))
    records = pipeline.records()
    assert [record.json()["n"] for record in records] == list(range(19))
    assert records[-1].offset - records[0].offset == 18


def test_a_position_from_before_types_were_inferred_keeps_text(tmp_path):
    (tmp_path / "a.csv").write_text("n,m\n1,\n,\n2,x\n")
    checksum = zlib.crc32((tmp_path / "a.csv").read_bytes())
    position = {"a.csv": {"size": (tmp_path / "a.csv").stat().st_size, "checksum": checksum, "rows": 2}}
    source = FileSource(path=tmp_path, topic="t", key=["n"], stable_for=0)
    for expected in [(b'{"n":"2","m":"x"}', b'{"n":"2"}'), (b'{"n":"3","m":""}', b'{"n":"3"}')]:
        messages = []
        for batch in source.read(Context("p", position, print)):
            messages += [(message.value, message.key) for message in batch.messages]
            position = position | dict(batch.position or {})
            if batch.caught_up:
                break
        assert messages == [expected]
        (tmp_path / "b.csv").write_text("n,m\n3,\n")


@pytest.mark.parametrize("move", [os.rename, shutil.copy])
def test_a_log_is_followed_across_rotations(pipeline, tmp_path, move):
    log = tmp_path / "app.log"
    source = LogSource(path=log, topic=pipeline.name)
    log.write_text("1\n2")
    assert pipeline.run(source).records == 1
    append(log, "2\n")
    for name, text in (("app.log.2", "3\n"), ("app.log.1", "4\n")):
        move(log, tmp_path / name)
        log.write_text(text)
    with pipeline.start(source) as runner:
        runner.catch_up()
        move(log, tmp_path / "app.log.0")
        runner.catch_up()
        log.write_text("")
        # The writer has not reopened its log yet.
        append(tmp_path / "app.log.0", "5\n")
        runner.catch_up()
        append(log, "6\n")
        assert runner.catch_up()[pipeline.name].warnings == []
        log.write_text("7\n")
        assert "truncated" in runner.catch_up()[pipeline.name].warnings[0]
    assert pipeline.values() == [1, 22, 3, 4, 5, 6, 7]


def test_the_lake_sink_continues(pipeline, tmp_path):
    sink = LakeSink(topic=pipeline.name, to=tmp_path / "table", value_format="json")
    for number in (1, 2):
        pipeline.send((None, {"n": number}))
        assert pipeline.check(sink) is None
        status = pipeline.run(sink)
        assert (status.records, status.offsets) == (1, {"0": number})
    assert sorted(pq.read_table(tmp_path / "table", partitioning=None)["n"].to_pylist()) == [1, 2]


@pytest.mark.external
def test_mqtt_messages_are_acknowledged_only_after_they_are_stored(pipeline):
    with Mosquitto() as server:

        def send(topic, numbers, retain=False):
            publish.multiple([(topic, str(number), 1, retain) for number in numbers], "127.0.0.1", server.port)

        source = MqttSource(url=f"mqtt://127.0.0.1:{server.port}", filters=["rooms/+"], topic=pipeline.name)
        assert pipeline.check(source) is None
        pipeline.run(source)
        send("rooms/a", range(100), retain=True)
        send("other", [-1])
        with pytest.raises(PipelineError, match="record_bytes_max"):
            pipeline.start(replace(source, record_bytes_max=1)).run()
        server.stop()
        with pipeline.start(source) as runner:
            until(lambda: runner.progress[pipeline.name].state == "retrying")
            server.start()
            send("rooms/b", [100])
            until(lambda: runner.progress[pipeline.name].records >= 101)
            runner.catch_up()
        pipeline.run(source)
        assert pipeline.values() == list(range(101))
        assert pipeline.records()[-1].key == b"rooms/b"
        # A reset from a cluster without a position leaves the session alone.
        source.reset(Context(pipeline.name, {}, print))
        assert pipeline.run(source).warnings == []
        source.reset(Context(pipeline.name, {"filters": source.filters}, print))
        assert "lost the session" in pipeline.run(source).warnings[0]


@pytest.mark.parametrize("qos", [pytest.param(0, marks=pytest.mark.slow), 1])
@pytest.mark.external
def test_mqtt_catches_up_under_traffic_but_not_before_its_backlog(pipeline, qos, monkeypatch):
    monkeypatch.setattr("headwater.connect._mqtt._UNACKNOWLEDGED_MAX", 20)
    done = threading.Event()
    with Mosquitto("set_tcp_nodelay true") as server, ThreadPoolExecutor() as pool:

        def send():
            while not done.wait(0.02):
                publish.single("a", "-1", qos, hostname="127.0.0.1", port=server.port)

        source = MqttSource(url=f"mqtt://127.0.0.1:{server.port}", filters=["a"], topic=pipeline.name)
        pipeline.run(source)
        publish.multiple([("a", str(number), 1) for number in range(2000)], "127.0.0.1", server.port)
        traffic = pool.submit(send)
        try:
            pipeline.run(source)
        finally:
            done.set()
        traffic.result()
    assert [value for value in pipeline.values() if value >= 0] == list(range(2000))


@pytest.mark.external
def test_mqtt_with_tls_and_a_login(pipeline, tmp_path):
    server = Mosquitto("certfile node.pem", "keyfile node.pem", "password_file users", "allow_anonymous false")
    shutil.copyfile(Secrets(tmp_path, "127.0.0.1").key_file, server.folder / "node.pem")
    login = {"username": "ada", "password": "s3cret"}
    ca_file = str(tmp_path / "ca.pem")
    subprocess.run([program("mosquitto_passwd"), "-c", "-b", "users", *login.values()], check=True, **server.options)
    source = MqttSource(
        url=f"mqtts://127.0.0.1:{server.port}", filters=["a"], topic=pipeline.name, ca_file=ca_file, **login
    )
    with server:
        pipeline.run(source)
        publish.single("a", "x" * 50_000, 1, False, "127.0.0.1", server.port, auth=login, tls={"ca_certs": ca_file})
        assert pipeline.run(source).records == 1
        for wrong, problem in [
            ({"password": "other"}, "rejected the login"),
            ({"username": None, "password": None}, "rejected the login"),
            ({"ca_file": None}, "not trusted"),
            ({"url": f"mqtts://127.1:{server.port}"}, "not trusted.*mismatch"),
            ({"ca_file": "missing.pem"}, "`ca_file`"),
        ]:
            with pytest.raises(PipelineError, match=problem):
                pipeline.run(replace(source, **wrong), "-wrong")


@pytest.mark.parametrize("banner", ["start", "x" * 5000], ids=["short", "long"])
def test_logs_that_start_alike_are_not_confused(pipeline, tmp_path, banner):
    log = tmp_path / "app.log"
    source = LogSource(path=log, topic=pipeline.name)
    log.write_text(f"{banner}\n")
    pipeline.run(source)
    for number in (1, 2):
        log.rename(f"{log}.{number}")
        log.write_text(f"{banner}\n{number}\n")
    pipeline.run(source)
    (tmp_path / "app.log.1").unlink()
    log.rename(f"{log}.3")
    log.write_text(f"{banner}\n3\n")
    pipeline.run(source)
    lines = [record.value.decode().replace(banner, "-") for record in pipeline.records()]
    assert "".join(lines) == "--1-2-3"


def test_a_truncated_log_with_the_same_long_banner_is_read_again(pipeline, tmp_path):
    log = tmp_path / "app.log"
    banner = "#" * 5000
    source = LogSource(path=log, topic=pipeline.name)
    log.write_text(f"{banner}\na\n")
    pipeline.run(source)
    append(log, "b\n")
    shutil.copy(log, tmp_path / "app.log.1")
    log.write_text(f"{banner}\nc\nd\n")
    pipeline.run(source)
    assert [record.value.decode() for record in pipeline.records()] == [banner, "a", "b", banner, "c", "d"]


def test_a_key_that_is_not_unicode_is_a_dead_letter(pipeline, tmp_path):
    (tmp_path / "a.jsonl").write_text('{"n":"\\ud83d"}\n{"n":1}\n')
    source = FileSource(path=tmp_path, topic=pipeline.name, key=["n"], stable_for=0, dead_letters=pipeline.dead)
    assert pipeline.run(source).dead_letters == 1
    assert pipeline.values() == [{"n": 1}]


def test_a_pattern_as_path_is_explained(pipeline, tmp_path):
    connector = FileSource(path=tmp_path / "*.csv", topic="t")
    assert "with `pattern`" in pipeline.check(connector)
    with pytest.raises(PipelineError, match="with `pattern`"):
        pipeline.run(connector)


@pytest.mark.long
@pytest.mark.unix("a limit of open files")
def test_more_rotated_logs_than_open_files(pipeline, broker, tmp_path):
    for day in range(365):
        (tmp_path / f"app.log.{day}").write_text(f"{day}\n")
    code = f"""
from headwater import connect
source = connect.LogSource(path={str(tmp_path / "app.log")!r}, topic={pipeline.name!r})
connect.Runner({{{pipeline.name!r}: source}}, {broker.bootstrap_servers!r}).catch_up(timeout=200)
"""
    subprocess.run([*open_files_limit(256), sys.executable, "-c", code], check=True)
    assert sorted(pipeline.values()) == list(range(365))
