"""Kills runner, database, broker and Mosquitto at random while data flows, and compares both ends."""

import random
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import psycopg2
import pytest
from headwater import connect
from paho.mqtt import publish
from support.apache_kafka import Kafka
from support.pipelines import Pipeline, SqliteFile
from support.server import QUICK_GROUPS, Server
from support.services import Mosquitto, Postgres
from support.waiting import until

PIPELINES = """
cdc = {type="postgres-source", url="${PG}", tables=["accounts", "events"], partitions=2}
poll = {type="sql-source", url="${PG}", table="events", increasing="id", topic="polled", interval=0.2}
log = {type="log-source", path="${FOLDER}/app.log", topic="lines"}
files = {type="file-source", path="${FOLDER}", pattern="*.jsonl", topic="rows", stable_for=0}
mqtt = {type="mqtt-source", url="${MQTT}", filters=["a"], topic="sensors"}
accounts = {type="sql-sink", url="${PG}", topic="cdc.public.accounts", table="copy", mode="upsert"}
events = {type="sql-sink", url="sqlite:///${FOLDER}/db", topic="cdc.public.events", table="events"}
polled = {type="sql-sink", url="${PG}", topic="polled", table="polled"}
"""
RUN = "import sys; from headwater import connect; connect.Runner(connect.load(sys.argv[2]), sys.argv[1]).run()"


def change_rows(pg, done, seed):
    draw = random.Random(seed)
    while not done.wait(0.05):
        one, two, three = (2 * number + seed for number in draw.sample(range(50), 3))
        with suppress(psycopg2.OperationalError):
            pg(f"""insert into events select from generate_series(1, {draw.choice([1, 1, 50])});
                select pg_sleep({draw.random() / 10}); delete from accounts where id = {one};
                update accounts set id = {one} where id = {two};
                insert into accounts values ({three}, 0) on conflict (id) do update set n = accounts.n + 1""")


def write_numbers(folder, mqtt, mqtt_is_up, done):
    count = 0
    while not done.wait(0.1):
        with (folder / "app.log").open("a") as log:
            log.write(f"{count}\n")
        if count % 20 == 19:
            (folder / "app.log").rename(folder / f"app.log.{count}")
        (folder / "next").write_text(str(count))
        (folder / "next").rename(folder / f"{count}.jsonl")
        with mqtt_is_up:
            publish.single("a", str(count), qos=1, hostname="127.0.0.1", port=mqtt.port)
        count += 1
    return list(range(count))


def kill_mosquitto(mqtt):
    # A message in flight does not make Mosquitto save its state, but a retained one does. It acknowledges a message
    # before it saves, so only the second acknowledgement shows that the state is on disk.
    for _ in range(2):
        publish.single("other", "save", qos=1, retain=True, hostname="127.0.0.1", port=mqtt.port)
    mqtt.kill()
    mqtt.start()


def start_cluster(kind, folder, stack):
    """Returns the address, and a function that kills the broker and starts it again."""
    if kind == "kafka":
        kafka = Kafka(folder, 1)
        stack.callback(kafka.run, "stop")
        return kafka.start(), None
    server = stack.enter_context(Server(folder, *(f"{name}={value}" for name, value in QUICK_GROUPS.items())))
    return server.bootstrap, lambda: (server.kill(), server.start())


# The input grows while the faults happen, so a busy machine also has more records to move.
@pytest.mark.timeout(900)
@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "faults"),
    [
        ("headwater", ["runner", "database", "broker"] * 3 + ["mqtt", "mqtt", "takeover"]),
        ("kafka", ["runner", "database", "takeover"]),
    ],
)
def test_both_ends_are_equal(tmp_path, monkeypatch, kind, faults):
    draw = random.Random(28)
    done = threading.Event()
    file = tmp_path / "pipelines.toml"
    file.write_text(PIPELINES)
    mqtt = Mosquitto("autosave_on_changes true", "autosave_interval 1")
    mqtt_is_up = threading.Lock()
    with Postgres() as postgres, mqtt, ThreadPoolExecutor() as pool, ExitStack() as stack:
        bootstrap, restart_broker = start_cluster(kind, tmp_path / "broker", stack)
        pg = postgres.create_database("shop")
        pg("create table accounts (id int primary key, n int); create table events (id serial primary key)")
        pg("create table polled (id int); insert into events select from generate_series(1, 6000)")
        for name, value in {"PG": pg.url, "FOLDER": tmp_path, "MQTT": f"mqtt://127.0.0.1:{mqtt.port}"}.items():
            monkeypatch.setenv(name, str(value))
        connect.Runner(connect.load(file, "mqtt"), bootstrap).catch_up()
        stack.callback(done.set)
        writers = [pool.submit(change_rows, pg, done, seed) for seed in (0, 1)]
        writers.append(pool.submit(write_numbers, tmp_path, mqtt, mqtt_is_up, done))

        def start_runner():
            process = stack.enter_context(subprocess.Popen([sys.executable, "-c", RUN, bootstrap, file]))
            stack.callback(process.kill)
            return process

        runner = start_runner()
        for fault in draw.sample(faults, len(faults)):
            copied = pg("select count(*) from polled")
            until(lambda copied=copied: pg("select count(*) from polled") > copied, lambda: connect.status(bootstrap))
            time.sleep(draw.random())
            assert "failed" not in [each.state for each in connect.status(bootstrap).values()]
            if fault == "database":
                postgres.kill()
                postgres.start()
            elif fault == "mqtt":
                with mqtt_is_up:
                    kill_mosquitto(mqtt)
            elif fault == "broker":
                restart_broker()
            else:
                runner.send_signal(signal.SIGKILL if fault == "runner" else signal.SIGSTOP)
                earlier = runner
                runner = start_runner()
                time.sleep(3 * draw.random())
                earlier.send_signal(signal.SIGCONT)
                assert earlier.wait() != 0
        done.set()
        *_, numbers = [writer.result() for writer in writers]
        runner.kill()
        connect.Runner(connect.load(file), bootstrap).catch_up()

        assert pg("select * from copy order by id") == pg("select * from accounts order by id")
        events = "select id from events order by id"
        assert SqliteFile(tmp_path / "db")(events) == pg("select id from polled order by id") == pg(events)
        values = Pipeline(bootstrap, "").values
        assert values("lines") == sorted(values("rows")) == sorted(set(values("sensors"))) == numbers
