"""Records are delivered, or there is a warning, however a process ends normally."""

from __future__ import annotations

import os
import subprocess
import sys
import textwrap
from pathlib import Path

import headwater
import pytest

pytestmark = pytest.mark.strict_warnings

# The records linger, so only the end of the process or of the producer sends them.
PRELUDE = """
import atexit, multiprocessing, os, sys, threading
from concurrent.futures import ProcessPoolExecutor

client, address, topic, value_size = sys.argv[1:]
kept = []

def send(keep=True):
    import headwater
    producer = headwater.Producer(address, linger_ms=60_000)
    value = bytes(int(value_size))
    if client == "callback":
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
@pytest.mark.parametrize("client", ["produce", "callback", "send"])
@pytest.mark.parametrize("ending", ["the script ends", "dropped", "fork", "a daemon thread holds it"])
def test_a_rejected_record_causes_a_warning(
    ending: str, client: str, broker: headwater.Broker, topic: str, tmp_path: Path
) -> None:
    headwater.Admin(broker).alter_topic_config(topic, {"max.message.bytes": 1_000})
    done = run(tmp_path, ENDINGS[ending], client, broker.bootstrap_servers, topic, 5_000)
    assert done.stderr.count("were not delivered") == 1, done.stderr


def test_a_terminated_worker_warns(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    headwater.Admin(broker).alter_topic_config(topic, {"max.message.bytes": 1_000})
    done = run(tmp_path, ENDINGS["a daemon is terminated"], "produce", broker.bootstrap_servers, topic, 5_000)
    assert "were not delivered" in done.stderr


@pytest.mark.long
def test_a_broker_that_is_gone_causes_a_warning(tmp_path: Path) -> None:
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
    assert done.stderr.count("some of its records were not delivered") == 1, done.stderr


def test_an_open_transaction_is_aborted(broker: headwater.Broker, topic: str, tmp_path: Path) -> None:
    code = """
        import headwater
        producer = headwater.Producer(address, transactional_id=topic, transaction_timeout_ms=600_000)
        producer.init_transactions()
        producer.begin_transaction()
        producer.send(topic, b"aborted", partition=0).result()
        os._exit(0)
    """
    assert run(tmp_path, code, "", broker.bootstrap_servers, topic, 1).stderr == ""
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
