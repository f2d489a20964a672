"""Ways in which programs run kafka-python. Each prints the same with the original and with `headwater.kafka`."""

from __future__ import annotations

import subprocess
import sys
import textwrap
import threading

import headwater
import pytest
from headwater.kafka.future import Future

pytestmark = pytest.mark.strict_warnings

PRELUDE = """
import atexit, importlib, logging, os, signal, sys, threading, time
package, address, topic = sys.argv[1:]
kafka = importlib.import_module(package)
first = kafka.TopicPartition(topic, 0)

def new_producer(kind=kafka.KafkaProducer, **settings):
    return kind(bootstrap_servers=address, **settings)

def new_consumer(**settings):
    consumer = kafka.KafkaConsumer(bootstrap_servers=address, auto_offset_reset="earliest", **settings)
    consumer.assign([first])
    return consumer

def count():
    with new_consumer() as consumer:
        return sum(consumer.end_offsets([kafka.TopicPartition(topic, number) for number in range(3)]).values())
# kafka-python raises a RuntimeError if it is closed just before it starts to wait.
CLOSED = (kafka.errors.IllegalStateError, *([RuntimeError] if kafka.__name__ == "kafka" else []))
"""

# Name: code and output.
PROGRAMS = {
    "children send and return": (
        """
        import multiprocessing
        def work():
            new_producer().send(topic, b"v")
        children = [multiprocessing.get_context("fork").Process(target=work) for _ in range(10)]
        for child in children:
            child.start()
        for child in children:
            child.join()
        print(count())
        """,
        "10",
    ),
    "callbacks run on one other thread": (
        """
        producer, threads, lock = new_producer(linger_ms=60_000, batch_size=200), set(), threading.Lock()
        def record(_):
            threads.add(threading.current_thread())
        for _ in range(500):
            future = producer.send(topic, b"v" * 50, partition=0)
            future.add_callback(lambda _, added=(added := []): added and record(_))
            added.append(True)
        producer.close()
        print(len(threads), threading.main_thread() in threads)
        """,
        "1 False",
    ),
    "threads share a producer": (
        """
        producer = new_producer()
        def work():
            futures = [producer.send(topic, b"v") for _ in range(200)]
            producer.flush()
            assert all(future.succeeded() for future in futures)
        threads = [threading.Thread(target=work) for _ in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        print(count())
        """,
        "800",
    ),
    "callbacks run at the exit": (
        """
        producer = new_producer(linger_ms=200)
        producer.send(topic, b"v").add_callback(lambda at: print(at.offset))
        """,
        "0",
    ),
    "exit handlers flush and close": (
        """
        producer = new_producer()
        atexit.register(producer.flush)
        atexit.register(producer.close)
        atexit.register(lambda: print(producer.send(topic, b"v").get(30).offset))
        """,
        "0",
    ),
    "a thread commits after the main thread has ended": (
        """
        def work():
            threading.main_thread().join()
            commit = consumer.commit_async({first: kafka.OffsetAndMetadata(7, "", -1)})
            # Unlike Headwater, kafka-python does not wait for the commit when it closes.
            while kafka.__name__ == "kafka" and not commit.is_done:
                consumer.poll(timeout_ms=10)
            consumer.close(autocommit=False)
            with new_consumer(group_id=topic, enable_auto_commit=False) as other:
                print(other.committed(first))
        consumer = new_consumer(group_id=topic, enable_auto_commit=False)
        consumer.committed(first)
        threading.Thread(target=work).start()
        """,
        "7",
    ),
    "a signal handler closes the consumer and exits": (
        """
        consumer = new_consumer()
        def stop(*_):
            consumer.close()
            print("closed")
            sys.exit(0)
        signal.signal(signal.SIGALRM, stop)
        signal.setitimer(signal.ITIMER_REAL, 0.2)
        for record in consumer:
            pass
        """,
        "closed",
    ),
    "a signal handler closes the consumer": (
        """
        consumer = new_consumer()
        signal.signal(signal.SIGALRM, lambda *_: consumer.close())
        signal.setitimer(signal.ITIMER_REAL, 0.2)
        try:
            list(consumer)
        except CLOSED:
            print("closed")
        """,
        "closed",
    ),
    "another thread closes the consumer": (
        """
        consumer = new_consumer()
        threading.Timer(0.2, consumer.close).start()
        try:
            list(consumer)
        except CLOSED:
            print("closed")
        """,
        "closed",
    ),
    "a log handler sends records": (
        """
        class Handler(logging.Handler):
            def emit(self, record):
                if record.name == "app":
                    producer.send(topic, record.getMessage().encode())
        producer = new_producer()
        logging.getLogger().addHandler(Handler())
        logging.getLogger("app").error("words")
        producer.flush()
        print(count())
        """,
        "1",
    ),
    "a subclass": (
        """
        class Mine(kafka.KafkaProducer):
            def send(self, topic, value):
                return super().send(topic, value.encode())
            def close(self, *arguments, **options):
                print("closing")
                super().close(*arguments, **options)
            def __del__(self):
                super().__del__()
                print("deleted")
        new_producer(Mine, linger_ms=60_000).send(topic, "text")
        print(count())
        """,
        "closing deleted 1",
    ),
    "mocks": (
        """
        from unittest import mock
        with mock.patch(f"{package}.KafkaProducer", autospec=True):
            kafka.KafkaProducer(bootstrap_servers="nowhere").send(topic, b"v")
        mock.create_autospec(kafka.KafkaConsumer)().poll(timeout_ms=1)
        mock.create_autospec(kafka.KafkaAdminClient)().list_topics()
        with new_producer() as producer, mock.patch.object(producer, "send", return_value=5):
            print(producer.send(topic, b"v"))
        """,
        "5",
    ),
    "clients cannot be pickled": (
        """
        import pickle
        for client in new_producer(), new_consumer():
            try:
                pickle.dumps(client)
            except (TypeError, AttributeError, pickle.PicklingError):
                print("rejected")
        """,
        "rejected rejected",
    ),
    "gevent": (
        """
        import gevent
        producer, consumer = new_producer(), new_consumer()
        reading = gevent.spawn(lambda: [record.value for record in consumer.poll(600_000)[first]])
        gevent.sleep(0)
        sending = gevent.spawn(lambda: producer.send(topic, b"v", partition=0).get(30).offset)
        print(sending.get(), reading.get())
        producer.send(topic, b"last").add_callback(lambda _: (gevent.sleep(0), print("called")))
        producer.flush()
        producer.close()
        consumer.close()
        """,
        "0 [b'v'] called",
    ),
}


def run(code: str, package: str, broker: headwater.Broker, topic: str) -> subprocess.CompletedProcess[str]:
    patch = "import gevent.monkey; gevent.monkey.patch_all()" if "gevent" in code else ""
    script = patch + PRELUDE + textwrap.dedent(code)
    command = [sys.executable, "-W", "ignore", "-c", script, package, str(broker.bootstrap_servers), topic]
    return subprocess.run(command, capture_output=True, text=True, timeout=40, check=False)


@pytest.mark.long
@pytest.mark.parametrize("package", ["headwater.kafka", pytest.param("kafka", marks=pytest.mark.slow)])
@pytest.mark.parametrize("name", PROGRAMS)
def test_program(name: str, package: str, broker: headwater.Broker, topic: str) -> None:
    code, expected = PROGRAMS[name]
    done = run(code, package, broker, topic)
    assert (done.returncode, done.stdout.split()) == (0, expected.split()), done.stderr
    assert package == "kafka" or done.stderr == ""


def test_a_forked_child_may_close_inherited_clients(broker: headwater.Broker, topic: str) -> None:
    code = """
        clients = new_producer(), new_consumer(group_id=topic), kafka.KafkaAdminClient(bootstrap_servers=address)
        if os.fork() == 0:
            for client in clients:
                client.close()
            new_producer().send(topic, b"child", partition=0)
            sys.exit(0)
        assert os.wait()[1] == 0
        clients[0].send(topic, b"parent", partition=0)
        print(next(clients[1]).value, next(clients[1]).value)
    """
    done = run(code, "headwater.kafka", broker, topic)
    assert (done.stdout, done.stderr) == ("b'child' b'parent'\n", "")


def test_wait_returns_after_the_callbacks() -> None:
    future, started, may_return, inside = Future[int](), threading.Event(), threading.Event(), []
    future.add_callback(lambda _: (inside.append(future.get()), started.set(), may_return.wait()))
    thread = threading.Thread(target=future.success, args=[7])
    thread.start()
    started.wait()
    try:
        assert (future.is_done, future.wait(0), inside) == (True, False, [7])
    finally:
        may_return.set()
    assert future.wait()
    thread.join()
