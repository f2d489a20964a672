"""Records are delivered, or the exit status fails, however a process ends normally."""

from __future__ import annotations

import os
import platform
import subprocess
import sys
import textwrap
from pathlib import Path

import headwater
import pytest

pytestmark = pytest.mark.strict_warnings

# The records linger, so only the end of the process or of the producer sends them.
PRELUDE = """
import asyncio, atexit, multiprocessing, os, sys, threading
from concurrent.futures import ProcessPoolExecutor

client, address, topic, value_size = sys.argv[1:]
kept = []

def send(keep=True):
    import headwater
    from headwater import aio
    producer = (aio if client == "aio" else headwater).Producer(address, linger_ms=60_000)
    value = bytes(int(value_size))
    if client == "aio":
        asyncio.run(producer.produce(topic, value))
    elif client == "kept delivery":
        kept.append(producer.send(topic, value))
    elif client == "callback":
        producer.produce(topic, value, on_delivery=lambda error, at: None)
    elif client == "produce":
        producer.produce(topic, value)
    else:
        producer.send(topic, value)
    if keep:
        kept.append(producer)

def send_and_exit():
    send()
    sys.exit(3)

def send_after_the_main_thread():
    threading.Thread(target=lambda: (threading.main_thread().join(), send())).start()

def child(method, target, *args):
    process = multiprocessing.get_context(method).Process(target=target, args=args)
    process.start()
    process.join()
    return process.exitcode

if __name__ == "__main__":
"""

ENDINGS = {
    "the script ends": "send()",
    "sys.exit": "send(); sys.exit(0)",
    "os._exit": "send(); os._exit(0)",
    "dropped": "import gc; gc.disable(); send(keep=False); os._exit(1)",
    "a thread outlives the main thread": "send_after_the_main_thread()",
    "an exit handler older than the import": "atexit.register(send); import headwater",
    "an exit handler imports it": "atexit.register(send)",
    "a daemon thread holds it": """
        send()
        threading.Thread(target=lambda held: threading.Event().wait(), args=[kept.pop()], daemon=True).start()
    """,
    "os.fork": """
        if os.fork() == 0:
            send()
            os._exit(0)
        os.wait()
    """,
    "fork": "import headwater; assert child('fork', send) == 0",
    "forkserver": "assert child('forkserver', send) == 0",
    "spawn": "assert child('spawn', send) == 0",
    "a child drops it": "assert child('fork', send, False) == 0",
    "a child fails": "assert child('fork', send_and_exit) == 3",
    "a thread of a child": "assert child('fork', send_after_the_main_thread) == 0",
    "Pool is terminated": """
        with multiprocessing.get_context("fork").Pool(1) as pool:
            pool.apply(send)
    """,
    "a daemon is terminated": """
        context = multiprocessing.get_context("fork")
        sent = context.Event()
        context.Process(target=lambda: (send(), sent.set(), threading.Event().wait()), daemon=True).start()
        sent.wait()
    """,
    "ProcessPoolExecutor": """
        with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
            pool.submit(send).result()
    """,
}


def run(folder: Path, code: str, *arguments: object) -> subprocess.CompletedProcess[str]:
    script = folder / "script.py"
    script.write_text(PRELUDE + textwrap.indent(textwrap.dedent(code), "    "))
    command = [sys.executable, str(script), *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


@pytest.mark.long
@pytest.mark.parametrize("ending", ENDINGS)
def test_the_record_is_delivered(ending: str, broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    done = run(tmp_path, ENDINGS[ending], "produce", broker.bootstrap_servers, topic, 1)
    assert (done.returncode, done.stderr) == (1 if ending == "dropped" else 0, "")
    assert broker.topics[topic].count() == 1


@pytest.mark.long
@pytest.mark.parametrize("client", ["produce", "callback", "send", "aio"])
@pytest.mark.parametrize("ending", ["the script ends", "os._exit", "fork", "a daemon thread holds it"])
def test_a_rejected_record_fails_the_process(
    ending: str, client: str, broker: headwater.Broker, topic: str, tmp_path: Path
) -> None:
    headwater.Admin(broker).alter_topic_config(topic, {"max.message.bytes": 1_000})
    done = run(tmp_path, ENDINGS[ending], client, broker.bootstrap_servers, topic, 5_000)
    assert (done.returncode, done.stderr.count("were not delivered")) == (1, 1), done.stderr


@pytest.mark.parametrize(
    ("client", "code", "status"),
    [
        ("produce", "send()", 1),
        ("produce", "send(keep=False)", 1),
        ("aio", "send(keep=False)", 1),
        ("kept delivery", "send()", 1),
        ("kept delivery", "send(keep=False)", 1),
        ("produce", "send(); sys.exit(3)", 3 if platform.libc_ver()[0] == "glibc" else 1),
    ],
)
def test_a_loss_changes_only_the_exit_status(
    *, client: str, code: str, status: int, broker: headwater.Broker, topic: str, tmp_path: Path
) -> None:
    headwater.Admin(broker).alter_topic_config(topic, {"max.message.bytes": 1_000})
    code = f"file = open({str(tmp_path / 'file')!r}, 'w'); file.write('buffered'); {code}"
    done = run(tmp_path, code, client, broker.bootstrap_servers, topic, 5_000)
    assert (done.returncode, done.stderr.count("were not delivered")) == (status, 1), done.stderr
    assert (tmp_path / "file").read_text() == "buffered"


def test_a_handled_failure_leaves_the_exit_status(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    headwater.Admin(broker).alter_topic_config(topic, {"max.message.bytes": 1_000})
    code = """
        import contextlib, headwater
        send()
        with contextlib.suppress(headwater.errors.BrokerError):
            kept[0].flush()
        with contextlib.suppress(headwater.errors.BrokerError):
            headwater.Producer(address).send(topic, bytes(5_000)).result()
    """
    done = run(tmp_path, code, "produce", broker.bootstrap_servers, topic, 5_000)
    assert (done.returncode, done.stderr) == (0, "")


def test_a_child_does_not_inherit_a_loss(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    headwater.Admin(broker).alter_topic_config(topic, {"max.message.bytes": 1_000})
    code = "send(keep=False); print(child('fork', int))"
    done = run(tmp_path, code, "produce", broker.bootstrap_servers, topic, 5_000)
    assert (done.returncode, done.stdout) == (1, "0\n")


REPLAY = """
import headwater, pyarrow as pa
def replay(cluster=address, partitions=[0] * 20, **options):
    return headwater.replay(pa.table({"n": range(20), "p": partitions}), cluster, topic, partition="p", **options)
"""


def test_a_script_waits_for_its_replay(tmp_path: Path) -> None:
    done = run(tmp_path, REPLAY + "replay(headwater.Broker(address), rate=50)", "", tmp_path / "data", "t", 1)
    assert (done.returncode, done.stderr) == (0, "")
    assert headwater.scan("t", tmp_path / "data").to_arrow()["n"].to_pylist() == list(range(20))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("code", "status"),
    {
        "replay(rate=0.001)": 1,
        "replay(rate=0.001); os._exit(0)": 1,
        "replay(rate=50, partitions=[0] + [99] * 19)": 1,
        "with headwater.Broker() as broker: replay(broker, rate=1)": 1,
        "replay(rate=0.5); raise KeyError": 1,
        "replay(rate=0.001).stop()": 0,
        "sys.ps1 = '>>> '; replay(rate=0.001)": 0,
        "try: replay(rate=50, partitions=[0] + [99] * 19).wait()\nexcept headwater.errors.MisuseError: pass": 0,
    }.items(),
)
def test_a_replay_that_cannot_finish_fails_the_script(
    code: str, status: int, broker: headwater.Broker, topic: str, tmp_path: Path
) -> None:
    done = run(tmp_path, REPLAY + code, "", broker.bootstrap_servers, topic, 1)
    assert (done.returncode, done.stderr.count("has sent only")) == (status, status), done.stderr


def test_a_terminated_worker_warns(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    headwater.Admin(broker).alter_topic_config(topic, {"max.message.bytes": 1_000})
    done = run(tmp_path, ENDINGS["a daemon is terminated"], "produce", broker.bootstrap_servers, topic, 5_000)
    assert "were not delivered" in done.stderr


@pytest.mark.long
def test_a_broker_that_is_gone_fails_the_process(tmp_path: Path) -> None:
    code = """
        import headwater, signal, subprocess
        serve = "import headwater; b = headwater.Broker('%s'); print(b.bootstrap_servers, flush=True); input()"
        command = [sys.executable, "-W", "ignore", "-c", serve % address]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as server:
            address = server.stdout.readline().strip()
            send()
            server.kill()
        os._exit(0)
    """
    done = run(tmp_path, code, "produce", tmp_path / "data", "t", 1)
    assert (done.returncode, done.stderr.count("some of its records were not delivered")) == (1, 1), done.stderr


def test_an_open_transaction_is_aborted(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    code = """
        import headwater
        producer = headwater.Producer(address, transactional_id=topic, transaction_timeout_ms=600_000)
        producer.init_transactions()
        producer.begin_transaction()
        producer.send(topic, b"aborted", partition=0).result()
        os._exit(0)
    """
    done = run(tmp_path, code, "", broker.bootstrap_servers, topic, 1)
    assert (done.returncode, done.stderr.count("call commit_transaction()")) == (1, 1), done.stderr
    with headwater.Producer(broker) as producer:
        producer.produce(topic, b"after", partition=0)
    with headwater.Consumer(broker, topic, isolation_level="read_committed") as consumer:
        assert [record.value for record in consumer.poll(timeout=30)] == [b"after"]


def test_a_broker_in_a_child_keeps_the_records(tmp_path: Path) -> None:
    code = """
        def work():
            import headwater
            global address
            address = headwater.Broker(address)
            send()
        assert child("fork", work) == 0
    """
    done = run(tmp_path, code, "produce", tmp_path / "data", "t", 1)
    assert (done.returncode, done.stderr) == (0, "")
    with headwater.Broker(tmp_path / "data") as broker:
        assert broker.topics["t"].count() == 1


def test_flush_reports_the_failure_of_a_dropped_delivery(broker: headwater.Broker, topic: str) -> None:
    headwater.Admin(broker).alter_topic_config(topic, {"max.message.bytes": 1_000})
    with headwater.Producer(broker) as producer:
        producer.send(topic, os.urandom(5_000))
        with pytest.raises(headwater.errors.BrokerError, match="1 records were not delivered"):
            producer.flush()
