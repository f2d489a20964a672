"""The embedded broker: start and stop, data directories, kill -9, forks, Ctrl-C and invalid arguments."""

from __future__ import annotations

import multiprocessing
import os
import subprocess
import sys
import textwrap
import threading
from pathlib import Path

import headwater
import pytest
from support.server import free_port

pytestmark = pytest.mark.strict_warnings


def run(code: str, *arguments: str, **options: object) -> subprocess.CompletedProcess[str]:
    """Runs code in a separate process."""
    command = [sys.executable, "-W", "ignore", "-c", textwrap.dedent(code), *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False, **options)  # type: ignore[call-overload]


def test_a_restart_keeps_topics_records_and_commits(tmp_path: Path) -> None:
    with headwater.Broker(tmp_path / "data") as broker:
        headwater.Admin(broker).create_topic("kept", partitions=2, topic_config={"retention.ms": "-1"})
        with headwater.Producer(broker) as producer:
            producer.produce_many("kept", [f"{n}" for n in range(1_000)])
        with headwater.Consumer(broker, "kept", group="g", auto_offset_reset="earliest") as consumer:
            assert len([next(consumer) for _ in range(400)]) == 400
    with headwater.Broker(tmp_path / "data") as broker:
        assert broker.topics == ["kept"]
        assert headwater.Admin(broker).describe_topic_config("kept")["retention.ms"].value == "-1"
        with headwater.Consumer(broker, "kept", group="g", auto_offset_reset="earliest") as consumer:
            assert len([next(consumer) for _ in range(600)]) == 600
            assert consumer.poll(timeout=0.2) == []


def test_the_default_directory_is_temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # On Windows, the name stays for a moment if the broker of another test looks at the directory.
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    broker = headwater.Broker()
    data = Path(broker.data)
    assert data.is_dir()
    broker.close()
    broker.close()
    assert not data.exists()


@pytest.mark.unix("a limit on the size of files")
def test_the_file_size_limit_is_like_a_full_disk() -> None:
    done = run("""
        import resource, headwater
        def limit(size):
            resource.setrlimit(resource.RLIMIT_FSIZE, (size, resource.RLIM_INFINITY))
        with headwater.Broker() as broker:
            def write(topic, value):
                with headwater.Producer(broker, retries=0, enable_idempotence=False) as producer:
                    return producer.send(topic, value).result(20).offset
            assert (write("t", b"before"), write("u", b"before")) == (0, 0)
            limit(500_000)
            try:
                write("t", b"x" * 900_000)
            except headwater.HeadwaterError as error:
                print(error)
            assert write("u", b"small") == 1
            with headwater.Consumer(broker, "t") as consumer:
                assert [record.value for record in consumer.poll(timeout=20)] == [b"before"]
            limit(resource.RLIM_INFINITY)
            assert write("t", b"x" * 900_000) == 1
        limit(0)
        try:
            headwater.Broker()
        except headwater.errors.StorageError as error:
            print(error)
    """)
    assert done.returncode == 0, done.stderr
    write_error, start_error = done.stdout.replace("\nhint:", " hint:").splitlines()
    assert "out of disk space while writing " in write_error
    assert start_error.endswith("hint: free some disk space, or use another directory")


def test_without_listen_there_is_no_port(tmp_path: Path) -> None:
    with headwater.Broker(tmp_path, listen=None) as broker:
        assert broker.bootstrap_servers is None
        assert headwater.Admin(broker).list_topics() == []


def test_several_brokers_in_one_process(tmp_path: Path) -> None:
    with headwater.Broker(tmp_path / "a") as a, headwater.Broker(tmp_path / "b") as b:
        headwater.Admin(a).create_topic("only-a")
        headwater.Admin(b).create_topic("only-b")
        assert (a.topics, b.topics) == (["only-a"], ["only-b"])
        assert a.bootstrap_servers != b.bootstrap_servers


def test_a_directory_in_use_names_the_process(tmp_path: Path) -> None:
    with headwater.Broker(tmp_path):
        done = run("import sys, headwater; headwater.Broker(sys.argv[1])", str(tmp_path))
        assert done.returncode == 1
        assert str(os.getpid()) in done.stderr


PRODUCE_FOREVER = """
    import sys, headwater
    broker = headwater.Broker(sys.argv[1], listen=None)
    producer = headwater.Producer(broker, linger_ms=0)
    print("ready", flush=True)
    number = 0
    while True:
        deliveries = [producer.send("kept", f"{number + n}", partition=0) for n in range(50)]
        number += 50
        for delivery in deliveries:
            sys.stdout.write(f"{delivery.result().offset} ")
        sys.stdout.flush()
"""


def test_acknowledged_records_survive_kill_9(tmp_path: Path) -> None:
    with headwater.Broker(tmp_path / "data", listen=None) as broker:
        headwater.Admin(broker).create_topic("kept", partitions=1)
    acknowledged = -1
    for _ in range(3):
        command = [sys.executable, "-W", "ignore", "-c", textwrap.dedent(PRODUCE_FOREVER), str(tmp_path / "data")]
        process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        assert process.stdout is not None
        assert process.stdout.readline() == "ready\n"
        first_offsets = process.stdout.read(2000)
        process.kill()
        offsets = (first_offsets + process.stdout.read()).split()
        process.wait()
        process.stdout.close()
        assert len(offsets) > 50
        # The kill may truncate the last number.
        acknowledged = int(offsets[-2])
        with headwater.Broker(tmp_path / "data", listen=None) as broker:
            end = headwater.Admin(broker).list_offsets([("kept", 0)])[headwater.TopicPartition("kept", 0)]
            assert end is not None
            assert end > acknowledged
            with headwater.Consumer(broker, "kept") as consumer:
                records = [next(consumer) for _ in range(end)]
            assert [r.offset for r in records] == list(range(end))


def child(target: headwater.Broker, queue: multiprocessing.Queue[str]) -> None:
    try:
        headwater.Admin(target).list_topics()
        queue.put("no error")
    except RuntimeError as error:
        queue.put(str(error))
    with headwater.Broker() as own:
        headwater.Admin(own).create_topic("mine")
        queue.put(f"own broker with {own.topics}")


@pytest.mark.unix("fork")
@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_child_gets_clear_errors_and_can_start_a_broker(tmp_path: Path) -> None:
    context = multiprocessing.get_context("fork")
    queue: multiprocessing.Queue[str] = context.Queue()
    with headwater.Broker(tmp_path / "data", listen=f"127.0.0.1:{free_port()}") as broker:
        process = context.Process(target=child, args=(broker, queue))
        process.start()
        assert "forked" in queue.get(timeout=30)
        assert queue.get(timeout=30) == "own broker with ['mine']"
        process.join(30)
        assert process.exitcode == 0
        headwater.Admin(broker).create_topic("still-here")
        address = broker.bootstrap_servers
    # The child's inherited descriptors do not hold the port or the lock.
    with headwater.Broker(tmp_path / "data", listen=address) as again:
        assert again.topics == ["still-here"]


@pytest.mark.unix("signals")
def test_ctrl_c_interrupts_a_poll(tmp_path: Path) -> None:
    code = """
        import os, signal, sys, threading, headwater
        with headwater.Broker(sys.argv[1]) as broker:
            headwater.Admin(broker).create_topic("quiet")
            with headwater.Consumer(broker, "quiet") as consumer:
                try:
                    threading.Timer(0.5, lambda: os.kill(os.getpid(), signal.SIGINT)).start()
                    consumer.poll(timeout=3600)
                except KeyboardInterrupt:
                    print("interrupted")
    """
    done = run(code, str(tmp_path))
    assert done.stdout == "interrupted\n", done.stderr


@pytest.mark.unix("signals")
def test_ctrl_c_is_raised_once() -> None:
    code = """
        import os, signal, threading, time, headwater
        nowhere = "127.0.0.1:1"
        for call in (
            lambda: headwater.Topic("t", nowhere).count(),
            lambda: headwater.infer_schema("t", nowhere),
            lambda: headwater.export("t", nowhere, "never", progress=False),
        ):
            try:
                threading.Timer(0.5, lambda: os.kill(os.getpid(), signal.SIGINT)).start()
                call()
            except KeyboardInterrupt:
                time.sleep(0)
                print("once")
    """
    done = run(code)
    assert done.stdout == "once\n" * 3, done.stderr


def test_waiting_releases_the_gil(broker: headwater.Broker, topic: str) -> None:
    may_produce = threading.Event()

    def produce() -> None:
        may_produce.wait()
        with headwater.Producer(broker) as producer:
            producer.produce(topic, b"v")

    thread = threading.Thread(target=produce)
    thread.start()
    interval = sys.getswitchinterval()
    with headwater.Consumer(broker, topic) as consumer:
        # The other thread now only runs when this one releases the GIL.
        sys.setswitchinterval(1000)
        try:
            may_produce.set()
            records = consumer.poll(timeout=60)
        finally:
            sys.setswitchinterval(interval)
    thread.join()
    assert [record.value for record in records] == [b"v"]


@pytest.mark.parametrize(
    ("call", "expected"),
    [
        (lambda b: headwater.Producer(b, linger_ms="soon"), "linger_ms expects"),
        (lambda b: headwater.Producer(b, lingerms=5), "did you mean linger.ms"),
        (lambda b: headwater.Producer(b, acks=7), "acks expects"),
        (lambda b: headwater.Producer(7), "cluster expects"),
        (lambda b: headwater.Producer("nowhere"), "port"),
        (lambda b: headwater.Producer(b).produce("t", object()), "`value` has the type `object`"),
        (lambda b: headwater.Producer(b).produce("t", b"", headers=[1]), "headers expects"),
        (lambda b: headwater.Producer(b).flush(timeout=-1), "`timeout` expects"),
        (lambda b: headwater.Producer(b, value_serializer="json"), "value_serializer expects"),
        (lambda b: headwater.Consumer(b, 7), "topics expects"),
        (lambda b: headwater.Consumer(b, "t").poll(max_records=0), "max_records expects"),
        (lambda b: headwater.Consumer(b, "t").seek("t", 0), "TopicPartition"),
        (lambda b: headwater.Admin(b).create_topic("bad name"), "bad name|INVALID_TOPIC"),
        (lambda b: headwater.Producer(b).produce("bad name", "x").result(), "hint: a topic name has"),
        (lambda b: headwater.Admin(b).create_topic("never-made", partitions=0), "partitions|INVALID_PARTITIONS"),
        (lambda b: headwater.Admin(b).create_topic("never-made", replication_factor=3), "replication"),
        (
            lambda b: headwater.Admin(b).create_topic("never-made", topic_config={"retention.ms": "long"}),
            "retention.ms",
        ),
        (lambda b: headwater.Admin(b).create_topic("never-made", topic_config={"no.such.key": "1"}), "no.such.key"),
        (
            lambda b: headwater.Admin(b).create_topic("never-made", topic_config={"segment.bytes": 1000}),
            "segment.bytes",
        ),
        (lambda b: headwater.Broker(config={"ssl.keystore.locaton": "x"}), "ssl.keystore.locaton"),
        (lambda b: headwater.Broker(listen="nonsense"), "nonsense"),
    ],
)
def test_errors_say_which_argument_was_expected(broker: headwater.Broker, call: object, expected: str) -> None:
    with pytest.raises(headwater.HeadwaterError, match=expected):
        call(broker)  # type: ignore[operator]


def test_errors_derive_from_builtin_exceptions(broker: headwater.Broker) -> None:
    with pytest.raises(ValueError, match="linger"):
        headwater.Producer(broker, linger_ms=-1)
    producer = headwater.Producer("127.0.0.1:1", max_block_ms=300)
    with pytest.raises((TimeoutError, ConnectionError)) as error:
        producer.produce("t", b"v")
    assert error.value.retriable  # type: ignore[union-attr]
    producer.close()
    with pytest.raises(headwater.errors.ClosedError):
        producer.produce("t", b"v")


def test_flush_reports_failures_without_a_callback(broker: headwater.Broker) -> None:
    headwater.Admin(broker).create_topic("small", topic_config={"max.message.bytes": 1_000})
    producer = headwater.Producer(broker)
    producer.produce("small", os.urandom(5_000))
    with pytest.raises(headwater.errors.BrokerError, match="1 records") as error:
        producer.flush()
    assert error.value.code == "MESSAGE_TOO_LARGE"
    with pytest.raises(headwater.errors.BrokerError) as error:
        producer.send("small", os.urandom(5_000)).result(timeout=30)
    assert error.value.code == "MESSAGE_TOO_LARGE"
    producer.close()


def test_admin_calls(broker: headwater.Broker) -> None:
    admin = headwater.Admin(broker)
    admin.create_topic("administered", partitions=2)
    with pytest.raises(headwater.errors.BrokerError) as error:
        admin.create_topic("administered")
    assert error.value.code == "TOPIC_ALREADY_EXISTS"
    admin.create_partitions("administered", 4)
    described = admin.describe_topic("administered")
    assert [p.partition for p in described.partitions] == [0, 1, 2, 3]
    assert all(p.leader is not None and p.isr == p.replicas for p in described.partitions)
    admin.alter_topic_config("administered", {"retention.ms": 1_000_000})
    assert admin.describe_topic_config("administered")["retention.ms"].value == "1000000"
    assert admin.describe_topic_config("administered")["retention.ms"].source == "DYNAMIC_TOPIC_CONFIG"
    admin.alter_topic_config("administered", {"retention.ms": None})
    assert admin.describe_topic_config("administered")["retention.ms"].source == "STATIC_BROKER_CONFIG"
    with headwater.Producer(broker) as producer:
        producer.produce_many("administered", ["v"] * 10, partition=0)
    partition = headwater.TopicPartition("administered", 0)
    assert admin.delete_records({partition: 4}) == {partition: 4}
    assert admin.list_offsets([partition], at="earliest") == {partition: 4}
    assert len(admin.describe_cluster().nodes) == 1
    admin.delete_topics("administered")
    assert "administered" not in admin.list_topics()
